package layout

import (
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Data moves by changing the members of a link. A new member starts empty, and copies all data in the same
// way as a member that rejoins (R9). Only then may another member leave. In this example, a copy moves from a
// to c:
//
//	a b .   AddMember c        c is blank and out of sync
//	a b c   Rejoined, Filled   c becomes complete; the number of copies never falls
//	a b c   DropMember a       a is fenced; it has a lease, and would otherwise serve stale blocks
//	. b c   Reconfigure        a has stopped, or its lease has expired
//
// Each change of members increments the link's version, which invalidates all messages of older versions.
// When a slot is reused, nothing that was known about its previous member is therefore applied to the new
// one.
//
// A link moves between two bricks of one node in the same way. The node then has two slots, which count as
// one copy wherever redundancy matters.

// CopiesRequired returns the number of complete copies that the scheme of a link requires.
func (s *Layout) CopiesRequired(l placement.LinkID) int { return s.gmaps[l.GMap].Copies }

// NeededMembers returns the members of the set "some" that the link must keep, given that the members of the set "others" are
// complete. If the complete members are on as many different nodes as the scheme requires copies, the result is empty.
// Otherwise the link must keep a member unless another member on the same node is complete.
func (s *Layout) NeededMembers(l *Link, some, others placement.Members) (needed placement.Members) {
	if l.Copies(others) >= s.CopiesRequired(l.ID) {
		return 0
	}
	for m, node := range l.Members() {
		if some.Has(m) && l.On(node).Without(m)&others == 0 {
			needed = needed.With(m)
		}
	}
	return needed
}

// addMember gives a node the first empty slot of a link. A link may have at most one member beyond the number
// of copies that its scheme requires, so members are added one at a time.
func (n Edit) addMember(c *metapb.AddMember) error {
	l, err := n.LinkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	node, err := n.nodeForChange(c.Node)
	if err != nil {
		return err
	}
	name, on, class := n.NameOf(node.ID), l.On(node.ID), n.gmaps[l.ID.GMap].Classes.Copies
	_, had := n.MemberOn(l.ID, placement.Brick{Server: node.ID, Number: c.GetBrick()})
	switch {
	case on != 0 && (c.Brick == nil || had || on.Len() > 1):
		return change.Refuse(change.ErrExists, LinkThing(l.ID), fmt.Sprintf("node %s is already a member of it", name), "")
	case c.Brick != nil && !node.has(*c.Brick):
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("brick %d of node %s", *c.Brick, name), "", "")
	case c.Brick != nil && node.Unsuitability(node.Brick(*c.Brick)) > 1:
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("brick %d of node %s has failed, or is not open", *c.Brick, name), "")
	case !node.takes():
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("node %s accepts no data: it is a witness, or is being drained or removed", name),
			"")
	case !slices.ContainsFunc(node.BricksIn(class), func(b Brick) bool { return c.Brick == nil || b.Number == *c.Brick }):
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("the brick of node %s is not in class %s", name, class), "")
	case l.Slots.Len() > n.CopiesRequired(l.ID):
		return change.Refuse(change.ErrInUse, LinkThing(l.ID), "another member is still being added or removed", "")
	case l.Whole() == 0:
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), "no member has a complete copy of the data, so a new member cannot be filled", "")
	}
	l.Nodes = append(slices.Clone(l.Nodes), 0)
	at := slices.Index(l.Nodes, 0)
	if l.Nodes[at] = node.ID; c.Brick != nil {
		l.Bricks[at] = *c.Brick
	} else {
		l.Bricks[at] = n.nextBrick(node, class, n.linksPerBrick(n.gmaps[c.Gmap]), nil)
	}
	m := placement.Member(at)
	l.Slots, l.Blank, l.Coming = l.Slots.With(m), l.Blank.With(m), l.Coming.With(m)
	l.trim()
	n.NewVersion(l)
	if on != 0 {
		n.LogOnce("link.brick-move", change.AboutNode(node.ID), "data is moving between the bricks of node %s", name)
	} else {
		n.LogOnce("link.new-copies", change.AboutNode(node.ID), "node %s is receiving copies of data from other nodes", name)
	}
	return nil
}

// Departure is a member out of sync that DropMember is removing.
type Departure struct {
	Interrupted Interrupted

	link   *Link
	member placement.Member
}

