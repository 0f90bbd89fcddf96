package consensus

import (
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A node whose directory was lost or restored from a backup lacks log entries that it has acknowledged. The
// leader still believes that those entries are durable on the node, and so would never resend them. The node
// notices the loss from the leader's heartbeats, and reports it. The leader then removes the node from raft
// and adds it again as an empty learner, so that it receives the missing entries.
//
//	node                          leader
//	    <---- Heartbeat: you have 103
//	has 80: Forgot ------------>  RemoveNode, then AddLearner (voters.go)
//	    <---- entries, or a snapshot
//	has 103: it may vote again

// lostLog is the state of a node that has lost a part of its log.
type lostLog struct {
	until uint64        // the node does not vote until its log reaches this index again
	since time.Duration // when the leader's heartbeats began to name entries beyond the log's end; 0 if they do not
	asked time.Duration
}

// lostLogTimeout is how long the node waits for the leader's help, in multiples of Times.Lease. A leader cannot
// help without a majority of other voters, or if it runs petal 0.1.
const lostLogTimeout = 10

// logShorterThanKnown handles a heartbeat which shows that this node once had an entry that its log lacks.
func (g *Group) logShorterThanKnown(leader placement.NodeID, had uint64) {
	f, now := &g.lostLog, g.now()
	if f.since == 0 {
		f.since = now
		g.cfg.Log.Warn("this node's directory was lost or restored from an older backup; fetching the cluster state from the other nodes",
			"has", g.lastIndex(), "had", had)
	}
	f.until = max(f.until, had)
	switch {
	case now-f.since > lostLogTimeout*g.cfg.Times.Lease:
		why := fmt.Sprintf("it ends at change %d, but once reached change %d; "+
			"the node's directory was lost or restored from an older backup", g.lastIndex(), had)
		g.fail(refuse(change.ErrOld, fmt.Sprintf("the cluster state on node %d", g.cfg.Self), why,
			"the other nodes repair this if they form a majority and run petal 0.2 or later: start or upgrade them, then start this node again"))
	case f.asked == 0 || now-f.asked >= g.cfg.Times.Election:
		f.asked = now
		g.send(leader, &metapb.Message{Kind: &metapb.Message_Forgot{Forgot: &metapb.Forgot{Last: g.lastIndex()}}})
	}
}

// mayVote reports whether this node may vote. Its log must be at least as long as it has ever been, and this
// machine must be the one that represents the node in raft's membership (see the function counts).
func (g *Group) mayVote() bool {
	return g.lastIndex() >= g.lostLog.until && counts(g.view, g.cfg.Self, g.cfg.Generation)
}

// receiveForgot removes a node from raft because it has lost entries. electorate.learners then adds it again.
func (g *Group) receiveForgot(from placement.NodeID, m *metapb.Forgot) {
	l := &g.leader
	if !g.leads() || g.view.Term() != l.term || g.now() < l.confNext || g.view.Conf().Joint() ||
		from == g.cfg.Self || g.view.Node(from) == nil || !g.view.Conf().Has(from) {
		return
	}
	if pr, ok := g.rn.Status().Progress[uint64(from)]; !ok || pr.Match <= m.Last {
		return // the node has been added again already
	}
	g.proposeEvent(change.NodeStateLost,
		fmt.Sprintf("the directory of node %s was lost or set back: it is receiving the cluster state from the other nodes", g.view.NameOf(from)))
	g.proposeConf(jointly([]*raftpb.ConfChangeSingle{confChange(raftpb.ConfChangeRemoveNode, from)}))
}

// checkSession starts a new meta.Session if an earlier process has used the current session number, which
// happens when the directory was lost or restored. Without a new session, this process's proposals would be
// mistaken for duplicates of the earlier process's.
func (g *Group) checkSession() {
	seen := g.view.Session(g.cfg.Self)
	if g.failed != nil || g.wal.renewing != 0 || g.cfg.survivor || seen.ID < g.wal.session || seen.ID == g.wal.session && seen.Highest() <= g.proposals.next {
		return
	}
	next := seen.ID + 1
	g.wal.renewing = next
	g.appendRecord(&metapb.Record{Hard: hardOf(g.wal.hard), Session: next}, func() { g.wal.renewing, g.wal.session = 0, next })
}
