package consensus

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// election is a follower's election timer. Followers do not use raft's own timer, because its random source
// cannot be seeded for a simulation. After Times.Election without a message from the leader, a follower
// forgets the leader. After a random timeout between Times.Election and twice that time, it starts an
// election.
type election struct {
	heard   time.Duration // time of the last message from the leader, or of the last vote
	timeout time.Duration
	forgot  bool
	led     time.Duration // when a leader was last known, or when this process started
	ticked  time.Duration // time of the last tick; 0 if that tick was late
}

func (g *Group) armElection() {
	e := g.cfg.Times.Election
	g.election.heard, g.election.forgot = g.now(), false
	g.election.timeout = e + time.Duration(g.cfg.Rand.Int64N(int64(e)))
	if g.view.Unreliable(g.cfg.Self) { // it leads only if no other node can
		g.election.timeout += 2 * e
	}
}

// tickRaft advances raft's clock on the leader, and the election timer on a follower.
func (g *Group) tickRaft() {
	if g.leaderID() != 0 {
		g.election.led = g.now()
	}
	late := g.election.ticked != 0 && g.now()-g.election.ticked >= g.cfg.Times.Election/2
	if g.election.ticked = g.now(); late && !g.isLeader() {
		g.election.ticked = 0
		return // this process was paused, and has not yet read what the leader has sent meanwhile
	}
	if g.isLeader() {
		g.raft(func() error { g.rn.Tick(); return nil })
		return
	}
	since := g.now() - g.election.heard
	if since >= g.cfg.Times.Election && !g.election.forgot {
		g.election.forgot = true
		g.raft(func() error { return g.rn.ForgetLeader() })
	}
	if since >= g.election.timeout {
		g.armElection()
		g.election.forgot = true
		if g.view.Conf().Has(g.cfg.Self) && g.mayVote() {
			g.raft(func() error { return g.rn.Campaign() })
		}
	}
}

func (g *Group) isLeader() bool { return g.rn.BasicStatus().RaftState == raft.StateLeader }

// leaderID returns the leader as far as this node knows, or 0.
func (g *Group) leaderID() placement.NodeID { return placement.NodeID(g.rn.BasicStatus().Lead) }

// raft runs f, which calls the raft library. The library panics if its invariants are broken, for example by
// invalid messages or lost writes. This method recovers from such a panic and fails the group, so that the process
// keeps running.
func (g *Group) raft(f func() error) {
	if g.failed != nil {
		return
	}
	defer func() {
		if r := recover(); r != nil {
			g.cfg.Log.Error("raft panicked", "why", fmt.Sprint(r), "stack", string(debug.Stack()))
			g.fail(fmt.Errorf("raft: %v", r))
		}
	}()
	if err := f(); err != nil {
		g.cfg.Log.Debug("raft", "error", err)
	}
}

// receiveRaft handles a raft message. If the message carries a snapshot, data is the snapshot's content.
// The argument "counted" says whether the sender is the machine that represents its node in raft's membership. If
// "counted" is false, receiveRaft drops any message that would count towards a quorum.
func (g *Group) receiveRaft(from placement.NodeID, counted bool, body, data []byte) {
	var m raftpb.Message
	if proto.Unmarshal(body, &m) != nil || !g.validMessage(from, &m) || !counted && isAnswer(m.GetType()) {
		return
	}
	if m.GetType() == raftpb.MsgSnap {
		if data == nil {
			return // a valid snapshot arrives through receivePiece
		}
		m.Snapshot.Data = data
	}
	if m.GetType() == raftpb.MsgReadIndex && g.leaderBehind() {
		return // the sender retries
	}
	switch m.GetType() {
	case raftpb.MsgHeartbeat:
		if m.GetCommit() > g.lastIndex() {
			g.logShorterThanKnown(from, m.GetCommit())
			return
		}
		g.lostLog.since = 0
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if !g.mayVote() {
			return
		}
	}
	before := g.rn.BasicStatus().HardState
	g.raft(func() error { return g.rn.Step(&m) })
	if g.failed != nil {
		return
	}
	after := g.rn.BasicStatus()
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if after.Lead == uint64(from) {
			g.armElection()
		}
	}
	if before.GetTerm() != after.HardState.GetTerm() || before.GetVote() != after.HardState.GetVote() {
		g.armElection()
	}
}

func (g *Group) lastIndex() uint64 {
	// Entries that are still being written are not in storage yet.
	last, _ := g.storage.LastIndex()
	count := func(m *raftpb.Message) {
		last = max(last, m.GetSnapshot().GetMetadata().GetIndex())
		if n := len(m.GetEntries()); n > 0 {
			last = max(last, m.GetEntries()[n-1].GetIndex())
		}
	}
	for _, w := range g.wal.queue {
		count(w.m)
	}
	for _, m := range g.wal.held {
		count(m)
	}
	return last
}

// validMessage reports whether a correct group could have sent m. Raft trusts its peers and does not check
// that.
func (g *Group) validMessage(from placement.NodeID, m *raftpb.Message) bool {
	if m.GetFrom() != uint64(from) || m.GetTo() != uint64(g.cfg.Self) {
		return false
	}
	switch m.GetType() {
	case raftpb.MsgApp:
		prev, term := m.GetIndex(), m.GetLogTerm()
		for _, e := range m.GetEntries() {
			if e.GetIndex() != prev+1 || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
				return false
			}
			prev, term = e.GetIndex(), e.GetTerm()
		}
		return m.GetTerm() > 0
	case raftpb.MsgSnap:
		md := m.GetSnapshot().GetMetadata()
		return m.GetTerm() > 0 && md.GetIndex() > 0 && md.GetTerm() > 0 && md.GetTerm() <= m.GetTerm() && md.GetConfState() != nil
	case raftpb.MsgHeartbeat, raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgTimeoutNow,
		raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return m.GetTerm() > 0
	case raftpb.MsgReadIndex:
		return len(m.GetEntries()) == 1
	case raftpb.MsgReadIndexResp:
		return true
	}
	return false
}

