package layout

import (
	"cmp"

	"petal/placement"
)

// A recovery from an old cluster state can find data of a family that the state does not know. The family's placement is
// then inferred from the bricks of the one node that recovers.

// Sighting records that a brick holds a chunk of a bucket, or a shard of the link at a position.
type Sighting struct {
	At     placement.Brick
	Bucket placement.Bucket // of a chunk

	Shard    bool
	Parity   bool   // the shard holds parity
	Position uint32 // of the shard's link
	Place    int    // of the shard in its stripe
}

// explains reports whether a placement puts the sighted data on the brick that holds it.
func (s *Layout) explains(g *placement.GMap, x Sighting) bool {
	if !x.Shard {
		_, member := s.MemberOn(g.LinkOf(x.Bucket), x.At)
		return member
	}
	k, _ := g.Scheme.Shards()
	shards := s.Shards(placement.LinkID{GMap: g.ID, Position: x.Position})
	return shards != nil && x.Place < len(shards.Places) && shards.Places[x.Place].At == x.At && x.Parity == (x.Place >= k)
}

// guess is a placement with the number of sightings that it explains.
type guess struct {
	*placement.GMap
	explained int
}

func (s *Layout) guess(g *placement.GMap, seen map[Sighting]bool) guess {
	out := guess{GMap: g}
	for x := range seen {
		if s.explains(g, x) {
			out.explained++
		}
	}
	return out
}

// beats reports whether g explains more than h, or as much with fewer copies. A placement with too many copies explains all
// sightings too, but its additional members lack the data: they would return zeros, and could replace the real copies.
func (g guess) beats(h guess) bool {
	return h.GMap == nil || g.explained > h.explained || g.explained == h.explained && g.Scheme.Copies() < h.Scheme.Copies()
}

// ampleSightings is the number of sightings that a placement with too few copies is very unlikely to explain by chance.
const ampleSightings = 256

// LikelyPlacement returns the placement that an unknown family most likely has, given all sightings of its data on one node.
// The placement may be younger than the state too, so LikelyPlacement also tries those that a new disk would get, and adds
// one of them if it fits better. The result whole is false if some sighted data lies outside the placement.
func (n Edit) LikelyPlacement(seen map[Sighting]bool) (g *placement.GMap, whole bool, err error) {
	var best guess
	for _, g := range n.GMaps() { // the newest wins a tie
		if x := n.guess(g, seen); best.GMap == nil || !best.beats(x) {
			best = x
		}
	}
	chosen := n.Layout
	for _, scheme := range []placement.Scheme{placement.Stripe, placement.Mirror, placement.Mirror3} {
		for skip := range uint32(max(len(n.DataNodes()), 1)) { // the members of a few links depend on the placement's number
			trial := n.CloneLayout()
			trial.nextGMap, trial.encrypted = n.nextGMap+skip, false // the data exists already, on whichever bricks
			g, refused := Edit{&trial, n.Change}.PlacementFor(scheme.String(), placement.OneClass(n.DefaultClass()), Spread{Links: int(n.NewLinks())})
			if refused != nil {
				err = cmp.Or(err, refused)
				break
			}
			trial.encrypted = n.encrypted
			if x := trial.guess(g, seen); x.beats(best) && (best.GMap == nil || x.explained > best.explained || x.explained >= ampleSightings) {
				best, chosen = x, &trial
			}
		}
	}
	if best.GMap == nil {
		return nil, false, err
	}
	*n.Layout = *chosen
	return best.GMap, best.explained == len(seen), nil
}
