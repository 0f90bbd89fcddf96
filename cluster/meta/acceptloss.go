package meta

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// The cluster waits indefinitely for a brick that may have the only good copy of some blocks. Only an
// administrator can end that wait, either by giving up the brick's data or by replacing the brick with an
// empty one. See "Giving up data" in docs/internals/protocol.md.

// AwaitedBricks returns the sorted bricks that are out of service and may have data that no brick in service has.
func AwaitedBricks(s *State) (bricks []placement.Brick) {
	for _, id := range s.Links() {
		bricks = append(bricks, AwaitedBy(s, id)...)
	}
	return sortedBricks(bricks)
}

// AwaitedBy is AwaitedBricks for one link. The result is not sorted.
func AwaitedBy(s *State, id placement.LinkID) (bricks []placement.Brick) {
	l, at, damaged := s.LinkInfo(id), s.LinkBricks(id), s.Scrubbed(id).Awaited > 0
	served := false
	for m := range l.Members() {
		served = served || l.whole().Has(m) && s.Serves(at[m])
		if !l.Blank.Has(m) && !s.Serves(at[m]) {
			bricks = append(bricks, at[m])
		}
	}
	if served && !damaged {
		bricks = nil
	}
	if x := s.shards.get(id); x != nil && (damaged || s.spareOf(id, s.Serves) < 0) {
		for _, p := range x.Places {
			if p.At.Server != 0 && !s.Serves(p.At) {
				bricks = append(bricks, p.At)
			}
		}
	}
	return bricks
}

// AwaitedForRepair returns the bricks that are out of service and may have a good copy of a link's damaged
// blocks. It returns nil unless the link's last scrub has found such blocks. The result is not sorted.
func AwaitedForRepair(s *State, id placement.LinkID) []placement.Brick {
	if s.Scrubbed(id).Awaited == 0 {
		return nil
	}
	return AwaitedBy(s, id)
}

// OutOfService returns the sorted bricks of a node that hold data, or a wanted kept copy, and do not serve it.
func OutOfService(s *State, node placement.NodeID) []placement.Brick {
	bricks := KeptBricks(s, s.Wanted())
	for _, id := range s.PartsOf(node) {
		bricks = append(bricks, bricksOfLink(s, id)...)
	}
	return slices.DeleteFunc(sortedBricks(bricks), func(b placement.Brick) bool { return b.Server != node || s.Serves(b) })
}

// bricksOfLink returns the bricks of a link's members and shard places. An empty slot or place appears as the
// zero Brick.
func bricksOfLink(s *State, id placement.LinkID) []placement.Brick {
	bricks := s.LinkBricks(id)
	if x := s.shards.get(id); x != nil {
		for _, p := range x.Places {
			bricks = append(bricks, p.At, p.To)
		}
	}
	return bricks
}

func sortedBricks(bricks []placement.Brick) []placement.Brick {
	slices.SortFunc(bricks, func(a, b placement.Brick) int {
		return cmp.Or(cmp.Compare(a.Server, b.Server), cmp.Compare(a.Number, b.Number))
	})
	return slices.Compact(bricks)
}

