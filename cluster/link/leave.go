package link

import "petal/placement"

// This file implements R9 for the member that is out of sync. Its records in doubt are called its tail; the
// other members may or may not have committed them. The member keeps the tail until the head reports, bucket
// by bucket, which records the two have in common. The member commits the common records and discards the
// rest. Its older data is correct, except for the blocks that were written during its absence. The head's
// marks list those blocks.

// leave enters the state Out and asks to rejoin. The brick must have no outstanding work for this link.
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

// restartRejoin repeats the request to rejoin after the head or the connection to it has changed.
func (m *Machine) restartRejoin() {
	m.clearFollowing()
	m.become(Leaving)
	m.settle(0)
}

func (m *Machine) clearFollowing() { m.each(func(_ placement.Bucket, b *bucket) { b.following = 0 }) }

// rejoin sends the head a request to rejoin, with this member's last durable record of each bucket. A member without a
// lease would be excluded again immediately, so it postpones the request until it has a lease (R5). A member whose
// brick has failed postpones the request until the brick is repaired.
func (m *Machine) rejoin() {
	m.session++
	m.syncPointsDone = false
	if m.failed || !m.grant.live && !m.broken(FaultNoLease) {
		return
	}
	m.sendList(m.cfg.Head, Msg{Kind: MsgRejoin, Session: m.session}, m.durableStamps())
}

// repaired handles the recovery of a failed brick. A member out of sync asks to rejoin, possibly for the
// second time; the sync points will list the blocks that it missed. A member that has not been excluded yet
// reopens the link under a new version, as it does after its lease has expired.
func (m *Machine) repaired() {
	switch {
	case m.state == Out:
		m.failed = false
		m.rejoin()
	case m.state == Closed && m.cause == CauseFailed:
		m.failed, m.cause = false, CauseLapsed
		m.reopen()
	case m.state == Closed || m.alone(): // the failure has not been reported under this version
		m.failed = false
	}
}

// receiveSyncPoint handles one part of a SyncPoint message, which lists the blocks of a bucket that this
// member lacks. Such messages normally arrive during a rejoin (R9). They also arrive during opening (R10), in
// place of records that the sender no longer remembers (R11).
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
	// Commit the common records before the blocks are stored as missing.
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

// discard starts discarding the bucket's records in doubt.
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

// finishSyncPoint asks the shell to store the sync point's stamp as the last committed stamp. It does nothing
// until the tail is discarded. Otherwise the records of the tail that precede this stamp would appear to be
// committed.
func (m *Machine) finishSyncPoint(n placement.Bucket, b *bucket) {
	if b.storing && (b.first == 0 || m.broken(FaultFinishEarly)) {
		m.emit(Effect{Kind: EffectFinishSyncPoint, Bucket: n, Stamp: b.joinStamp})
	}
}

// discarded handles EventDiscarded. These events may arrive in any order, so the bucket's list is dropped
// only when all its records have been discarded.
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

// syncPointStored handles EventSyncPointStored. From here on this member accepts all records of the bucket.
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
