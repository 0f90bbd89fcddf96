package consensus

import (
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A server whose directory was set back, or lost, has promised what it does not know
// any more: the leader counts entries as durable there that are not. It finds out by
// the leader's heartbeats. Then the leader takes it out of raft, and in again as one
// that has nothing, so that it gets what it lacks.
//
//	server                        leader
//	    <---- Heartbeat: you have 103
//	has 80: Forgot ------------>  RemoveNode, then AddLearner (voters.go)
//	    <---- entries, or a snapshot
//	has 103: it may vote again

// lostLog is the state of a server that has lost a part of its log.
type lostLog struct {
	until uint64        // the server gives no vote before its log is as long as it once was; 0: it has lost nothing
	since time.Duration // the leader's word, which has not changed its mind
	asked time.Duration
}

// lostLogTimeout is how many lease times the server waits for the leader: one of an
// older release never answers.
const lostLogTimeout = 10

// logShorterThanKnown handles a leader's heartbeat that says that this server had an
// entry which its log lacks.
func (g *Group) logShorterThanKnown(leader placement.NodeID, had uint64) {
	f, now := &g.lostLog, g.now()
	if f.since == 0 {
		f.since = now
		g.cfg.Log.Warn("this node's directory was lost or set back; the others give it anew what was agreed on", "has", g.lastIndex(), "had", had)
	}
	f.until = max(f.until, had)
	switch {
	case now-f.since > lostLogTimeout*g.cfg.Times.Lease:
		g.fail(refuse(meta.ErrOld, fmt.Sprintf("the log of node %d", g.cfg.Self), fmt.Sprintf("it ends with entry %d, and the leader knows that it had %d: the directory was lost or set back", g.lastIndex(), had),
			"the others can't give it anew what it lacks before they run this release: upgrade them, then start this one again"))
	case f.asked == 0 || now-f.asked >= g.cfg.Times.Election:
		f.asked = now
		g.send(leader, &metapb.Message{Kind: &metapb.Message_Forgot{Forgot: &metapb.Forgot{Last: g.lastIndex()}}})
	}
}

// mayVote reports whether this server's log is as long as it once was, so that it may
// vote.
func (g *Group) mayVote() bool { return g.lastIndex() >= g.lostLog.until }

// receiveForgot is the leader's side: it removes the server from raft, and adds it
// again as empty.
func (g *Group) receiveForgot(from placement.NodeID, m *metapb.Forgot) {
	l := &g.leader
	if !g.leads() || g.view.Term() != l.term || g.now() < l.confNext || g.view.Conf().Joint() || from == g.cfg.Self || g.view.Node(from) == nil || !g.view.Conf().Has(from) {
		return
	}
	if pr, ok := g.rn.Status().Progress[uint64(from)]; !ok || pr.Match <= m.Last {
		return // it has begun anew already
	}
	g.proposeEvent(meta.NodeStateLost,
		fmt.Sprintf("the directory of node %s was lost or set back: it is receiving the cluster state from the other nodes", g.view.NameOf(from)))
	g.proposeConf(jointly([]*raftpb.ConfChangeSingle{confChange(raftpb.ConfChangeRemoveNode, from)}))
}

// checkSession takes a new session if an earlier process has used this one and the
// directory no longer knows of it. Otherwise the proposals of this process would count
// as applied before.
func (g *Group) checkSession() {
	seen := g.view.Session(g.cfg.Self)
	if g.failed != nil || g.wal.renewing != 0 || g.cfg.survivor || seen.ID < g.wal.session || seen.ID == g.wal.session && seen.Highest() <= g.proposals.next {
		return
	}
	next := seen.ID + 1
	g.wal.renewing = next
	g.appendRecord(&metapb.Record{Hard: hardOf(g.wal.hard), Session: next}, func() { g.wal.renewing, g.wal.session = 0, next })
}
