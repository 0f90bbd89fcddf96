package link

import (
	"time"

	"petal/placement"
)

// receive handles a message. It drops messages that do not apply to the current state, and messages of another link
// version (R1). A message of an older version is obsolete. Dropping a message of a newer version does no harm, because
// the sender repeats the message once this member reports that it has applied that version.
func (m *Machine) receive(from placement.Member, msg *Msg, now time.Duration) {
	if from == m.o.Self || from >= placement.MaxSlots || int(msg.Bucket) >= placement.Buckets {
		return
	}
	if msg.Ver != m.cfg.Ver && !m.broken(FaultAnyVer) {
		return
	}
	switch msg.Kind {
	case MsgReplicate, MsgRecover:
		m.acknowledgeAgain(from, msg)
	case MsgAck:
		m.receiveAck(from, msg.Bucket, msg.Stamp, now)
	case MsgCommitted:
		m.receiveCommitted(from, msg.List)
	case MsgAsk:
		m.receiveAsk(from)
	case MsgSummary:
		m.receiveSummary(from, msg, now)
	case MsgWant:
		m.receiveWant(from, msg)
	case MsgSyncPoint:
		m.receiveSyncPoint(from, msg)
	case MsgOpened:
		m.receiveOpened(from, msg.Session, now)
	case MsgRejoin:
		m.receiveRejoin(from, msg, now)
	}
}

// acknowledgeAgain handles a record that this member already has, by repeating the acknowledgement. If the
// record is not durable yet, it is acknowledged later, when it becomes durable.
func (m *Machine) acknowledgeAgain(from placement.Member, msg *Msg) {
	b := m.look(msg.Bucket)
	if b == nil || m.Accept(from, msg) != Duplicate {
		return
	}
	if msg.Kind == MsgRecover && m.Head() {
		return
	}
	m.send(from, Msg{Kind: MsgAck, Bucket: msg.Bucket, Stamp: b.have[m.o.Self]})
}

// receiveCommitted commits the records that the head reports as committed.
func (m *Machine) receiveCommitted(from placement.Member, list []Entry) {
	if from != m.cfg.Head || m.Head() || m.state != Open && m.state != Out && !m.broken(FaultAnyVer) {
		return
	}
	for _, e := range list {
		// A member out of sync skips the buckets that have no sync point yet. Such a bucket may still have a
		// tail that the head never saw, and that must not be committed.
		if b := m.look(e.Bucket); b != nil && (m.state != Out || b.following.Has(m.o.Self)) {
			m.commitUpTo(b, e.Stamp)
		}
	}
}

// receiveAsk reports this member's last durable records to the head.
func (m *Machine) receiveAsk(from placement.Member) {
	if from != m.cfg.Head {
		return
	}
	switch m.state {
	case Opening:
		m.exchange(0)
	case Out:
		m.restartRejoin()
	}
}

// peerUp handles a new connection, on which nothing has been sent yet. If p is the head, this member repeats
// its Summary or its request to rejoin. If this member is the head and is Open, it resends the messages that
// p may have missed.
func (m *Machine) peerUp(p placement.Member, now time.Duration) {
	if p >= placement.MaxSlots || p == m.o.Self {
		return
	}
	m.up = m.up.With(p)
	m.wait[p].since = now
	switch {
	case p == m.cfg.Head:
		m.receiveAsk(p)
	case m.Head() && m.state == Open && m.cfg.InSync.Has(p):
		m.catchUp(p)
	}
}

// catchUp notifies a member in sync that the link is open, and resends the records that the member has not
// acknowledged (R3).
func (m *Machine) catchUp(p placement.Member) {
	m.send(p, Msg{Kind: MsgOpened})
	if !m.broken(FaultNoOrder) {
		m.resend(p)
	}
}

// peerDown drops the state that depends on the connection.
func (m *Machine) peerDown(p placement.Member, now time.Duration) {
	if p >= placement.MaxSlots {
		return
	}
	m.up = m.up.Without(p)
	m.wait[p].since = now
	if m.join.active && m.join.member == p {
		m.abortJoin(now)
		if !m.join.active && m.state == Open { // another member may have asked to rejoin in the meantime
			m.askAbsent()
		}
	}
}

// TickIn returns how soon the Machine needs an EventTick. A millisecond means that there are commits to
// announce, which the caller may delay as far as R4 allows. Complaints and repeated proposals are less urgent.
func (m *Machine) TickIn() time.Duration {
	if len(m.committedQueue) > 0 || m.broken(FaultNoOrder) && m.used > 0 {
		return time.Millisecond
	}
	return m.o.Complain / 4
}

// tick announces commits, repeats proposals that may have been lost, and complains about members that do not
// answer.
func (m *Machine) tick(now time.Duration) {
	m.sendCommitted()
	switch {
	case m.failed && !m.alone(): // a member that reports its own failure must stop serving under this link version (R6)
		m.closeFor(CauseFailed)
		m.propose(ProposeComplain, m.o.Self)
	case m.state == Closed && m.cause == CauseFenced:
		m.propose(ProposeFenced, m.o.Self)
	case m.state == Closed:
		m.reopen()
	case m.Head() && (m.state == Opening || m.state == Open):
		m.tickHead(now)
	}
}

// waitsFor reports whether the head is waiting for a member to connect or answer.
func (m *Machine) waitsFor(who placement.Member) (waits bool) {
	switch {
	case !m.up.Has(who):
		return true
	case m.state == Open:
		return m.wait[who].records > 0
	case !m.open.summaries.Has(who):
		return true
	}
	m.each(func(_ placement.Bucket, b *bucket) { waits = waits || b.have[who].Before(m.unionStamp(b)) })
	return waits
}

// tickHead complains about members in sync that do not answer (docs/internals/protocol.md, Exclusion). It
// also repeats the proposal of a join, or aborts a stalled join.
func (m *Machine) tickHead(now time.Duration) {
	for k := m.others(); m.broken(FaultNoOrder) && k != 0; k = k.Without(k.First()) {
		m.resend(k.First())
	}
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		w := &m.wait[k.First()]
		if now-w.since >= m.o.Complain && m.waitsFor(k.First()) {
			m.propose(ProposeComplain, k.First())
			w.since = now
		}
	}
	switch {
	case m.join.proposed:
		m.propose(ProposeRejoined, m.join.member)
	case m.join.active && now-m.join.since >= m.o.Complain:
		m.abortJoin(now)
		m.askAbsent()
	}
}
