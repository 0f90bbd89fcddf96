package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// proposals holds this node's unanswered proposals. Each is resent to the leader until it appears in the log.
// Its session and number make it take effect only once, however often it appears there.
type proposals struct {
	process uint64      // see metapb.Proposal
	next    uint64      // the last number that was assigned
	waiting []*proposal // ordered by number
}

type proposal struct {
	number   uint64
	cmd      *metapb.Command
	done     func(*meta.State, error)
	deadline time.Duration
	patience time.Duration    // the later deadline that applies while there is a leader; 0 for none
	resend   time.Duration    // when to resend it, unless the leader changes earlier
	leader   placement.NodeID // the leader that it was last sent to
	term     uint64
}

// Patience is how long a user's request waits for a cluster that has a leader but is slow, for example because its system drives
// stall. A node can repeat its own commands after a timeout, but a user would first have to find out whether the command took effect.
// It does not follow the time scale, because it must be shorter than the timeouts of the API's clients.
const Patience = 8 * time.Second

// ProposeAsync is like Propose, but passes the result to done, which runs once as a callback of the group.
func (g *Group) ProposeAsync(cmd *metapb.Command, done func(*meta.State, error)) {
	g.mu.Lock()
	defer g.runAndUnlock()
	g.propose(cmd, done)
}

func (g *Group) propose(cmd *metapb.Command, done func(*meta.State, error)) {
	var patience time.Duration
	if cmd.Caller != "" {
		patience = g.now() + Patience
		if !g.view.Supports(change.Callers) {
			cmd.Caller = ""
		}
	}
	g.view.AskToKeep(cmd)
	if err := g.proposable(cmd); err != nil {
		g.later(func() { done(nil, err) })
		return
	}
	if cmd.UnixMs == 0 {
		cmd.UnixMs = g.unixMs()
	}
	g.proposals.next++
	p := &proposal{number: g.proposals.next, cmd: cmd, done: done, deadline: g.now() + g.answerTimeout(), patience: patience}
	g.proposals.waiting = append(g.proposals.waiting, p)
	g.trySend(p)
}

// answerTimeout returns how long a caller waits for a majority. It is slightly shorter than Times.Lease, so
// that the caller has its answer within that time. If the cluster is leaderless, the wait is only half as long.
func (g *Group) answerTimeout() time.Duration {
	if g.leaderless() {
		return g.cfg.Times.Lease / 2
	}
	return g.cfg.Times.Lease - 2*g.cfg.Times.Tick
}

// leaderless reports whether this node has known no leader for longer than an election takes.
func (g *Group) leaderless() bool {
	return g.leaderID() == 0 && g.now()-g.election.led >= 2*g.cfg.Times.Election
}

// proposeEvent proposes an event. If the proposal fails, the event appears only in this node's log.
func (g *Group) proposeEvent(code change.EventCode, text string) {
	cmd := change.Note(code, change.AboutNode(g.cfg.Self), text)
	g.propose(cmd, func(_ *meta.State, err error) {
		if err != nil {
			g.cfg.Log.Info("cannot record an event", "event", text, "error", err)
		}
	})
}

func (g *Group) proposable(cmd *metapb.Command) error {
	switch {
	case g.failed != nil:
		return g.failed
	case g.view.ClusterID() == (meta.ID{}):
		return refuse(change.ErrNotYet, "", "this node has not received the cluster state yet",
			"check that a majority of the nodes are up and that this node can reach them (see its log), then try again")
	case len(g.proposals.waiting) >= meta.MaxProposals:
		return refuse(change.ErrInUse, "",
			fmt.Sprintf("the node is busy: %d other changes are waiting for the cluster to confirm them", len(g.proposals.waiting)), "try again")
	case proto.Size(cmd) > maxCommand:
		why := fmt.Sprintf("it is too large (%d bytes; the limit is %d)", proto.Size(cmd), maxCommand)
		return refuse(change.ErrInvalid, "command", why, "use shorter names or lists")
	}
	if _, err := proto.Marshal(cmd); err != nil {
		return refuse(change.ErrInvalid, "command", err.Error(), "use text in UTF-8")
	}
	return g.view.CheckRelease(cmd) // check here, because a leader of an older release would not notice the new fields
}

// maxCommand is the maximum size of a command in bytes. It must fit into a message and a log record.
const maxCommand = disks.MaxReservation + 64<<10

func (g *Group) marshal(p *proposal) []byte {
	b, err := proto.Marshal(&metapb.Proposal{Origin: uint32(g.cfg.Self), Session: g.wal.session, Process: g.proposals.process,
		Number: p.number, Floor: g.proposals.waiting[0].number, Command: p.cmd})
	if err != nil {
		panic("consensus: cannot marshal a command: " + err.Error()) // proposable has marshalled it before
	}
	return b
}