// BrickNames returns the names of bricks for use in a message. If a brick's node is down or has no other
// brick, the name has no path. No name appears twice.
func BrickNames(s *State, bricks []placement.Brick) (names []string) {
	for _, b := range bricks {
		name := "node " + s.NameOf(b.Server)
		if v := s.nodes[b.Server]; v != nil && v.Down.IsZero() {
			name = brickThing(v, new(v.Brick(b.Number)))
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// AcceptLoss returns the command that gives up the data on some bricks. The command removes the bricks from
// all links and shard places. If they return nevertheless, their data is kept (see KeptCopy).
func AcceptLoss(bricks []placement.Brick) *metapb.AcceptLoss {
	return &metapb.AcceptLoss{Bricks: mapAll(bricks, encodeBrick)}
}

func acceptLoss(n *State, c *metapb.AcceptLoss) error {
	bricks := sortedBricks(mapAll(c.Bricks, decodeBrick))
	if len(bricks) == 0 || bricks[0].Server == 0 {
		return refuse(ErrInvalid, "command", "it names no brick to give up", "")
	}
	for _, b := range bricks {
		v := n.nodes[b.Server]
		if v != nil && !slices.Contains(c.Over, uint32(v.ID)) && !v.Absent(b.Number) && v.Brick(b.Number).Failed.IsZero() {
			return refuse(ErrInUse, namedNodeThing(v.Name), "its data cannot be given up, because the node may still be running",
				"try again when `petal cluster status` shows the node as down")
		}
	}
	names := someOf(BrickNames(n, bricks))
	n.event("member.given-up", About{}, "gave up the data on %s", names)
	var latest []placedCopy
	for _, id := range n.Links() {
		l := n.LinkInfo(id)
		for _, b := range bricks {
			m, member := l.memberOn(b)
			if n.Keeps(id, b) || member && !l.Blank.Has(m) || n.shards.get(id).holds(b) {
				n.keep(id, b, true)
			}
			if member && l.InSync.Has(m) && l.remainder(l.membersOn(bricks)) >= outdatedCopy {
				latest = append(latest, placedCopy{id, b})
			}
		}
	}
	if err := giveUp(n, bricks, false); err != nil {
		return err
	}
	n.markLatest(latest)
	return nil
}

// emptyBrick records that brick b was replaced by an empty brick, which keeps the link slots and shard places
// of the old one. The old brick must have stopped serving. If a link has no other current copy, its disks get
// a gap, so that hosts read errors instead of zeros in place of the lost data.
func emptyBrick(n *State, b placement.Brick) {
	_ = giveUp(n, []placement.Brick{b}, true) // cannot fail, because a link that has no other copy simply stays on b
}

// remainder describes the best copy that a link has left after some of its members were given up.
type remainder uint8

const (
	completeCopy   remainder = iota
	incompleteCopy           // lacks some blocks, and knows which
	outdatedCopy             // has missed writes, and does not know which
	noCopy
)

// remainder returns the best copy that a link has without the members in out.
func (l *Link) remainder(out placement.Members) remainder {
	switch {
	case l.whole()&^out != 0:
		return completeCopy
	case l.InSync&^out != 0:
		return incompleteCopy
	case l.Slots&^out&^l.Blank != 0:
		return outdatedCopy
	}
	return noCopy
}

// membersOn returns the members that are on any of the bricks.
func (l *Link) membersOn(bricks []placement.Brick) (on placement.Members) {
	for _, b := range bricks {
		if m, ok := l.memberOn(b); ok {
			on = on.With(m)
		}
	}
	return on
}

// giveUp invalidates the data on some bricks. If replaced is true, empty bricks have taken over from them and
// keep their link slots and shard places. Otherwise the bricks are removed from those slots and places.
func giveUp(n *State, bricks []placement.Brick, replaced bool) error {
	var unknown, empty []placement.LinkID
	held := map[uint32]map[placement.Brick]int{} // number of links on each brick, for each gmap
	for _, id := range n.Links() {
		giveUpPlaces(n, id, bricks, replaced)
		l := n.LinkInfo(id)
		out := l.membersOn(bricks)
		if out == 0 {
			continue
		}
		left, others := l.remainder(out), l.Slots&^out
		switch heirs := servingMembers(n, &l, others); {
		case left <= incompleteCopy:
			l.InSync, l.Blank = l.InSync&^out, l.Blank|out
			if l.InSync&^l.Coming == 0 {
				l.Coming &^= l.InSync
			}
			l.Head = l.headOf()
		case left == outdatedCopy:
			l.force(cmp.Or(heirs&^l.Blank, others&^l.Blank).First())
		case replaced:
			l.force(out.First())
		case heirs != 0:
			l.force(heirs.First())
		default:
			if held[id.GMap] == nil {
				held[id.GMap] = n.linksPerBrick(id.GMap)
			}
			to, ok := brickFor(n, n.gmaps[id.GMap].Classes.Copies, bricks, held[id.GMap])
			if !ok {
				return refuse(ErrInUse, "the cluster", "no other brick is in service, so hosts could not write to the disks",
					"add a drive or a node first, or replace the drive or node that has failed")
			}
			m := out.First()
			l.Nodes = slices.Clone(l.Nodes)
			l.Nodes[m], l.Bricks[m] = to.Server, to.Number
			l.force(m)
			out = l.Slots.Without(m) // the remaining members are blank and out of service
		}
		if left >= outdatedCopy {
			l.Filling, unknown = 0, append(unknown, id)
		}
		if left == noCopy {
			empty = append(empty, id)
		}
		if !replaced {
			n.vacate(&l, out)
		}
		n.newVersion(&l)
	}
	if disks := addGaps(n, unknown); len(disks) > 0 {
		n.event(RangesLost, About{}, "parts of disks %s are lost: hosts get an I/O error there until they are overwritten", someOf(disks))
	}
	orphanStripes(n, empty)
	n.dropAllFreed()
	return nil
}

// servingMembers returns the subset of the given members whose bricks are in service.
func servingMembers(s *State, l *Link, some placement.Members) (out placement.Members) {
	for m, node := range l.Members() {
		if some.Has(m) && s.Serves(placement.Brick{Server: node, Number: l.Bricks[m]}) {
			out = out.With(m)
		}
	}
	return out
}

// brickFor chooses a new brick for a link that has lost all its copies. It never chooses a brick that is listed in the
// argument "but". It prefers a brick of the link's class, then one that accepts new data, and then the brick with the
// fewest links. A brick of another class is better than none, because a refusal would keep all other disks from
// recovering too. The argument "held" has the number of links on each brick, and brickFor increments the number for
// the chosen brick.
func brickFor(s *State, class placement.Class, but []placement.Brick, held map[placement.Brick]int) (best placement.Brick, ok bool) {
	bestRank := 0
	for _, v := range s.DataNodes() {
		for _, b := range v.AllBricks() {
			at, rank := placement.Brick{Server: v.ID, Number: b.Number}, 0
			if v.Leaving || !s.Serves(at) || slices.Contains(but, at) {
				continue
			}
			if b.Class == class {
				rank += 2
			}
			if v.Takes(&b) && !Barred(s, b) {
				rank++
			}
			if !ok || rank > bestRank || rank == bestRank && held[at] < held[best] {
				best, bestRank, ok = at, rank, true
			}
		}
	}
	held[best]++
	return best, ok
}

// giveUpPlaces does the work of giveUp for the shard places of one link. It needs to record no gap: the
// link's seals list every block that is in a stripe, so a scrub finds exactly which blocks have too few
// shards left.
func giveUpPlaces(n *State, id placement.LinkID, bricks []placement.Brick, replaced bool) {
	old := n.shards.get(id)
	if old == nil || !slices.ContainsFunc(old.Places, func(p ShardPlace) bool { return slices.Contains(bricks, p.At) || slices.Contains(bricks, p.To) }) {
		return
	}
	x := old.next()
	for i := range x.Places {
		p := &x.Places[i]
		if slices.Contains(bricks, p.To) {
			p.To = placement.Brick{}
		}
		if !slices.Contains(bricks, p.At) {
			continue
		}
		if p.Lacks = true; !replaced {
			p.At = placement.Brick{}
		}
	}
	n.shards.set(id, x)
}

// Forecast lists what would be lost if some bricks were given up, with one sentence for each loss.
type Forecast []string

// Lossless reports whether no loss is known. Damage that no read or scrub has found yet cannot be foreseen.
func (f Forecast) Lossless() bool { return len(f) == 0 }

// String returns the first few losses.
func (f Forecast) String() string {
	const most = 4
	if len(f) > most {
		return fmt.Sprintf("%s; and %d more", strings.Join(f[:most], "; "), len(f)-most)
	}
	return strings.Join(f, "; ")
}

// ForecastLoss returns what would be lost if the bricks were given up or replaced by empty ones.
func ForecastLoss(s *State, bricks []placement.Brick) (out Forecast) {
	var left [noCopy + 1][]placement.LinkID
	var sealed, damaged []placement.LinkID
	blocks := uint64(0)
	given := func(b placement.Brick) bool { return slices.Contains(bricks, b) }
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		if on := l.membersOn(bricks) &^ l.Blank; on != 0 {
			best := l.remainder(on)
			if best == noCopy && len(slices.DeleteFunc(KeptBricks(s, s.KeptOf(id)), given)) > 0 {
				best = outdatedCopy
			}
			left[best] = append(left[best], id)
		}
		if x := s.shards.get(id); x != nil && slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return given(p.At) }) &&
			!s.SealedSurvives(id, func(b placement.Brick) bool { return !given(b) }) {
			sealed = append(sealed, id)
		}
		if slices.ContainsFunc(AwaitedForRepair(s, id), given) {
			damaged, blocks = append(damaged, id), blocks+s.Scrubbed(id).Awaited
		}
	}
	out = append(forecastGaps(s, left[noCopy], "no other copy exists"), forecastGaps(s, left[outdatedCopy], "only an outdated copy remains")...)
	add := func(links []placement.LinkID, text string) {
		if disks := s.disksOn(links); len(disks) > 0 {
			out = append(out, fmt.Sprintf(text, phrase.Named("disk", disks)))
		}
	}
	add(left[incompleteCopy], "the blocks of %s that the remaining nodes have not copied yet")
	add(sealed, "the erasure-coded data of %s that cannot be rebuilt from the remaining shards (up to "+
		phrase.Size(bytesIn(s, sealed))+", not counting snapshots)")
	add(damaged, phrase.Size(blocks*placement.BlockSize)+" of %s whose remaining copies are damaged")
	return out
}

