package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// A brick that still works is replaced by draining it. A brick that is out of service cannot be read, so a
// drain is pointless, and replaceBrick removes it in one step. The new brick takes over the old one's link
// slots and shard places as a blank member, and copies their data from the other nodes (R9). The new brick
// has a different number, so that the running node cannot mistake any leftover state of the old brick for
// that of the new one.

// OnlyOnBrick returns the names of the disks that may lose data if a brick is given up. Data is at risk
// unless other bricks in service have a complete and undamaged copy of it, or enough of its shards. A copy on
// a node that is down does not count. That node may never return, whereas the brick in question may be intact
// and merely unmounted.
func (s *State) OnlyOnBrick(at placement.Brick) (disks []string) {
	other := func(b placement.Brick) bool { return b != at && s.Serves(b) }
	copies := slices.DeleteFunc(s.LinksOn(at.Server, at.Number), func(id placement.LinkID) bool {
		l, bricks := s.LinkInfo(id), s.LinkBricks(id)
		for m := range l.Members() {
			if bricks[m] == at && l.Blank.Has(m) || other(bricks[m]) && l.whole().Has(m) {
				return true
			}
		}
		return false
	})
	places := slices.DeleteFunc(s.PlacesOn(at.Server, at.Number), func(id placement.LinkID) bool { return s.SealedSurvives(id, other) })
	damaged := slices.DeleteFunc(s.PartsOn(at.Server, at.Number), func(id placement.LinkID) bool {
		return !slices.Contains(s.AwaitedForRepair(id), at)
	})
	return s.disksOn(unionOf(unionOf(copies, places), unionOf(damaged, s.WantedOn(at))))
}

// CheckReplaceable returns an error of kind ErrInUse if OnlyOnBrick names any disk.
func (s *State) CheckReplaceable(at placement.Brick) error {
	disks := s.OnlyOnBrick(at)
	if len(disks) == 0 {
		return nil
	}
	node := s.Node(at.Server)
	b := node.Brick(at.Number)
	advice := "start the nodes that are down, or bring the drive back and restart the node; if that is impossible, give up the data with --accept-loss"
	if b.JournalFailed {
		advice = "only the brick's journal has failed, and `petal status` shows how to keep the other data; --accept-loss gives up all of it"
	}
	return refuse(ErrInUse, brickThing(node, &b),
		fmt.Sprintf("it holds data of %s that has no other copy in service", phrase.Named("disk", disks)), advice)
}

func (n *State) replaceBrick(c *metapb.ReplaceBrick) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	old, err := node.knownBrick(c.Brick)
	if err != nil {
		return err
	}
	from := placement.Brick{Server: node.ID, Number: old.Number}
	if old.Failed.IsZero() && !node.Absent(old.Number) {
		return refuse(ErrInUse, brickThing(node, &old), "it is still in service",
			"run the command again, so that the brick's data is moved to the new drive")
	}
	if err := n.CheckReplaceable(from); err != nil && !c.AcceptLoss {
		return err
	}
	next, err := successor(node, old.Number, c.Path)
	if err == nil {
		next.Class, err = n.Succeeds(node, old, next)
	}
	if err != nil {
		return err
	}
	node.SetBrick(next)
	n.passOnBrick(node, old.Number, next.Number)
	n.event(BrickReplaced, AboutBrick(node.ID, old.Number, old.Path), "replaced %s by an empty brick at %s", brickThing(node, &old), next.Path)
	return nil
}

// passOnBrick gives up the data of a brick, and removes the brick from its node, which must be a modifiable copy. Another brick of
// the node takes over its slots and places.
func (n *State) passOnBrick(node *Node, old, next uint32) {
	from, to := placement.Brick{Server: node.ID, Number: old}, placement.Brick{Server: node.ID, Number: next}
	n.emptyBrick(from)
	node.dropBrick(old)
	n.nodes[node.ID] = node
	n.passOnSlots(from, to)
	n.passOnPlaces(from, to)
}

// successor returns the brick that will replace the brick with the number old. If the node has another brick
// at path, that brick is the result. Otherwise the result is a new brick.
func successor(node *Node, old uint32, path string) (Brick, error) {
	b, known := node.findBrick(func(b Brick) bool { return b.Path == path && b.Number != old })
	switch {
	case path == "" || len(path) > maxPath:
		return b, refuse(ErrInvalid, "brick", fmt.Sprintf("its path is empty or too long (%d bytes)", len(path)), "")
	case !known:
		return node.newBrick(path)
	case node.unsuitability(b) > 1:
		return b, refuse(ErrInvalid, brickThing(node, &b), "it accepts no data, because it is out of service or being drained", "choose another drive")
	}
	return b, nil
}

// passOnSlots gives the slots of an emptied brick to another brick of its node. If a link was moving between these
// two bricks, it has a slot on each of them, and one of the slots is vacated.
func (n *State) passOnSlots(from, to placement.Brick) {
	for _, id := range n.LinksOn(from.Server, from.Number) {
		l := n.LinkInfo(id)
		m, _ := l.memberOn(from)
		twin, moving := l.memberOn(to)
		l.Bricks[m] = to.Number
		switch {
		case moving && l.InSync.Has(m): // the loss was accepted, and no other copy is valid
			n.vacate(&l, placement.Members(0).With(twin))
		case moving:
			n.vacate(&l, placement.Members(0).With(m))
		}
		n.newVersion(&l)
	}
}

// passOnPlaces gives the shard places of an emptied brick to another brick of its node, and cancels the moves to
// the emptied brick.
func (n *State) passOnPlaces(from, to placement.Brick) {
	for _, id := range n.PlacesOn(from.Server, from.Number) {
		x := n.shards.get(id).next()
		for i := range x.Places {
			p := &x.Places[i]
			if p.At == from {
				p.At, p.Lacks = to, true
			}
			if p.To == from || p.To == p.At {
				p.To = placement.Brick{}
			}
		}
		n.shards.set(id, x)
	}
}

func (n *State) brickResponds(c *metapb.BrickResponds) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil || b.Failed.IsZero() {
		return err
	}
	b.Failed = unixMs(0)
	node.SetBrick(b)
	n.nodes[node.ID] = node
	n.recheckShards(n.PlacesOn(node.ID, b.Number))
	n.event(BrickResponds, AboutBrick(node.ID, b.Number, b.Path), "%s is back in service", brickThing(node, &b))
	return nil
}

// RemoveBrickCommand returns the command that removes an empty brick of a node.
func (s *State) RemoveBrickCommand(node *Node, number uint32) *metapb.Command {
	return Command(&metapb.RemoveBrick{Node: node.Name, Brick: number, MayBeFirst: number == 0 && s.Supports(EqualBricks)})
}

// CheckSupported returns an error that names the nodes to upgrade, unless all members have the feature.
func (s *State) CheckSupported(f Feature) error { return s.checkRelease(uint32(f), "") }