// processReady does all of raft's pending work.
func (g *Group) processReady() {
	for g.failed == nil && g.rn.HasReady() {
		var rd raft.Ready
		g.raft(func() error { rd = g.rn.Ready(); return nil })
		if g.failed != nil {
			break
		}
		if rd.SoftState != nil {
			g.roleChanged()
			g.retryPending()
		}
		for _, rs := range rd.ReadStates {
			g.readState(rs)
		}
		for _, m := range rd.Messages {
			g.dispatch(m)
		}
	}
}

// dispatch routes a message from raft to the log, the state machine or another node.
func (g *Group) dispatch(m *raftpb.Message) {
	switch {
	case g.failed != nil:
	case m.GetTo() == raft.LocalAppendThread:
		g.persist(m)
	case m.GetTo() == raft.LocalApplyThread:
		g.applyEntries(m.GetEntries())
		for _, r := range m.GetResponses() {
			g.dispatch(r)
		}
	case m.GetTo() == uint64(g.cfg.Self):
		g.raft(func() error { return g.rn.Step(m) })
	case m.GetType() == raftpb.MsgSnap:
		g.sendState(m)
	default:
		body, err := proto.Marshal(m)
		if err != nil {
			g.cfg.Log.Error("cannot marshal a raft message", "error", err)
			return
		}
		g.send(placement.NodeID(m.GetTo()), &metapb.Message{Kind: &metapb.Message_Raft{Raft: body}})
	}
}

func (g *Group) applyEntries(entries []*raftpb.Entry) {
	if g.leaderBehind() {
		defer func() {
			if g.failed == nil && !g.leaderBehind() {
				g.retryPending()
			}
		}()
	}
	for _, e := range entries {
		if g.failed != nil || e.GetIndex() <= g.view.Index() {
			continue
		}
		switch e.GetType() {
		case raftpb.EntryNormal:
			before := g.view
			g.applyNormal(e)
			g.reportReservations(before)
		case raftpb.EntryConfChange:
			g.applyConf(e, &raftpb.ConfChange{})
		case raftpb.EntryConfChangeV2:
			g.applyConf(e, &raftpb.ConfChangeV2{})
		}
	}
}

// reportReservations calls OnReservation for each reservation that has changed since before.
func (g *Group) reportReservations(before *meta.State) {
	if f, s := g.cfg.OnReservation, g.view; f != nil {
		s.ReservationsSince(&before.Catalog, func(disk meta.ID) { g.later(func() { f(disk, s.Reservation(disk)) }) })
	}
}

// applyConf decodes a change of raft's members into cc and applies it.
func (g *Group) applyConf(e *raftpb.Entry, cc interface {
	proto.Message
	AsV2() *raftpb.ConfChangeV2
}) {
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		g.fail(fmt.Errorf("cluster log: entry %d: %w", e.GetIndex(), err))
		return
	}
	g.raft(func() error {
		cs := g.rn.ApplyConfChange(cc.AsV2())
		g.view = g.view.ApplyConf(e.GetTerm(), e.GetIndex(), confOfRaft(cs), cc.AsV2().GetContext())
		return nil
	})
}

// applyNormal applies a proposal, and answers it if this process proposed it.
func (g *Group) applyNormal(e *raftpb.Entry) {
	n, p, outcome := g.view.ApplyEntry(e.GetTerm(), e.GetIndex(), e.GetData())
	g.view = n
	g.followScale()
	if p == nil {
		return
	}
	g.unblock(p)
	switch p.Command.Kind.(type) {
	case *metapb.Command_FenceConfirm, *metapb.Command_Filled:
		if g.leader.leading { // run the controller now, not at the next tick: after a fence, hosts are waiting for the controller's next step
			g.later(func() { g.enter(g.tickLeader) })
		}
	}
	if placement.NodeID(p.Origin) == g.cfg.Self && p.Session == g.wal.session {
		if p.Process != g.proposals.process { // if twins took one Start command for their own, neither would have the later incarnation
			outcome = meta.ErrDuplicate
		}
		g.answer(p.Number, n, outcome)
	}
}

// adoptState replaces the applied state with that of a leader's snapshot, if that is newer.
func (g *Group) adoptState(s *meta.State) {
	if s.Index() <= g.view.Index() {
		return
	}
	g.view = s
	g.followScale()
	g.proposalsAfterState()
}

// raftLogger forwards raft's log to slog. Panic and Fatal both panic, and Group.raft recovers from that.
type raftLogger struct{ log *slog.Logger }

func (l raftLogger) Debug(v ...any)                 {}
func (l raftLogger) Debugf(format string, v ...any) {}
func (l raftLogger) Info(v ...any)                  {}
func (l raftLogger) Infof(format string, v ...any)  {}
func (l raftLogger) Warning(v ...any)               { l.log.Debug("raft: " + fmt.Sprint(v...)) }
func (l raftLogger) Warningf(format string, v ...any) {
	l.log.Debug("raft: " + fmt.Sprintf(format, v...))
}
func (l raftLogger) Error(v ...any)                 { l.log.Warn("raft: " + fmt.Sprint(v...)) }
func (l raftLogger) Errorf(format string, v ...any) { l.log.Warn("raft: " + fmt.Sprintf(format, v...)) }
func (l raftLogger) Fatal(v ...any)                 { panic(fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
func (l raftLogger) Panic(v ...any)                 { panic(fmt.Sprint(v...)) }
func (l raftLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
