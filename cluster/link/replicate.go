package link

import (
	"time"

	"petal/placement"
)

func (m *Machine) appended(r Record, committed placement.Stamp, now time.Duration) {
	b := m.touch(r.Bucket)
	if m.o.Fault != 0 && !b.last.Before(r.Stamp) {
		m.insertAt(b, r) // FaultNoOrder only
		return
	}
	b.following = m.followers(b)
	m.revisit(r.Bucket, b)
	if m.state == Out {
		b.following = b.following.With(m.o.Self)
	}
	m.push(b, r)
	switch {
	case m.Head() && m.state == Open:
		m.replicate(r, b, now)
	case m.state == Open || m.state == Out:
		m.addUnmarked(r, b)
		m.commitUpTo(b, committed)
	}
}

// replicate sends one of the head's records to all members of the ackSet.
func (m *Machine) replicate(r Record, b *bucket, now time.Duration) {
	for k := m.ackSet(b).Without(m.o.Self); k != 0; k = k.Without(k.First()) {
		w := &m.wait[k.First()]
		if w.records == 0 {
			w.since = now
		}
		w.records++
		// A rejoining member accepts no records before it has stored the sync point.
		if !b.unacked || m.cfg.InSync.Has(k.First()) {
			m.sendRecord(k.First(), r, b)
		}
	}
}

// addUnmarked adds to bucket.unmarked the members out of sync that r does not list as excluded. The head
// omits a member from that list while the member is rejoining. If the join is then aborted, that member may
// lack the write, and the records stored here do not show it.
func (m *Machine) addUnmarked(r Record, b *bucket) {
	b.unmarked |= m.absent().Without(m.o.Self) &^ r.Excluded
}

func (m *Machine) sendRecord(to placement.Member, r Record, b *bucket) {
	if !m.up.Has(to) {
		return
	}
	m.emit(Effect{Kind: EffectSend, Member: to, Rec: r, Msg: Msg{
		Kind: MsgReplicate, Ver: m.cfg.Ver, Bucket: r.Bucket, Stamp: r.Stamp, Committed: b.committed, Excluded: r.Excluded,
	}})
}

// resend sends a member the records that it has not acknowledged (R3), and the last commit of each bucket
// written under this link version.
func (m *Machine) resend(to placement.Member) {
	at := len(m.entries)
	m.each(func(n placement.Bucket, b *bucket) {
		if !m.ackSet(b).Has(to) {
			return
		}
		m.eachPending(b, func(s *pendingRecord) {
			if b.have[to].Before(s.rec.Stamp) {
				m.sendRecord(to, s.rec, b)
			}
		})
		if b.committed.Ver == m.cfg.Ver {
			m.entries = append(m.entries, Entry{n, b.committed})
		}
	})
	m.sendList(to, Msg{Kind: MsgCommitted}, m.entries[at:])
}

// sendList sends a message in as many parts as its list needs. Every kind except MsgCommitted has a first and
// a last part, and is sent even if the list is empty.
func (m *Machine) sendList(to placement.Member, msg Msg, list []Entry) {
	whole := msg.Kind != MsgCommitted
	for first := true; len(list) > 0 || first && whole; first = false {
		n := min(len(list), ListMax)
		msg.List = list[:n:n]
		list = list[n:]
		msg.First, msg.Last = whole && first, whole && len(list) == 0
		m.send(to, msg)
	}
}

func (m *Machine) durable(r Record, failed bool, now time.Duration) {
	if failed {
		m.failed = true
		m.closeFor(CauseFailed)
		m.propose(ProposeComplain, m.o.Self)
		return
	}
	b := m.look(r.Bucket)
	if b == nil {
		return
	}
	if m.markDurable(b, r.Stamp) {
		m.durableGrew(r.Bucket, b, now)
	}
	m.settle(now)
}

// durableGrew is called when have[self] of a bucket has advanced, that is, when more of its records are
// durable on this member.
func (m *Machine) durableGrew(n placement.Bucket, b *bucket, now time.Duration) {
	switch {
	case m.state == Opening && m.Head():
		m.checkBehind(n, b, m.o.Self, now)
	case m.state == Open && m.Head():
		m.tryCommit(n, b, now)
	case m.state == Opening || m.state == Open || m.state == Out && b.following.Has(m.o.Self):
		m.send(m.cfg.Head, Msg{Kind: MsgAck, Bucket: n, Stamp: b.have[m.o.Self]})
	}
}

// receiveAck handles a member's report that the bucket is durable there up to s.
func (m *Machine) receiveAck(from placement.Member, n placement.Bucket, s placement.Stamp, now time.Duration) {
	b := m.look(n)
	if b == nil || !m.Head() || b.last.Before(s) && m.state == Open {
		return
	}
	switch {
	case m.state == Opening && m.cfg.InSync.Has(from):
		if b.have[from].Before(s) {
			b.have[from] = s
			m.wait[from].since = now
			m.checkBehind(n, b, from, now)
		}
	case m.state == Open && m.ackSet(b).Has(from):
		m.syncPointAcked(from, n, b, s, now)
		if !b.have[from].Before(s) {
			return
		}
		m.eachPending(b, func(sl *pendingRecord) {
			if b.have[from].Before(sl.rec.Stamp) && !s.Before(sl.rec.Stamp) {
				m.wait[from].records--
			}
		})
		b.have[from] = s
		m.wait[from].since = now
		m.tryCommit(n, b, now)
	}
}

// tryCommit commits records in order (R3) as long as mayCommit allows.
func (m *Machine) tryCommit(n placement.Bucket, b *bucket, now time.Duration) {
	for m.mayCommit(b, now) {
		m.commit(b)
		m.queueCommitted(n, b)
	}
	m.sendSyncPoint(n, b)
}

func (m *Machine) commit(b *bucket) {
	r := m.shift(b)
	b.committed = r.Stamp
	m.emit(Effect{Kind: EffectCommit, Rec: r})
}

// queueCommitted queues a bucket whose commits must be announced to the other members with the next
// tick (R4).
func (m *Machine) queueCommitted(n placement.Bucket, b *bucket) {
	if !b.queued && m.ackSet(b).Without(m.o.Self) != 0 {
		b.queued = true
		m.committedQueue = append(m.committedQueue, n)
	}
}

// sendCommitted announces the commits that queueCommitted collected.
func (m *Machine) sendCommitted() {
	if len(m.committedQueue) == 0 {
		return
	}
	at := len(m.entries)
	var to placement.Members
	for _, n := range m.committedQueue {
		b := m.look(n)
		b.queued = false
		to |= m.ackSet(b)
		m.entries = append(m.entries, Entry{n, b.committed})
	}
	m.committedQueue = m.committedQueue[:0]
	if m.state != Open || !m.Head() {
		return
	}
	for to = to.Without(m.o.Self); to != 0; to = to.Without(to.First()) {
		m.sendList(to.First(), Msg{Kind: MsgCommitted}, m.entries[at:])
	}
}

// commitUpTo commits the records up to s, which the head has reported as committed.
func (m *Machine) commitUpTo(b *bucket, s placement.Stamp) {
	for b.first != 0 {
		sl := &m.pending[b.first-1]
		if !sl.durable || sl.marking || sl.discarding || sl.discarded || s.Before(sl.rec.Stamp) {
			return
		}
		m.commit(b)
	}
}
