package link

import (
	"time"

	"petal/placement"
)

// opening is the state of the exchange that opens a configuration (R10):
//
//	all    -> head    Summary: the last durable stamp of each bucket
//	head   -> member  Want: the records that the head lacks
//	member -> head    Recover: those records, with their original stamps
//	head   -> all     Recover: the records that each member lacks
//	all    -> head    Ack
//	head   -> all     Opened, once behind is 0; all members commit everything and serve
//
// Each link version has one head, which never reuses a sequence number, so records with equal stamps are
// identical. Each member has a prefix of a bucket's records (R3). The member with the highest last stamp
// therefore has the union, which is every record of the bucket that is durable on any member. A member alone
// in sync follows the same steps without sending messages.
type opening struct {
	summaries placement.Members // head: members whose Summary is complete
	planned   bool              // head: behind is valid
	behind    int               // head: number of (bucket, member) pairs in which the member lacks records
	opened    bool              // not head: the head has sent Opened
}

// beginOpening starts the exchange. All records of this member must be durable.
//
// A member that is out of sync may lack a record in doubt, even if the record does not list that member as
// excluded. The records in doubt are therefore marked for such members before they are committed (R7, R8).
func (m *Machine) beginOpening(now time.Duration) {
	m.open = opening{}
	m.each(func(_ placement.Bucket, b *bucket) {
		m.eachPending(b, func(s *pendingRecord) { m.mark(s) })
	})
	if !m.Head() {
		m.exchange(now)
		return
	}
	if m.broken(FaultHeadWins) || m.broken(FaultNoExchange) {
		m.open.summaries = m.others()
	}
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		m.send(k.First(), Msg{Kind: MsgAsk})
	}
	m.exchange(now)
}

// exchange performs this member's next step of the exchange. It does nothing until this member's marks are durable,
// because a record cannot be committed while it is being marked. If the exchange went ahead, a sync point could arrive
// during the marking. This member would then be unable to commit the records that it has in common with the sender, and
// would discard them.
func (m *Machine) exchange(now time.Duration) {
	switch {
	case m.state != Opening || m.marking != 0:
	case m.Head():
		m.plan(now)
	default:
		m.summarize()
	}
}

// mark ensures that a record is marked for every member that may lack it.
func (m *Machine) mark(s *pendingRecord) {
	lack := m.absent() &^ s.rec.Excluded
	if lack == 0 || m.broken(FaultNoTakeoverMarks) {
		return
	}
	s.rec.Excluded |= lack
	if !s.marking {
		s.marking = true
		m.marking++
	}
	m.emit(Effect{Kind: EffectMark, Members: lack, Rec: s.rec})
}

func (m *Machine) marked(r Record, now time.Duration) {
	b := m.look(r.Bucket)
	if b == nil {
		return
	}
	if s := m.find(b.first, r.Stamp); s != nil && s.marking && s.rec.Excluded == r.Excluded {
		s.marking = false
		if m.marking--; m.marking == 0 {
			m.exchange(now)
		}
	}
	m.tryOpen(now)
	m.settle(now)
	if m.state == Open && m.Head() {
		m.tryCommit(r.Bucket, b, now)
	}
}

// summarize sends the head the last durable stamp of each bucket.
func (m *Machine) summarize() { m.sendList(m.cfg.Head, Msg{Kind: MsgSummary}, m.durableStamps()) }

func (m *Machine) durableStamps() []Entry {
	at := len(m.entries)
	m.each(func(n placement.Bucket, b *bucket) {
		if h := b.have[m.o.Self]; h != (placement.Stamp{}) && (b.first != 0 || !m.broken(FaultNoIndex)) {
			m.entries = append(m.entries, Entry{n, h})
		}
	})
	return m.entries[at:]
}

// receiveSummary handles one part of a member's Summary. A head that is already open resends Opened, because
// the member must have missed it.
func (m *Machine) receiveSummary(from placement.Member, msg *Msg, now time.Duration) {
	if !m.Head() || !m.cfg.InSync.Has(from) {
		return
	}
	switch m.state {
	case Open:
		if msg.Last {
			m.catchUp(from)
		}
		return
	case Opening:
	default:
		return
	}
	if msg.First {
		m.forgetHave(from)
		m.open.summaries, m.open.planned = m.open.summaries.Without(from), false
	}
	m.takeHave(from, msg.List)
	if msg.Last {
		m.wait[from].since = now
		m.open.summaries = m.open.summaries.With(from)
		m.exchange(now)
	}
}

func (m *Machine) forgetHave(of placement.Member) {
	m.each(func(_ placement.Bucket, b *bucket) { b.have[of] = placement.Stamp{} })
}

func (m *Machine) takeHave(of placement.Member, list []Entry) {
	for _, e := range list {
		if int(e.Bucket) < placement.Buckets && e.Stamp.Ver < m.cfg.Ver+1 {
			m.touch(e.Bucket).have[of] = e.Stamp
		}
	}
}

// plan requests the records that the head lacks and sends those that other members lack. It does nothing
// until all Summaries have arrived.
func (m *Machine) plan(now time.Duration) {
	if m.open.summaries&m.others() != m.others() {
		return
	}
	m.open.planned, m.open.behind = true, 0
	m.each(func(n placement.Bucket, b *bucket) {
		to := m.unionStamp(b)
		for k := m.cfg.InSync; k != 0; k = k.Without(k.First()) {
			if b.have[k.First()].Before(to) {
				m.open.behind++
			}
		}
		if b.have[m.o.Self].Before(to) {
			m.requestMissing(n, b, to)
		} else {
			m.sendMissing(n, b, to)
		}
	})
	m.tryOpen(now)
}