func (g *Group) trySend(p *proposal) {
	lead := g.leaderID()
	if lead == 0 {
		return
	}
	p.leader, p.term, p.resend = lead, g.rn.BasicStatus().HardState.GetTerm(), g.now()+g.cfg.Times.Election
	if lead != g.cfg.Self {
		g.send(lead, &metapb.Message{Kind: &metapb.Message_Propose{Propose: &metapb.Propose{Proposal: g.marshal(p)}}})
		return
	}
	if err := g.offer(g.marshal(p)); err != nil {
		g.answer(p.number, nil, err)
	}
}

// offer appends a proposal to the leader's log. An error is a final refusal. Even without an error, raft may
// drop the proposal, so the proposer may have to resend it.
func (g *Group) offer(data []byte) error {
	var m metapb.Proposal
	if err := proto.Unmarshal(data, &m); err != nil || m.Command == nil {
		return refuse(change.ErrInvalid, "proposal", "it is malformed", "")
	}
	changed, err := g.checkProposal(&m)
	if err != nil {
		return err
	}
	if changed {
		if data, err = proto.Marshal(&m); err != nil {
			return err
		}
	}
	g.raft(func() error {
		err := g.rn.Propose(data)
		if err != nil {
			g.unblock(&m)
		}
		return err
	})
	return nil
}

func (g *Group) receivePropose(from placement.NodeID, m *metapb.Propose) {
	var p metapb.Proposal
	if proto.Unmarshal(m.Proposal, &p) != nil || placement.NodeID(p.Origin) != from || !g.isLeader() || g.view.Node(from) == nil {
		return // among other cases, this drops the proposals of a node that has been removed
	}
	if e, ok := errors.AsType[*change.Error](g.offer(m.Proposal)); ok {
		g.send(from, &metapb.Message{Kind: &metapb.Message_Refused{Refused: &metapb.Refused{Session: p.Session, Number: p.Number,
			Kind: string(e.Kind), Thing: e.Thing, Why: e.Why, Advice: e.Advice}}})
	}
}

func (g *Group) receiveRefused(m *metapb.Refused) {
	if m.Session == g.wal.session {
		g.answer(m.Number, nil, &change.Error{Kind: change.Kind(m.Kind), Thing: m.Thing, Why: m.Why, Advice: m.Advice})
	}
}

func (g *Group) answer(number uint64, s *meta.State, err error) {
	i := slices.IndexFunc(g.proposals.waiting, func(p *proposal) bool { return p.number == number })
	if i < 0 {
		return
	}
	p := g.proposals.waiting[i]
	g.proposals.waiting = slices.Delete(g.proposals.waiting, i, i+1)
	switch {
	case errors.Is(err, meta.ErrDuplicate): // its number was used in entries that this node received only as a snapshot, or by a twin
		s, err = nil, refuse(change.ErrNoQuorum, "command", "this node lost contact with the cluster, and does not know whether the command took effect",
			"check whether the change has been made")
	case err != nil:
		s = nil
	}
	g.answers = append(g.answers, func() { p.done(s, err) })
}

// proposalsAfterState answers the waiting proposals that a snapshot from the leader already includes.
func (g *Group) proposalsAfterState() {
	seen := g.view.Session(g.cfg.Self)
	for _, p := range slices.Clone(g.proposals.waiting) {
		if seen.ID == g.wal.session && seen.Has(p.number) {
			g.answer(p.number, nil, meta.ErrDuplicate)
		}
	}
}

// tickProposals resends proposals that may have been lost, and fails those that have timed out.
func (g *Group) tickProposals() {
	now, lead, term := g.now(), g.leaderID(), g.rn.BasicStatus().HardState.GetTerm()
	for _, p := range slices.Clone(g.proposals.waiting) {
		switch {
		case now >= p.deadline && (now >= p.patience || g.leaderless()):
			g.answer(p.number, nil, g.noQuorum())
		case lead != 0 && (p.leader != lead || p.term != term || now >= p.resend):
			g.trySend(p)
		}
	}
}

func (g *Group) failProposals(err error) {
	for _, p := range g.proposals.waiting {
		g.answers = append(g.answers, func() { p.done(nil, err) })
	}
	for _, r := range g.reads.waiting {
		g.answers = append(g.answers, func() { r.done(nil, err) })
	}
	g.proposals.waiting, g.reads.waiting = nil, nil
}

