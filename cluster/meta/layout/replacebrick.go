package layout

import (
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A brick that still works is replaced by draining it. A brick that is out of service cannot be read, so a
// drain is pointless, and replaceBrick removes it in one step. The new brick takes over the old one's link
// slots and shard places as a blank member, and copies their data from the other nodes (R9). The new brick
// has a different number, so that the running node cannot mistake any leftover state of the old brick for
// that of the new one.

// BrickToReplace returns modifiable copies of the node and the brick that c names. It refuses a brick that is in service.
func (s *Layout) BrickToReplace(c *metapb.ReplaceBrick) (*Node, Brick, error) {
	node, err := s.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return nil, Brick{}, err
	}
	old, err := node.knownBrick(c.Brick)
	if err != nil {
		return nil, Brick{}, err
	}
	if old.Failed.IsZero() && !node.Absent(old.Number) {
		return nil, Brick{}, change.Refuse(change.ErrInUse, BrickThing(node, &old), "it is still in service",
			"run the command again, so that the brick's data is moved to the new drive")
	}
	return node, old, nil
}

// PassOnBrick removes a brick whose data was given up from its node, which must be a modifiable copy. Another brick of
// the node takes over its slots and places.
func (n Edit) PassOnBrick(node *Node, old, next uint32) {
	from, to := placement.Brick{Server: node.ID, Number: old}, placement.Brick{Server: node.ID, Number: next}
	node.dropBrick(old)
	n.nodes[node.ID] = node
	n.passOnSlots(from, to)
	n.passOnPlaces(from, to)
}

// Successor returns the brick that will replace the brick with the number old. If the node has another brick
// at path, that brick is the result. Otherwise the result is a new brick.
func Successor(node *Node, old uint32, path string) (Brick, error) {
	b, known := node.findBrick(func(b Brick) bool { return b.Path == path && b.Number != old })
	switch {
	case path == "" || len(path) > MaxPath:
		return b, change.Refuse(change.ErrInvalid, "brick", fmt.Sprintf("its path is empty or too long (%d bytes)", len(path)), "")
	case !known:
		return node.newBrick(path)
	case node.Unsuitability(b) > 1:
		return b, change.Refuse(change.ErrInvalid, BrickThing(node, &b), "it accepts no data, because it is out of service or being drained",
			"choose another drive")
	}
	return b, nil
}

// passOnSlots gives the slots of an emptied brick to another brick of its node. If a link was moving between these
// two bricks, it has a slot on each of them, and one of the slots is vacated.
func (n Edit) passOnSlots(from, to placement.Brick) {
	for _, id := range n.LinksOn(from.Server, from.Number) {
		l := n.LinkInfo(id)
		m, _ := l.MemberOn(from)
		twin, moving := l.MemberOn(to)
		l.Bricks[m] = to.Number
		switch {
		case moving && l.InSync.Has(m): // the loss was accepted, and no other copy is valid
			n.vacate(&l, placement.Members(0).With(twin))
		case moving:
			n.vacate(&l, placement.Members(0).With(m))
		}
		n.NewVersion(&l)
	}
}

// passOnPlaces gives the shard places of an emptied brick to another brick of its node, and cancels the moves to
// the emptied brick.
func (n Edit) passOnPlaces(from, to placement.Brick) {
	for _, id := range n.PlacesOn(from.Server, from.Number) {
		x := n.shards.Get(id).next()
		for i := range x.Places {
			p := &x.Places[i]
			if p.At == from {
				p.At, p.Lacks = to, true
			}
			if p.To == from || p.To == p.At {
				p.To = placement.Brick{}
			}
		}
		n.shards.Set(id, x)
	}
}
