package meta

import (
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// maintain records that a server will be off for a while and come back with its data,
// or ends that.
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

// abandoned reports whether a server's copies should be made anew elsewhere: it has
// been down for long, and is not in maintenance.
func (n *State) abandoned(v *Node, now int64) bool { return n.downForLong(v, now) && !v.Maintenance }

// copyNodes are the servers that may hold copies: those on which new disks are made,
// and those that are off for maintenance.
func (n *State) copyNodes(now int64) []*Node {
	return slices.DeleteFunc(n.DataNodes(), func(v *Node) bool { return v.Draining || n.abandoned(v, now) })
}

// leaderOf returns the member that should lead a link: the one that the plan wants, unless
// its server is in maintenance and another member is there for it.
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