// noQuorum returns an error that explains why nothing can be committed.
func (g *Group) noQuorum() error {
	if g.blocked() {
		return refuse(change.ErrSlow, "", fmt.Sprintf("node %s cannot save the cluster state: %v", g.view.NameOf(g.cfg.Self), g.unsaved()),
			"`petal status` on that node shows what to do; the command may still take effect")
	}
	if took := g.writeAge(); took > 0 && g.leaderID() == g.cfg.Self && len(g.view.Conf().Voters) == 1 {
		return refuse(change.ErrSlow, "node "+g.view.NameOf(g.cfg.Self),
			fmt.Sprintf("saving a change of the cluster state has already taken %v", took.Round(time.Millisecond)),
			"check the kernel log and the load on the drive that holds the node's directory; the command may still take effect")
	}
	why := "this node cannot find a leader of the cluster"
	if lead := g.leaderID(); lead != 0 {
		why = fmt.Sprintf("the leader, node %s, did not answer", g.view.NameOf(lead))
		if lead == g.cfg.Self {
			why = "this node leads the cluster, but the other voters do not answer"
		}
	}
	var names []string
	for _, id := range g.view.Conf().Voters {
		names = append(names, g.view.NameOf(id))
	}
	why = fmt.Sprintf("%s; a majority of the voters (%s) must be up and connected", why, strings.Join(names, ", "))
	return refuse(change.ErrNoQuorum, "node "+g.view.NameOf(g.cfg.Self), why,
		"run `petal status --cluster` on that node; the command may still take effect")
}

// reads holds the unanswered calls of ReadIndex.
type reads struct {
	next    uint64
	waiting []*read // ordered by number
}

type read struct {
	number   uint64
	done     func(*meta.State, error)
	deadline time.Duration
	again    time.Duration
	index    uint64 // 0 until raft has answered
}

// ReadIndexAsync is like ReadIndex, but passes the result to done, which runs once.
func (g *Group) ReadIndexAsync(done func(*meta.State, error)) {
	g.mu.Lock()
	defer g.runAndUnlock()
	if err := g.failed; err != nil {
		g.later(func() { done(nil, err) })
		return
	}
	g.reads.next++
	r := &read{number: g.reads.next, done: done, deadline: g.now() + g.answerTimeout()}
	g.reads.waiting = append(g.reads.waiting, r)
	g.askIndex(r)
}

// readContext returns an identifier for a ReadIndex request that is unique across nodes and restarts.
func (g *Group) readContext(kind byte, number uint64) []byte {
	b := []byte{kind}
	b = binary.LittleEndian.AppendUint32(b, uint32(g.cfg.Self))
	b = binary.LittleEndian.AppendUint64(b, g.wal.session)
	return binary.LittleEndian.AppendUint64(b, number)
}

const (
	readByCaller byte = 1 + iota
	readForLeases
)

func (g *Group) askIndex(r *read) {
	r.again = g.now() + g.cfg.Times.Election/2
	if g.leaderID() != 0 && !g.leaderBehind() {
		g.raft(func() error { g.rn.ReadIndex(g.readContext(readByCaller, r.number)); return nil })
	}
}

// leaderBehind reports whether this node is the leader but has not yet applied an entry of its own term.
// Until then, the leader might be unaware of some committed entries, and so must not answer reads. The raft library
// normally ensures that, but with a single voter it trusts the stored commit index, which may be too low.
func (g *Group) leaderBehind() bool {
	st := g.rn.BasicStatus()
	return st.RaftState == raft.StateLeader && g.view.Term() != st.HardState.GetTerm()
}

// retryPending resends all waiting requests when a leader has become known or has caught up.
func (g *Group) retryPending() {
	for _, p := range slices.Clone(g.proposals.waiting) {
		if lead := g.leaderID(); lead != 0 && p.leader != lead {
			g.trySend(p)
		}
	}
	for _, r := range g.reads.waiting {
		if r.index == 0 {
			g.askIndex(r)
		}
	}
	if lead := g.leaderID(); !g.lease.asked || lead != g.lease.lead { // a new leader counts a node as live only after a renewal
		g.lease.lead = lead
		g.renew()
	}
	if g.leads() {
		g.beginRound()
	}
}

// readState handles raft's answer to a ReadIndex request. The answer is the leader's commit index at the time
// when the request reached the leader. A quorum has since confirmed that the same node was still the leader.
func (g *Group) readState(rs raft.ReadState) {
	c := rs.RequestCtx
	if len(c) != 21 || binary.LittleEndian.Uint32(c[1:]) != uint32(g.cfg.Self) || binary.LittleEndian.Uint64(c[5:]) != g.wal.session {
		return
	}
	number := binary.LittleEndian.Uint64(c[13:])
	if c[0] == readForLeases {
		g.grant(number, rs.Index)
		return
	}
	for _, r := range g.reads.waiting {
		if r.number == number && r.index == 0 {
			r.index = max(rs.Index, 1)
		}
	}
	g.readsApplied()
}

func (g *Group) readsApplied() {
	s := g.view
	g.reads.waiting = slices.DeleteFunc(g.reads.waiting, func(r *read) bool {
		if r.index == 0 || r.index > s.Index() {
			return false
		}
		g.answers = append(g.answers, func() { r.done(s, nil) })
		return true
	})
}

func (g *Group) tickReads() {
	now := g.now()
	g.reads.waiting = slices.DeleteFunc(g.reads.waiting, func(r *read) bool {
		if now >= r.deadline {
			err := g.noQuorum()
			g.answers = append(g.answers, func() { r.done(nil, err) })
			return true
		}
		if r.index == 0 && now >= r.again {
			g.askIndex(r)
		}
		return false
	})
}
