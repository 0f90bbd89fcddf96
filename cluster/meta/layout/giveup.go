package layout

import (
	"cmp"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The cluster waits indefinitely for a brick that may have the only good copy of some blocks. Only an
// administrator can end that wait, either by giving up the brick's data or by replacing the brick with an
// empty one. See "Giving up data" in docs/internals/protocol.md.

// AwaitedBricks returns the sorted bricks that are out of service and may have data that no brick in service has.
func (s *Layout) AwaitedBricks() (bricks []placement.Brick) {
	for _, id := range s.Links() {
		bricks = append(bricks, s.AwaitedBy(id)...)
	}
	return SortedBricks(bricks)
}

// AwaitedBy is AwaitedBricks for one link. The result is not sorted.
func (s *Layout) AwaitedBy(id placement.LinkID) (bricks []placement.Brick) {
	l, at, damaged := s.LinkInfo(id), s.LinkBricks(id), s.Scrubbed(id).Awaited > 0
	served := false
	for m := range l.Members() {
		served = served || l.Whole().Has(m) && s.Serves(at[m])
		if !l.Blank.Has(m) && !s.Serves(at[m]) {
			bricks = append(bricks, at[m])
		}
	}
	if served && !damaged {
		bricks = nil
	}
	if x := s.shards.Get(id); x != nil && (damaged || s.SparePlacesOn(id, s.Serves) < 0) {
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
func (s *Layout) AwaitedForRepair(id placement.LinkID) []placement.Brick {
	if s.Scrubbed(id).Awaited == 0 {
		return nil
	}
	return s.AwaitedBy(id)
}

// BricksOfLink returns the bricks of a link's members and shard places. An empty slot or place appears as the
// zero Brick.
func (s *Layout) BricksOfLink(id placement.LinkID) []placement.Brick {
	bricks := s.LinkBricks(id)
	if x := s.shards.Get(id); x != nil {
		for _, p := range x.Places {
			bricks = append(bricks, p.At, p.To)
		}
	}
	return bricks
}

// SortedBricks sorts bricks in place by node and number, and removes duplicates.
func SortedBricks(bricks []placement.Brick) []placement.Brick {
	slices.SortFunc(bricks, func(a, b placement.Brick) int {
		return cmp.Or(cmp.Compare(a.Server, b.Server), cmp.Compare(a.Number, b.Number))
	})
	return slices.Compact(bricks)
}

// BrickNames returns the names of bricks for use in a message. If a brick's node is down or has no other
// brick, the name has no path. No name appears twice.
func (s *Layout) BrickNames(bricks []placement.Brick) (names []string) {
	for _, b := range bricks {
		name := "node " + s.NameOf(b.Server)
		if v := s.nodes[b.Server]; v != nil && v.Down.IsZero() {
			name = BrickThing(v, new(v.Brick(b.Number)))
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
	return &metapb.AcceptLoss{Bricks: conv.Map(bricks, EncodeBrick)}
}

// Acceptance is an AcceptLoss command in progress.
type Acceptance struct {
	Bricks      []placement.Brick // for GiveUp
	Interrupted Interrupted

	latest []placedCopy // see KeptCopy.Latest
}

// placedCopy names the copy of a link on one brick.
type placedCopy struct {
	link placement.LinkID
	at   placement.Brick
}

// BeginAcceptLoss checks and logs the command, and keeps the copies on its bricks.
func (n Edit) BeginAcceptLoss(c *metapb.AcceptLoss) (a Acceptance, _ error) {
	bricks := SortedBricks(conv.Map(c.Bricks, decodeBrick))
	if len(bricks) == 0 || bricks[0].Server == 0 {
		return a, change.Refuse(change.ErrInvalid, "command", "it names no brick to give up", "")
	}
	for _, b := range bricks {
		v := n.nodes[b.Server]
		if v != nil && !slices.Contains(c.Over, uint32(v.ID)) && !v.Absent(b.Number) && v.Brick(b.Number).Failed.IsZero() {
			return a, change.Refuse(change.ErrInUse, NamedNodeThing(v.Name), "its data cannot be given up, because the node may still be running",
				"try again when `petal status --cluster` shows the node as down")
		}
	}
	names := change.SomeOf(n.BrickNames(bricks))
	n.Log("member.given-up", change.About{}, "gave up the data on %s", names)
	for _, id := range n.Links() {
		l := n.LinkInfo(id)
		for _, b := range bricks {
			m, member := l.MemberOn(b)
			if n.Keeps(id, b) || member && !l.Blank.Has(m) || n.shards.Get(id).holds(b) {
				a.Interrupted = append(a.Interrupted, n.keep(id, b, true)...)
			}
			if member && l.InSync.Has(m) && l.Remainder(l.MembersOn(bricks)) >= OutdatedCopy {
				a.latest = append(a.latest, placedCopy{id, b})
			}
		}
	}
	a.Bricks = bricks
	return a, nil
}

// FinishAcceptLoss sets KeptCopy.Latest, after the bricks were given up and the disks have got their gaps.
func (n Edit) FinishAcceptLoss(a Acceptance) {
	for _, x := range a.latest {
		n.ChangeKept(x.link, func(k *KeptCopy) {
			if at, exists := n.KeptAt(*k); exists && at == x.at {
				k.Latest, k.Intact = true, n.Supports(change.LastingRepairs)
			}
		})
	}
}

// Remainder describes the best copy that a link has left after some of its members were given up.
type Remainder uint8

// The remainders, from the best to the worst.
const (
	CompleteCopy   Remainder = iota
	IncompleteCopy           // lacks some blocks, and knows which
	OutdatedCopy             // has missed writes, and does not know which
	NoCopy
)

// Remainder returns the best copy that a link has without the members in out.
func (l *Link) Remainder(out placement.Members) Remainder {
	switch {
	case l.Whole()&^out != 0:
		return CompleteCopy
	case l.InSync&^out != 0:
		return IncompleteCopy
	case l.Slots&^out&^l.Blank != 0:
		return OutdatedCopy
	}
	return NoCopy
}

// MembersOn returns the members that are on any of the bricks.
func (l *Link) MembersOn(bricks []placement.Brick) (on placement.Members) {
	for _, b := range bricks {
		if m, ok := l.MemberOn(b); ok {
			on = on.With(m)
		}
	}
	return on
}

// GiveUp invalidates the data on some bricks. If replaced is true, empty bricks have taken over from them and
// keep their link slots and shard places. Otherwise the bricks are removed from those slots and places.
//
// It returns the links whose contents are now unknown, because they continue with an outdated copy or with none, and
// separately those with none. The caller must record that in the disks.
func (n Edit) GiveUp(bricks []placement.Brick, replaced bool) (unknown, empty []placement.LinkID, _ error) {
	held := map[uint32]map[placement.Brick]int{} // number of links on each brick, for each gmap
	for _, id := range n.Links() {
		n.giveUpPlaces(id, bricks, replaced)
		l := n.LinkInfo(id)
		out := l.MembersOn(bricks)
		if out == 0 {
			continue
		}
		left, others := l.Remainder(out), l.Slots&^out
		switch heirs := n.ServingMembers(&l, others); {
		case left <= IncompleteCopy:
			l.InSync, l.Blank = l.InSync&^out, l.Blank|out
			if l.InSync&^l.Coming == 0 {
				l.Coming &^= l.InSync
			}
			l.Head = l.HeadOf()
		case left == OutdatedCopy:
			l.force(cmp.Or(heirs&^l.Blank, others&^l.Blank).First())
		case replaced:
			l.force(out.First())
		case heirs != 0:
			l.force(heirs.First())
		default:
			if held[id.GMap] == nil {
				held[id.GMap] = n.linksPerBrick(n.gmaps[id.GMap])
			}
			to, err := n.restartAt(id, bricks, held[id.GMap])
			if err != nil {
				return nil, nil, err
			}
			m := out.First()
			l.Nodes = slices.Clone(l.Nodes)
			l.Nodes[m], l.Bricks[m] = to.Server, to.Number
			l.force(m)
			out = l.Slots.Without(m) // the remaining members are blank and out of service
		}
		if left >= OutdatedCopy {
			l.Filling, unknown = 0, append(unknown, id)
		}
		if left == NoCopy {
			empty = append(empty, id)
		}
		if !replaced {
			n.vacate(&l, out)
		}
		n.NewVersion(&l)
	}
	return unknown, empty, nil
}

// ServingMembers returns the subset of the given members whose bricks are in service.
func (s *Layout) ServingMembers(l *Link, some placement.Members) (out placement.Members) {
	for m, node := range l.Members() {
		if some.Has(m) && s.Serves(placement.Brick{Server: node, Number: l.Bricks[m]}) {
			out = out.With(m)
		}
	}
	return out
}

// restartAt returns the brick on which a link that has lost all its copies starts again, empty. It avoids the bricks that keep a copy of the
// link, because the new member would merge and erase the epochs of that copy.
func (s *Layout) restartAt(id placement.LinkID, givenUp []placement.Brick, held map[placement.Brick]int) (placement.Brick, error) {
	var keeping []placement.Brick
	if s.Supports(change.LastingRepairs) {
		keeping = s.KeptBricks(s.KeptOf(id))
	}
	if to, ok := s.brickFor(s.gmaps[id.GMap].Classes.Copies, slices.Concat(givenUp, keeping), held); ok {
		return to, nil
	}
	if i := slices.IndexFunc(keeping, func(b placement.Brick) bool { return s.Serves(b) && !slices.Contains(givenUp, b) }); i >= 0 {
		return placement.Brick{}, change.Refuse(change.ErrInUse, "the cluster",
			"every other drive in service keeps an older copy of the same data, which new writes would damage",
			"add a drive or a node first; or give up an older copy with `petal cluster accept-loss --older-copies "+s.NameOf(keeping[i].Server)+"`")
	}
	return placement.Brick{}, change.Refuse(change.ErrInUse, "the cluster", "no other brick is in service, so hosts could not write to the disks",
		"add a drive or a node first, or replace the drive or node that has failed")
}

// brickFor chooses a new brick for a link that has lost all its copies. It never chooses a brick that is listed in the
// argument "but". It prefers a brick of the link's class, then one that accepts new data, and then the brick with the
// fewest links. A brick of another class is better than none, because a refusal would keep all other disks from
// recovering too. The argument "held" has the number of links on each brick, and brickFor increments the number for
// the chosen brick.
func (s *Layout) brickFor(class placement.Class, but []placement.Brick, held map[placement.Brick]int) (best placement.Brick, ok bool) {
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
			if v.Takes(&b) && !s.Barred(b) {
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

// giveUpPlaces does the work of GiveUp for the shard places of one link. It needs to record no gap: the
// link's seals list every block that is in a stripe, so a scrub finds exactly which blocks have too few
// shards left.
func (n Edit) giveUpPlaces(id placement.LinkID, bricks []placement.Brick, replaced bool) {
	old := n.shards.Get(id)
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
	n.shards.Set(id, x)
}
