package cluster

import (
	"context"
	"fmt"

	"petal/cluster/meta"
	"petal/placement"
)

// A server that was removed from the cluster while it was down does not know it. By its own
// state it is a member, and several removed servers may even form a majority. So before it
// serves, it says Hello to all others. If one answers that it was removed, it records that
// and never serves again, since the next time that other server may be down.

// greetPeers sends a Hello to the other servers, as far as they can be reached within the time
// of a lease.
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

// handleExpelled ends this server's service because another server says that it was removed.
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
	return &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("node %d", n.self), Why: "it is no member of the cluster any more" + by, Advice: "let it join anew, with an empty directory and brick"}
}
