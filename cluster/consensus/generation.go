package consensus

import (
	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// When another machine replaces a node, the two machines share a node number but not their logs and votes (see
// meta/replace.go). Raft is safe as long as each node counts the answers of only one of them. In raft's membership, a
// node's number therefore stands for one machine: the one whose generation is in the applied state. The number passes
// to another machine only while it is absent from the membership.

// counts reports whether, in the state s, the machine of the given generation represents the raft member id.
func counts(s *meta.State, id placement.NodeID, generation uint64) bool {
	node := s.Node(id)
	if node == nil {
		return generation == 0 || s.Index() > 0
	}
	return generation == node.Generation && !node.Evicting
}

// ignores reports whether g drops all messages of a machine. Every node ignores a replaced machine. The leader also
// ignores the new machine until the old one has left raft. A follower must not do that, because its state may be
// outdated, and the new machine may be the leader that would update it.
func ignores(g *Group, id placement.NodeID, generation uint64) bool {
	node := g.view.Node(id)
	return node != nil && (generation < node.Generation || generation == node.Generation && node.Evicting && g.isLeader())
}

// isAnswer reports whether raft counts a message towards a quorum.
func isAnswer(t raftpb.MessageType) bool {
	return t == raftpb.MsgAppResp || t == raftpb.MsgHeartbeatResp || t == raftpb.MsgVoteResp || t == raftpb.MsgPreVoteResp
}

// certifyDead checks that the node to be replaced by the proposal p has no lease and does not take part in raft, and
// records that in the command. The refusal is meta.ErrNotYet, because a node that has just died still appears to be up.
func certifyDead(g *Group, p *metapb.Proposal) error {
	c := p.Command.GetReplaceNode()
	c.Dead, c.DeadIncarnation = 0, 0
	node := meta.NodeToReplace(g.view, c)
	if g.view.Term() != g.leader.term {
		return refuse(meta.ErrNoQuorum, "", "the cluster has just elected a leader, and does not know yet which nodes are up", "try again")
	}
	if node == nil {
		return nil // applying the command refuses it
	}
	last, heard := g.heard[node.ID]
	if node.ID == g.cfg.Self || !g.leaseExpired(node.ID) || heard && g.now()-last < g.cfg.Times.Election {
		return refuse(meta.ErrNotYet, "", "node "+node.Name+" is up, and only a dead node can be replaced",
			"check the name; if you want to move "+node.Name+" to this machine, stop it first (`systemctl stop petal`); "+
				"if you want to add this machine as a new node, leave out --replace")
	}
	c.Dead, c.DeadIncarnation = uint32(node.ID), node.Incarnation
	g.block(p, []placement.NodeID{node.ID})
	return nil
}
