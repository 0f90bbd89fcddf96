package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// Two nodes may both be in service and not reach each other. A command that needs the
// unreachable server can't be carried out here, but any node that reaches both can do it:
//
//	the command               ends its session, so that the initiator goes elsewhere;
//	                          after ErrBusy it would ask this node again
//	with the next renewal     the node tells the leader which servers it does not reach
//	with the lease            the leader says whether another node reaches more. If so,
//	                          this one closes its portals until it reaches all again

// isolatedNodes are the servers with data that have a lease and that this node has not
// reached for a while.
func (n *Node) isolatedNodes() (out []placement.NodeID) {
	if n.opt.Witness { // it has no portals
		return nil
	}
	for _, v := range n.State().DataNodes() {
		if v.ID != n.self && n.coord.Isolated(v.ID) {
			out = append(out, v.ID)
		}
	}
	return out
}

// leasesChanged is called with each lease of this node: ids are the servers that have one,
// and better says that another node reaches more of them.
func (n *Node) leasesChanged(ids []placement.NodeID, better bool) {
	n.coord.SetLive(ids)
	lost := n.isolatedNodes()
	n.mu.Lock()
	was := n.isolatedFrom
	if n.isolatedFrom = nil; better {
		n.isolatedFrom = lost
	}
	same := slices.Equal(was, n.isolatedFrom)
	told := n.onReach
	is := n.isolatedFrom
	n.mu.Unlock()
	if same {
		return
	}
	at := n.env.Wall().UTC().Format(time.TimeOnly) // without it the log takes a second outage for a repetition, and drops it
	if len(is) > 0 {
		n.logEvent(meta.CutOffBegan, fmt.Sprintf("%s does not reach %s, although another node does: it closed its portals at %s UTC",
			n.opt.Name, strings.Join(n.nodeNames(is), " and "), at), nil)
	} else {
		n.logEvent(meta.CutOffEnded, fmt.Sprintf("%s reaches %s again, or no other node does: it opened its portals at %s UTC",
			n.opt.Name, strings.Join(n.nodeNames(was), " and "), at), nil)
	}
	for _, f := range told {
		f()
	}
}

func (n *Node) nodeNames(ids []placement.NodeID) (out []string) {
	for _, id := range ids {
		out = append(out, n.State().NameOf(id))
	}
	return out
}

// IsolatedFrom names the servers that are in service and that another node reaches, but
// this one has not reached for longer than a lease lasts. While there are any, this node
// should serve no initiators.
func (n *Node) IsolatedFrom() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.nodeNames(n.isolatedFrom)
}

// OnReach registers f to be called after IsolatedFrom has changed. It must return soon.
func (n *Node) OnReach(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.onReach = append(n.onReach, f)
}
