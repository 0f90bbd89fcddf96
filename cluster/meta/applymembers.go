package meta

import (
	"fmt"
	"slices"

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

// copies returns the number of complete copies that the scheme of a link requires.
func (n *State) copies(l placement.LinkID) int { return n.gmaps[l.GMap].Copies }

// needed returns the members of the set "some" that the link must keep, given that the members of the set "others" are
// complete. If the complete members are on as many different nodes as the scheme requires copies, the result is empty.
// Otherwise the link must keep a member unless another member on the same node is complete.
func (n *State) needed(l *Link, some, others placement.Members) (needed placement.Members) {
	if l.copies(others) >= n.copies(l.ID) {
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
func (n *State) addMember(c *metapb.AddMember) error {
	l, err := n.linkAt(c.Gmap, c.Position, c.Ver)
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
		return refuse(ErrExists, linkThing(l.ID), fmt.Sprintf("node %s is already a member of it", name), "")
	case c.Brick != nil && !node.has(*c.Brick):
		return refuse(ErrNotFound, fmt.Sprintf("brick %d of node %s", *c.Brick, name), "", "")
	case c.Brick != nil && node.unsuitability(node.Brick(*c.Brick)) > 1:
		return refuse(ErrInvalid, linkThing(l.ID), fmt.Sprintf("brick %d of node %s has failed, or is not open", *c.Brick, name), "")
	case !node.takes():
		return refuse(ErrInvalid, linkThing(l.ID), fmt.Sprintf("node %s accepts no data: it is a witness, or is being drained or removed", name), "")
	case !slices.ContainsFunc(node.BricksIn(class), func(b Brick) bool { return c.Brick == nil || b.Number == *c.Brick }):
		return refuse(ErrInvalid, linkThing(l.ID), fmt.Sprintf("the brick of node %s is not in class %s", name, class), "")
	case l.Slots.Len() > n.copies(l.ID):
		return refuse(ErrInUse, linkThing(l.ID), "another member is still being added or removed", "")
	case l.whole() == 0:
		return refuse(ErrInvalid, linkThing(l.ID), "no member has a complete copy of the data, so a new member cannot be filled", "")
	}
	l.Nodes = append(slices.Clone(l.Nodes), 0)
	at := slices.Index(l.Nodes, 0)
	if l.Nodes[at] = node.ID; c.Brick != nil {
		l.Bricks[at] = *c.Brick
	} else {
		l.Bricks[at] = n.brickForNextLink(node, class, n.linksPerBrick(c.Gmap))
	}
	m := placement.Member(at)
	l.Slots, l.Blank, l.Coming = l.Slots.With(m), l.Blank.With(m), l.Coming.With(m)
	l.trim()
	n.newVersion(l)
	if on != 0 {
		n.eventOnce("link.brick-move", AboutNode(node.ID), "data is moving between the bricks of node %s", name)
	} else {
		n.eventOnce("link.new-copies", AboutNode(node.ID), "node %s is receiving copies of data from other nodes", name)
	}
	return nil
}

// dropMember removes a member that the link does not need. A member in sync may leave only if enough others
// are complete.
func (n *State) dropMember(c *metapb.DropMember) error {
	l, err := n.linkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	id := placement.NodeID(c.Node)
	m, member := n.MemberOf(l.ID, id)
	if c.Brick != nil {
		m, member = n.MemberOn(l.ID, placement.Brick{Server: id, Number: *c.Brick})
	}
	rest := (l.whole() &^ l.Fenced).Without(m)
	switch {
	case !member && c.Brick != nil:
		return refuse(ErrNotFound, linkThing(l.ID), fmt.Sprintf("it has no copy on brick %d of node %s", *c.Brick, n.NameOf(id)), "")
	case !member:
		return refuse(ErrNotFound, linkThing(l.ID), fmt.Sprintf("node %s is not a member of it", n.NameOf(id)), "")
	case c.Brick == nil && l.On(id).Len() > 1:
		return refuse(ErrInvalid, linkThing(l.ID),
			fmt.Sprintf("it has copies on two bricks of node %s, and the command does not say which one to remove", n.NameOf(id)), "")
	case rest == 0, n.needed(l, l.InSync&placement.Members(0).With(m), rest) != 0:
		return refuse(ErrInUse, linkThing(l.ID),
			fmt.Sprintf("the copy on node %s cannot be removed, because too few other copies are complete (%d)", n.NameOf(id), l.copies(rest)), "")
	case l.InSync.Has(m):
		l.Fenced, l.Leaving = l.Fenced.With(m), l.Leaving.With(m)
		n.links.set(l.ID, l)
		return nil
	}
	if at := (placement.Brick{Server: id, Number: l.Bricks[m]}); !l.Blank.Has(m) && !n.Serves(at) {
		n.keep(l.ID, at, false)
	}
	n.vacate(l, placement.Members(0).With(m))
	n.newVersion(l)
	n.dropAllFreed()
	return nil
}

// vacate empties the slots of members that are out of sync. The caller must then give the link a new version.
func (n *State) vacate(l *Link, out placement.Members) {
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
	n.links.set(l.ID, l)
	for m, id := range was {
		if out.Has(placement.Member(m)) {
			n.reportIfEmpty(id)
		}
	}
}

// reportIfEmpty logs an event if a node has just given up its last data.
func (n *State) reportIfEmpty(id placement.NodeID) {
	if len(n.PartsOf(id)) == 0 {
		n.event("member.empty", AboutNode(id), "node %s holds no data any more", n.NameOf(id))
	}
}

// trim removes trailing empty slots, so that equal member lists have equal encodings.
func (l *Link) trim() {
	for len(l.Nodes) > 0 && l.Nodes[len(l.Nodes)-1] == 0 {
		l.Nodes = l.Nodes[:len(l.Nodes)-1]
	}
}

func (n *State) drain(c *metapb.Drain) error {
	node, err := n.namedNodeForChange(c.Name)
	switch {
	case err != nil:
		return err
	case node.Kind == Witness:
		return refuse(ErrInvalid, namedNodeThing(c.Name), "it is a witness and holds no data", "a witness needs no drain; remove it with `petal node remove`")
	case node.Draining != c.Off:
		return nil
	}
	node.Draining = !c.Off
	n.nodes[node.ID] = node
	if c.Off {
		n.event("member.drain-stopped", AboutNode(node.ID), "drain of node %s stopped: it accepts data again", node.Name)
	} else {
		n.event("member.drain-started", AboutNode(node.ID), "drain of node %s started: its data is moving to other nodes", node.Name)
	}
	return nil
}

// rebalance turns automatic rebalancing on or off, or starts or completes a requested run.
func (n *State) rebalance(c *metapb.Rebalance) error {
	switch was := n.rebalancing; {
	case c.Now:
		if n.rebalancing = true; !was {
			n.event("member.rebalance-started", About{}, "rebalancing started: data is moving until it is spread evenly over the nodes")
		}
	case c.Done:
		if n.rebalancing = false; was {
			n.event("member.rebalance-finished", About{}, "rebalancing finished: data is spread evenly over the nodes")
		}
	case c.Off:
		if n.rebalancing = false; was || !n.noRebalance {
			n.event("member.rebalance-off", About{}, "turned rebalancing off: data moves only to replace missing copies, or to drain a node or brick")
		}
		n.noRebalance = true
	case n.noRebalance:
		n.noRebalance = false
		n.event("member.rebalance-on", About{}, "turned automatic rebalancing on")
	}
	return nil
}

// maintain starts or ends the maintenance of a node, during which it may be down and is expected to return
// with its data.
func (n *State) maintain(c *metapb.Maintain) error {
	node, err := n.namedNodeForChange(c.Name)
	if err != nil || node.Maintenance != c.Off {
		return err
	}
	node.Maintenance = !c.Off
	n.nodes[node.ID] = node
	if c.Off {
		n.event(MaintenanceEnded, AboutNode(node.ID), "maintenance of node %s ended", node.Name)
	} else {
		n.event(MaintenanceBegan, AboutNode(node.ID), "maintenance of node %s started: its copies will not be rebuilt elsewhere while it is down", node.Name)
	}
	return nil
}

// abandoned reports whether a node's copies should be rebuilt elsewhere.
func (n *State) abandoned(v *Node, now int64) bool { return n.downForLong(v, now) && !v.Maintenance }

// copyNodes returns the nodes that may hold copies. These are the result of State.destinations, plus the nodes that
// are down for maintenance.
func (n *State) copyNodes(now int64) []*Node {
	return slices.DeleteFunc(n.DataNodes(), func(v *Node) bool { return v.Draining || n.abandoned(v, now) })
}

// leaderOf returns the member that should be the head of a link. That is the planned head, unless its node is
// in maintenance and another member can take over.
func (v *Situation) leaderOf(w *want, l *Link) (placement.Member, bool) {
	maintained := func(id placement.NodeID) bool { return v.State.nodes[id] != nil && v.State.nodes[id].Maintenance }
	if maintained(w.head.Server) {
		for m, id := range l.Members() {
			if l.whole().Has(m) && v.Live(id) && !maintained(id) {
				return m, true
			}
		}
	}
	return v.State.MemberOn(w.link, w.head)
}
