package layout

import (
	"maps"
	"math"
	"slices"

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

// fit returns the logarithm of the likelihood of the sightings under a placement, and whether it explains them all.
//
// A placement that puts every link on the node explains any sighting. If it is the wrong one, its additional members lack the data: they
// would return zeros, and could replace the real copies. A sighting therefore counts the more, the fewer links the node has. One that is not
// explained counts against the placement, but does not rule it out, because a few links may have moved.
func (s *Layout) fit(g *placement.GMap, seen map[Sighting]bool) (fit float64, all bool) {
	const unexplained, run = 4, 16 // the buckets of a run are usually written together, and count once
	var node placement.NodeID
	runs, wrong := map[Sighting]bool{}, map[Sighting]bool{}
	for x := range seen {
		explained := s.explains(g, x)
		if node, x.Bucket = x.At.Server, x.Bucket/run; explained {
			runs[x] = true
		} else {
			wrong[x] = true
		}
	}
	on := 0
	for _, id := range s.LinksIn(g.ID) {
		if l := s.LinkInfo(id); l.On(node) != 0 {
			on++
		}
	}
	return float64(len(runs))*math.Log(float64(g.NumLinks)/float64(max(on, 1))) - float64(len(wrong)*unexplained), len(wrong) == 0
}

// LikelyPlacement returns the placement that an unknown family most likely has, given all sightings of its data on one node.
// The result whole is false if some sighted data lies outside the placement.
// Of two placements that fit equally well, it takes the one with fewer copies, and then the newer one.
func (n Edit) LikelyPlacement(seen map[Sighting]bool) (best *placement.GMap, whole bool, err error) {
	var most float64
	for _, g := range n.GMaps() {
		if fit, all := n.fit(g, seen); best == nil || fit > most || fit == most && g.Scheme.Copies() <= best.Scheme.Copies() {
			best, whole, most = g, all, fit
		}
	}
	if best != nil {
		return best, whole, nil
	}
	if _, err = n.freshPlacement(placement.Stripe, 0); err != nil {
		return nil, false, err
	}
	return n.LikelyPlacement(seen)
}

// freshPlacement adds the placement that the first disk of a cluster would get. The home may be 0.
func (n Edit) freshPlacement(scheme placement.Scheme, home placement.NodeID) (g *placement.GMap, err error) {
	others, encrypted, classes := n.gmaps, n.encrypted, placement.OneClass(n.DefaultClass())
	n.gmaps, n.encrypted = map[uint32]*placement.GMap{}, false // the data exists already, on whichever bricks
	if home != 0 {
		g, err = n.PlacementAtHome(scheme.String(), classes, home)
	} else {
		g, err = n.PlacementFor(scheme.String(), classes, Spread{Links: int(n.NewLinks())})
	}
	maps.Copy(n.gmaps, others)
	n.encrypted = encrypted
	return g, err
}

// RecoverPlacements begins a recovery. It skips the numbers of placements that lost entries may have assigned. The argument "served" has
// the versions under which the bricks of the survivor, self, have served their links (R14). For each placement in it that the layout lacks,
// RecoverPlacements adds one with like links on self, if it finds one, under a new number. It returns these numbers.
func (n Edit) RecoverPlacements(self placement.NodeID, served map[placement.LinkID]uint64) (added []uint32) {
	unknown := map[uint32]map[uint32]bool{}
	for id, ver := range served {
		if id.GMap >= n.nextGMap && ver != 0 {
			if unknown[id.GMap] == nil {
				unknown[id.GMap] = map[uint32]bool{}
			}
			unknown[id.GMap][id.Position] = true
		}
	}
	n.nextGMap += leapGMap
	for _, id := range slices.Sorted(maps.Keys(unknown)) {
		if next := n.withPlacementLike(id, self, unknown[id]); next != nil {
			added, *n.Layout = append(added, next.nextGMap-1), *next
		}
	}
	return added
}

// withPlacementLike returns a copy of the layout with a new placement, which puts nearly the given links on a node, and is otherwise
// what a placement with the given number would have been. It returns nil if there is none. It prefers fewer copies.
func (n Edit) withPlacementLike(id uint32, node placement.NodeID, positions map[uint32]bool) (best *Layout) {
	fewest := len(positions)/8 + 1 // a few links may have moved
	for _, like := range []struct {
		scheme placement.Scheme
		home   placement.NodeID
	}{
		{placement.Stripe, 0}, {placement.Mirror, 0}, {placement.Mirror3, 0},
		{placement.Stripe, node}, // each member of a placement with a home has all the data, and the others are not known
	} {
		for _, now := range []int64{1, n.UnixMs} { // a node that is down may or may not have been left out
			trial, c := n.CloneLayout(), *n.Change
			c.UnixMs = now
			ring := uint32(max(1, len(NodesWith(n.destinations(now), n.DefaultClass()))))
			trial.nextGMap += (id%ring + ring - n.nextGMap%ring) % ring // the members of a few links depend on this remainder
			if g, err := (Edit{&trial, &c}).freshPlacement(like.scheme, like.home); err == nil && mismatches(g, node, positions) < fewest {
				best, fewest = &trial, mismatches(g, node, positions)
			}
		}
	}
	return best
}

// mismatches returns the number of links of a placement that have a member on a node and are not among the positions, or the reverse.
func mismatches(g *placement.GMap, node placement.NodeID, positions map[uint32]bool) (wrong int) {
	for p := range uint32(placement.MaxLinks) {
		if _, member := g.MemberOf(p, node); member != positions[p] {
			wrong++
		}
	}
	return wrong
}