// ForecastRisks returns what ForecastLoss leaves out: the data whose other copies are all out of service once some bricks are
// given up, and the wanted kept copies on the bricks in the last argument.
func ForecastRisks(s *State, bricks, keeping []placement.Brick) (out Forecast) {
	var links, kept []placement.LinkID
	var away []placement.Brick
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		if on := l.membersOn(bricks) &^ l.Blank; on != 0 && l.remainder(on) == completeCopy && servingMembers(s, &l, l.whole()&^on) == 0 {
			links, away = append(links, id), append(away, s.LinkBricks(id)[(l.whole()&^on).First()])
		}
	}
	if disks := s.disksOn(links); len(disks) > 0 {
		out = append(out, fmt.Sprintf("parts of %s, unless %s returns: the only other copies are out of service too",
			phrase.Named("disk", disks), phrase.And(BrickNames(s, sortedBricks(away)))))
	}
	for _, b := range keeping {
		kept = unionOf(kept, s.WantedOn(b))
	}
	if disks := s.disksOn(kept); len(disks) > 0 {
		out = append(out, "the older copy from which `petal disk set --clear-loss` could fill lost blocks of "+phrase.Named("disk", disks))
	}
	return out
}

// forecastGaps describes the gaps that each disk and its snapshots would get if the given links lost their
// data.
func forecastGaps(s *State, links []placement.LinkID, why string) (out Forecast) {
	if len(links) == 0 {
		return nil
	}
	lost := positionsByGMap(links)
	bytes := func(family placement.Family, size uint64) uint64 {
		g := s.gmaps[s.families.get(family).GMap]
		positions := lost[g.ID]
		return BlocksIn(g, family, size, positions.Has) * placement.BlockSize
	}
	for _, d := range AllDisks(s) {
		var parts []string
		if n := min(bytes(d.Family, d.Size), d.Size); n > 0 {
			parts = append(parts, fmt.Sprintf("%s of disk %s (%s)", phrase.Size(n), d.Name, phrase.Size(d.Size)))
		}
		snapshots := slices.DeleteFunc(s.Snapshots(d.ID), func(x *Snapshot) bool {
			gmap := s.families.get(x.Family).GMap
			return x.Internal() || linksWithin(s.gmaps[gmap], x.Family, x.Size, lost[gmap]) == placement.Positions{}
		})
		if len(snapshots) > 0 {
			parts = append(parts, fmt.Sprintf("parts of %s of %s", phrase.Count(len(snapshots), "snapshot"), d.Name))
		}
		if len(parts) > 0 {
			out = append(out, phrase.And(parts)+": "+why)
		}
	}
	return out
}

// bytesIn returns the total size of the parts of all disks that belong to the given links.
func bytesIn(s *State, links []placement.LinkID) (bytes uint64) {
	byGMap := positionsByGMap(links)
	for _, d := range AllDisks(s) {
		g := s.gmaps[s.families.get(d.Family).GMap]
		if positions, some := byGMap[g.ID]; some {
			bytes += min(BlocksIn(g, d.Family, d.Size, positions.Has)*placement.BlockSize, d.Size, math.MaxUint64-bytes)
		}
	}
	return bytes
}
