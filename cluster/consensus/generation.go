package consensus

import (
	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// When another machine replaces a node, the two machines share a node number but not their logs and votes
// (see meta/replace.go). Raft is safe only if every node counts the answers of just one of the two machines. In
// raft's membership, a node's number therefore stands for the one machine whose generation is in the applied state.
// To pass the number to another machine, the leader first removes the node from the membership, and then adds the
// node again.

// counts reports whether, in the state s, the machine of the given generation represents the raft member id.
func counts(s *meta.State, id placement.NodeID, generation uint64) bool {
	node := s.Node(id)
	if node == nil {
		return generation == 0 || s.Index() > 0
	}
	return generation == node.Generation && !node.Evicting
}

// ignores reports whether g drops all messages from a machine. Every node ignores a machine that was
// replaced. The leader also ignores the new machine until the old one has left raft. A follower must not
// ignore the new machine: the follower's state may be outdated, and the new machine may have become the
// leader, from which the follower must get the newer state.
func (g *Group) ignores(id placement.NodeID, generation uint64) bool {
	node := g.view.Node(id)
	return node != nil && (generation < node.Generation || generation == node.Generation && node.Evicting && g.isLeader())
}

// isAnswer reports whether raft counts a message towards a quorum.
func isAnswer(t raftpb.MessageType) bool {
	return t == raftpb.MsgAppResp || t == raftpb.MsgHeartbeatResp || t == raftpb.MsgVoteResp || t == raftpb.MsgPreVoteResp
}

// certifyDead checks a proposal that replaces a node. The node must have no lease and must not take part in
// raft; if so, certifyDead records that in the command. Otherwise the error is change.ErrNotYet, so that the
// caller retries, because a node that has just died still appears to be up.
func (g *Group) certifyDead(p *metapb.Proposal) error {
	c := p.Command.GetReplaceNode()
	c.Dead, c.DeadIncarnation = 0, 0
	node := g.view.NodeToReplace(c)
	if g.view.Term() != g.leader.term {
		return refuse(change.ErrNoQuorum, "", "the cluster has just elected a leader, and does not know yet which nodes are up", "try again")
	}
	if node == nil {
		return nil // applying the command refuses it
	}
	last, heard := g.heard[node.ID]
	if node.ID == g.cfg.Self || !g.leaseExpired(node.ID) || heard && g.now()-last < g.cfg.Times.Election {
		return refuse(change.ErrNotYet, "", "node "+node.Name+" is up, and only a dead node can be replaced",
			"check the name; if you want to move "+node.Name+" to this machine, stop it first (`systemctl stop petal`); "+
				"if you want to add this machine as a new node, leave out --replace")
	}
	c.Dead, c.DeadIncarnation = uint32(node.ID), node.Incarnation
	g.block(p, []placement.NodeID{node.ID})
	return nil
}