// DropMember removes a member that the link does not need. A member in sync may leave only if enough others
// are complete.
// Such a member is only fenced here. For any other, the result is not nil, and the caller must pass it to FinishDropMember.
func (n Edit) DropMember(c *metapb.DropMember) (*Departure, error) {
	l, err := n.LinkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return nil, err
	}
	id := placement.NodeID(c.Node)
	m, member := n.MemberOf(l.ID, id)
	if c.Brick != nil {
		m, member = n.MemberOn(l.ID, placement.Brick{Server: id, Number: *c.Brick})
	}
	rest := (l.Whole() &^ l.Fenced).Without(m)
	switch {
	case !member && c.Brick != nil:
		return nil, change.Refuse(change.ErrNotFound, LinkThing(l.ID), fmt.Sprintf("it has no copy on brick %d of node %s", *c.Brick, n.NameOf(id)), "")
	case !member:
		return nil, change.Refuse(change.ErrNotFound, LinkThing(l.ID), fmt.Sprintf("node %s is not a member of it", n.NameOf(id)), "")
	case c.Brick == nil && l.On(id).Len() > 1:
		return nil, change.Refuse(change.ErrInvalid, LinkThing(l.ID),
			fmt.Sprintf("it has copies on two bricks of node %s, and the command does not say which one to remove", n.NameOf(id)), "")
	case rest == 0, n.NeededMembers(l, l.InSync&placement.Members(0).With(m), rest) != 0:
		return nil, change.Refuse(change.ErrInUse, LinkThing(l.ID),
			fmt.Sprintf("the copy on node %s cannot be removed, because too few other copies are complete (%d)", n.NameOf(id), l.Copies(rest)), "")
	case l.InSync.Has(m):
		l.Fenced, l.Leaving = l.Fenced.With(m), l.Leaving.With(m)
		n.links.Set(l.ID, l)
		return nil, nil
	}
	x := &Departure{link: l, member: m}
	if at := (placement.Brick{Server: id, Number: l.Bricks[m]}); !l.Blank.Has(m) && !n.Serves(at) {
		x.Interrupted = n.keep(l.ID, at, false)
	}
	return x, nil
}

// FinishDropMember empties the slot of the member.
func (n Edit) FinishDropMember(x *Departure) {
	n.vacate(x.link, placement.Members(0).With(x.member))
	n.NewVersion(x.link)
}

// vacate empties the slots of members that are out of sync. The caller must then give the link a new version.
func (n Edit) vacate(l *Link, out placement.Members) {
	if out == 0 {
		return
	}
	l.Slots, l.Blank, l.Coming = l.Slots&^out, l.Blank&^out, l.Coming&^out
	was := l.Nodes
	l.Nodes = slices.Clone(was)
	for m := range l.Nodes {
		if out.Has(placement.Member(m)) {
			l.Nodes[m], l.Bricks[m] = 0, 0
		}
	}
	l.trim()
	n.links.Set(l.ID, l)
	for m, id := range was {
		if out.Has(placement.Member(m)) {
			n.reportIfEmpty(id)
		}
	}
}

// reportIfEmpty logs an event if a node has just given up its last data.
func (n Edit) reportIfEmpty(id placement.NodeID) {
	if len(n.PartsOf(id)) == 0 {
		n.Log("member.empty", change.AboutNode(id), "node %s holds no data any more", n.NameOf(id))
	}
}

// trim removes trailing empty slots, so that equal member lists have equal encodings.
func (l *Link) trim() {
	for len(l.Nodes) > 0 && l.Nodes[len(l.Nodes)-1] == 0 {
		l.Nodes = l.Nodes[:len(l.Nodes)-1]
	}
}

func (n Edit) drain(c *metapb.Drain) error {
	node, err := n.NamedNodeForChange(c.Name)
	switch {
	case err != nil:
		return err
	case node.Kind == Witness:
		return change.Refuse(change.ErrInvalid, NamedNodeThing(c.Name), "it is a witness and holds no data",
			"a witness needs no drain; remove it with `petal node remove`")
	case node.Draining != c.Off:
		return nil
	}
	node.Draining = !c.Off
	n.nodes[node.ID] = node
	if c.Off {
		n.Log("member.drain-stopped", change.AboutNode(node.ID), "drain of node %s stopped: it accepts data again", node.Name)
	} else {
		n.Log("member.drain-started", change.AboutNode(node.ID), "drain of node %s started: its data is moving to other nodes", node.Name)
	}
	return nil
}

// rebalance turns automatic rebalancing on or off, or starts or completes a requested run.
func (n Edit) rebalance(c *metapb.Rebalance) error {
	switch was := n.rebalancing; {
	case c.Now:
		if n.rebalancing = true; !was {
			n.Log("member.rebalance-started", change.About{}, "rebalancing started: data is moving until it is spread evenly over the nodes")
		}
	case c.Done:
		if n.rebalancing = false; was {
			n.Log("member.rebalance-finished", change.About{}, "rebalancing finished: data is spread evenly over the nodes")
		}
	case c.Off:
		if n.rebalancing = false; was || !n.noRebalance {
			n.Log("member.rebalance-off", change.About{}, "turned rebalancing off: data moves only to replace missing copies, or to drain a node or brick")
		}
		n.noRebalance = true
	case n.noRebalance:
		n.noRebalance = false
		n.Log("member.rebalance-on", change.About{}, "turned automatic rebalancing on")
	}
	return nil
}

// maintain starts or ends the maintenance of a node, during which it may be down and is expected to return
// with its data.
func (n Edit) maintain(c *metapb.Maintain) error {
	node, err := n.NamedNodeForChange(c.Name)
	if err != nil || node.Maintenance != c.Off {
		return err
	}
	node.Maintenance = !c.Off
	n.nodes[node.ID] = node
	if c.Off {
		n.Log(change.MaintenanceEnded, change.AboutNode(node.ID), "maintenance of node %s ended", node.Name)
	} else {
		n.Log(change.MaintenanceBegan, change.AboutNode(node.ID), "maintenance of node %s started: its copies will not be rebuilt elsewhere while it is down",
			node.Name)
	}
	return nil
}
