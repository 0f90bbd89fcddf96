package meta

import (
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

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

// copyNodes returns the nodes that may hold copies: those that homes returns, and those that are down for
// maintenance.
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
