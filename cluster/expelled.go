package cluster

import (
	"context"
	"fmt"

	"petal/cluster/meta"
	"petal/placement"
)

// A node that was removed while it was down is still a member according to its own state, and several such
// nodes may even form a majority. A node therefore sends a Hello to all others before it serves. If one
// answers that the node was removed, the node records this permanently, because the other node may be down at
// the next start.

// greetPeers sends a Hello to the nodes that can be reached within Times.Lease.
func (n *Node) greetPeers() {
	t, ok := n.net.(*tcp)
	if !ok || len(n.State().Nodes()) < 2 {
		return
	}
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	defer n.env.Clock.AfterFunc(n.opt.Times.Lease, cancel).Stop()
	t.Introduce(ctx)
}

// handleExpelled stops this node because another node reports that it was removed.
func (n *Node) handleExpelled(by placement.NodeID) {
	n.mu.Lock()
	again := n.expelled
	n.expelled = true
	n.mu.Unlock()
	if again {
		return
	}
	who := ", says " + n.State().NameOf(by)
	n.later(func() {
		err := n.notMemberError(who)
		id, failed := readIdentity(n.env.FS)
		if id != nil {
			id.Expelled = who
			failed = id.write(n.env.FS)
		}
		if id == nil || failed != nil {
			n.opt.Log.Error("could not record that this node is no longer a member", "error", failed)
		}
		n.group.Fail(err)
		n.fail(err)
	})
}

func (n *Node) notMemberError(by string) error {
	return &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("node %d", n.self), Why: "it is no longer a member of the cluster" + by,
		Advice: "let it join again, with an empty directory and brick"}
}