// unionStamp returns the highest stamp of a bucket that is durable on any member in sync.
func (m *Machine) unionStamp(b *bucket) placement.Stamp {
	to := b.have[m.o.Self]
	if m.broken(FaultHeadWins) || m.broken(FaultNoExchange) {
		return to
	}
	if m.broken(FaultNoIndex) && b.first == 0 {
		to = placement.Stamp{}
	}
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		if h := b.have[k.First()]; to.Before(h) {
			to = h
		}
	}
	return to
}

// requestMissing requests the records of bucket n that the head lacks. It asks a member whose last durable
// stamp equals "to".
func (m *Machine) requestMissing(n placement.Bucket, b *bucket, to placement.Stamp) {
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		if b.have[k.First()] == to {
			m.send(k.First(), Msg{Kind: MsgWant, Bucket: n, Prev: b.have[m.o.Self], Stamp: to})
			return
		}
	}
}

// receiveWant asks the shell to send the records that the head lacks.
func (m *Machine) receiveWant(from placement.Member, msg *Msg) {
	b := m.look(msg.Bucket)
	if b == nil || m.state != Opening || from != m.cfg.Head || msg.Stamp != b.have[m.o.Self] || !msg.Prev.Before(msg.Stamp) {
		return
	}
	m.sendRange(from, msg.Bucket, msg.Prev, msg.Stamp)
}

func (m *Machine) sendRange(to placement.Member, n placement.Bucket, prev, last placement.Stamp) {
	m.emit(Effect{Kind: EffectSendRange, Member: to, Bucket: n, Ver: m.cfg.Ver, Prev: prev, Stamp: last, Members: m.absent()})
}

// sendMissing sends each member the records of a bucket that it lacks. The head must have all of them.
func (m *Machine) sendMissing(n placement.Bucket, b *bucket, to placement.Stamp) {
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		if h := b.have[k.First()]; h.Before(to) {
			m.sendRange(k.First(), n, h, to)
		}
	}
}

// checkBehind decrements opening.behind if member "who" has received all records of the bucket. That member
// may be the head itself, which then passes the records on to the other members.
func (m *Machine) checkBehind(n placement.Bucket, b *bucket, who placement.Member, now time.Duration) {
	if !m.open.planned || b.have[who] != m.unionStamp(b) {
		return
	}
	m.open.behind--
	if who == m.o.Self {
		m.sendMissing(n, b, b.have[who])
	}
	m.tryOpen(now)
}

// receiveOpened handles MsgOpened. For a member in sync, the message means that every record is durable on
// every member in sync. For a rejoining member, it means that every bucket without a sync point is empty.
func (m *Machine) receiveOpened(from placement.Member, session uint64, now time.Duration) {
	if m.state == Out && from == m.cfg.Head && session == m.session {
		m.syncPointsDone = true
	}
	if session == 0 && m.state == Opening && from == m.cfg.Head && !m.Head() {
		m.open.opened = true
		m.tryOpen(now)
	}
}

// mayOpen reports whether this member may commit its records in doubt and start serving. The brick must have
// no outstanding writes for this link. The head also requires that no member lacks a record, and the other
// members require the head's Opened. A member alone in sync needs a lease (R7).
func (m *Machine) mayOpen(now time.Duration) bool {
	switch {
	case m.state != Opening || m.marking != 0 || m.undurable != 0 || m.storing != 0:
		return false
	case m.broken(FaultNoExchange):
		return true
	case !m.Head():
		return m.open.opened
	}
	return m.open.planned && m.open.behind == 0 && (!m.alone() || m.leased(now))
}

// tryOpen commits all records in doubt and opens, if mayOpen allows it.
func (m *Machine) tryOpen(now time.Duration) {
	if !m.mayOpen(now) {
		return
	}
	m.become(Open)
	m.each(func(_ placement.Bucket, b *bucket) {
		whole := b.committed
		for b.first != 0 {
			if m.alone() && m.broken(FaultDropInDoubt) {
				m.emit(Effect{Kind: EffectDiscard, Rec: m.shift(b)})
				b.last, b.have[m.o.Self] = b.committed, b.committed
				continue
			}
			m.commit(b)
		}
		m.resetHave(b, whole)
	})
	m.knownAbsent = (m.knownAbsent | m.lastInSync) & m.absent()
	m.lastInSync = m.cfg.InSync
	m.emit(Effect{Kind: EffectOpened, Ver: m.cfg.Ver})
	for i := range m.wait {
		m.wait[i] = waiting{since: now}
	}
	for k := m.others(); k != 0; k = k.Without(k.First()) {
		if m.Head() {
			m.send(k.First(), Msg{Kind: MsgOpened})
		}
	}
	if m.Head() {
		m.askAbsent()
	}
}

// resetHave sets bucket.have when the link opens. Members in sync have every record. A member that has just
// fallen out of sync is known to have the records up to "whole", the last stamp that was committed before
// this opening. All later records list that member as excluded.
func (m *Machine) resetHave(b *bucket, whole placement.Stamp) {
	for i := range placement.MaxSlots {
		switch who := placement.Member(i); {
		case m.cfg.InSync.Has(who):
			b.have[i] = b.last
			b.unmarked = b.unmarked.Without(who)
		case m.lastInSync.Has(who):
			b.have[i] = whole
		}
	}
}

// askAbsent asks the members out of sync whether they want to rejoin.
func (m *Machine) askAbsent() {
	for k := m.absent(); k != 0; k = k.Without(k.First()) {
		m.send(k.First(), Msg{Kind: MsgAsk})
	}
}
