package link

import "petal/placement"

// This file is the side of R9 that is out of sync. The others may or may not have
// committed the records that the member has in doubt, its tail. It keeps the tail until
// the head says, bucket by bucket, which records both have in common: those are
// committed, and the others discarded. The data beneath the tail is right except for
// what the head wrote since, which the head's marks name.

// leave requests to rejoin. It is called when the brick has no work of this link left.
func (m *Machine) leave() {
	m.each(func(_ placement.Bucket, b *bucket) {
		m.eachPending(b, func(s *pendingRecord) { s.marking = false })
		for m.broken(FaultKeepTail) && b.first != 0 {
			m.commit(b)
		}
	})
	m.marking = 0
	m.become(Out)
	m.rejoin()
}

// restartRejoin repeats the request to rejoin, because the head or the connection to it is
// new.
func (m *Machine) restartRejoin() {
	m.clearFollowing()
	m.become(Leaving)
	m.settle(0)
}

// clearFollowing forgets all sync points.
func (m *Machine) clearFollowing() { m.each(func(_ placement.Bucket, b *bucket) { b.following = 0 }) }

// rejoin requests the head to let this member back in, and tells it how far its records
// go. Without a lease it sends no request: it would be excluded again at once, and what
// it needs to get a lease (R5) comes after that. It sends the request when it has the
// lease. A member whose brick has failed sends no request until the brick is repaired.
func (m *Machine) rejoin() {
	m.session++
	m.syncPointsDone = false
	if m.failed || !m.grant.live && !m.broken(FaultNoLease) {
		return
	}
	m.sendList(m.cfg.Head, Msg{Kind: MsgRejoin, Session: m.session}, m.durableStamps())
}

// repaired handles a brick that works again. A member out of sync requests to rejoin, perhaps again; the sync
// point will list what it missed. If the member has not been excluded yet, it reopens under a new ver, as
// after a lapsed lease.
func (m *Machine) repaired() {
	switch {
	case m.state == Out:
		m.failed = false
		m.rejoin()
	case m.state == Closed && m.cause == CauseFailed:
		m.failed, m.cause = false, CauseLapsed
		m.reopen()
	}
}

// receiveSyncPoint takes one part of what this member lacks of a bucket: while it
// rejoins (R9), or in R10 from a member whose index no longer has the records (R11).
func (m *Machine) receiveSyncPoint(from placement.Member, msg *Msg) {
	b := m.touch(msg.Bucket)
	switch {
	case b.storing || m.state == Opening && m.marking != 0:
		return
	case m.state == Out && from == m.cfg.Head && msg.Session == m.session:
	case m.state == Opening && m.cfg.InSync.Has(from) && (m.Head() || from == m.cfg.Head) && msg.Session == 0 && b.last.Before(msg.Stamp):
	default:
		return
	}
	// What both have in common is committed before the blocks go missing.
	if msg.First {
		m.commitUpTo(b, msg.Prev)
		m.discard(b)
	}
	m.emit(Effect{Kind: EffectStoreSyncPoint, Bucket: msg.Bucket})
	if !msg.Last {
		return
	}
	b.joinStamp = msg.Stamp
	b.storing = true
	m.storing++
	m.finishSyncPoint(msg.Bucket, b)
	if m.broken(FaultAckSyncPointEarly) {
		m.send(from, Msg{Kind: MsgAck, Bucket: msg.Bucket, Stamp: msg.Stamp})
		b.following, b.last = b.following.With(m.o.Self), msg.Stamp
	}
}

// discard voids the bucket's records in doubt.
func (m *Machine) discard(b *bucket) {
	m.eachPending(b, func(s *pendingRecord) {
		if !s.discarding {
			s.discarding = true
			m.discarding++
			m.emit(Effect{Kind: EffectDiscard, Rec: s.rec})
		}
	})
	b.last, b.have[m.o.Self] = b.committed, b.committed
}

// finishSyncPoint makes the sync point's stamp durable as the last committed stamp. It waits until the tail is
// discarded, because that stamp would make the tail appear committed.
func (m *Machine) finishSyncPoint(n placement.Bucket, b *bucket) {
	if b.storing && (b.first == 0 || m.broken(FaultFinishEarly)) {
		m.emit(Effect{Kind: EffectFinishSyncPoint, Bucket: n, Stamp: b.joinStamp})
	}
}

// discarded handles that the brick has durably voided a record. These events may come
// in any order; the list is dropped when all of its records are void.
func (m *Machine) discarded(r Record) {
	b := m.look(r.Bucket)
	if b == nil {
		return
	}
	s := m.find(b.first, r.Stamp)
	if s == nil || !s.discarding {
		return
	}
	s.discarding, s.discarded = false, true
	m.discarding--
	all := true
	m.eachPending(b, func(s *pendingRecord) { all = all && s.discarded })
	if !all {
		return
	}
	for b.first != 0 {
		m.shift(b)
	}
	m.finishSyncPoint(r.Bucket, b)
	m.settle(0)
}

// syncPointStored handles that a sync point is durable: from here on this member takes
// all records of the bucket.
func (m *Machine) syncPointStored(n placement.Bucket) {
	b := m.look(n)
	if b == nil || !b.storing {
		return
	}
	b.storing = false
	m.storing--
	b.last, b.committed, b.have[m.o.Self] = b.joinStamp, b.joinStamp, b.joinStamp
	b.joinStamp = placement.Stamp{}
	if m.state == Out {
		b.following = b.following.With(m.o.Self)
	}
	m.durableGrew(n, b, 0)
	m.settle(0)
}
