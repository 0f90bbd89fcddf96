package link

import (
	"time"

	"petal/placement"
)

// joining is the head's state while a member rejoins (R9). Members rejoin one at a time:
//
//	member -> head    Rejoin: its last record of each bucket
//	head              for a few buckets at a time: blocks new writes until
//	                  the writes in flight are committed
//	head   -> member  SyncPoint: the last common record, and the marks; from here
//	                  on the head waits for the member's acknowledgements
//	member            commits the common records, discards the rest of its tail,
//	                  stores the marks as missing blocks
//	member -> head    Ack, once that is durable; it then receives the bucket's records
//	head   -> member  Opened: every bucket without a sync point is empty
//	head              proposes Rejoined
//	all in sync       apply the version that includes the member, drop the marks for it, and open
//
// With three copies, a second member may be out of sync at the same time. The joiner may become the next
// head, and must then be able to let the second member rejoin. For that it needs the marks for the second
// member, and the bucket's history, which shows how much of the second member's tail was committed. The
// joiner dropped both when it fell out of sync. Each sync point therefore carries the head's marks and
// history, and the joiner stores them before it acknowledges. If both members lack a block, the block stays
// missing on both until a member that has it returns.
//
// Before it proposes Rejoined, the head may abort the join if the member disconnects. It first marks the
// records in flight that do not list the member as excluded. After the proposal the head must not abort: raft
// may commit the proposal at any time, and a record acknowledged without the member would then be lost if the
// head failed. So the head waits for the member and repeats the proposal until the configuration changes.
type joining struct {
	active   bool
	proposed bool
	complete bool // all parts of the Rejoin message have arrived
	member   placement.Member
	session  uint64
	next     int           // first bucket that startSyncPoints has not examined
	pipeline int           // number of buckets that are held or have an unacknowledged sync point
	since    time.Duration // time of the last progress
}

// joinWindow is the maximum number of sync points in progress.
const joinWindow = 8

// followers returns the members out of sync that receive the bucket's records. These are the members that
// have a sync point for the bucket. A bucket that was never written gets no sync point; the joiner receives
// its records once the head has proposed Rejoined.
func (m *Machine) followers(b *bucket) placement.Members {
	if m.join.proposed && !b.everWritten() {
		return b.following.With(m.join.member)
	}
	return b.following
}

// revisit is called when bucket n gets a record. If startSyncPoints has skipped the bucket because it was
// empty, revisit makes startSyncPoints examine it again.
func (m *Machine) revisit(n placement.Bucket, b *bucket) {
	j := &m.join
	if j.active && !j.proposed && int(n) < j.next && !b.held && b.following == 0 {
		j.next = int(n)
	}
}

// receiveRejoin handles one part of a member's request to rejoin.
func (m *Machine) receiveRejoin(from placement.Member, msg *Msg, now time.Duration) {
	j := &m.join
	switch {
	case m.state != Open || !m.Head() || m.cfg.InSync.Has(from) || j.proposed && !m.broken(FaultForgetProposed):
		return
	case msg.First && (!j.active || j.member == from):
		m.abortJoin(now)
		m.join = joining{active: true, member: from, session: msg.Session}
		m.each(func(_ placement.Bucket, b *bucket) { b.joinStamp = placement.Stamp{} })
	case !j.active || j.member != from || j.session != msg.Session || j.complete:
		return
	}
	j.since = now
	for _, e := range msg.List {
		if int(e.Bucket) < placement.Buckets {
			m.touch(e.Bucket).joinStamp = e.Stamp
		}
	}
	if msg.Last {
		j.complete = true
		m.startSyncPoints(now)
	}
}

// startSyncPoints blocks the writes of the next few buckets and starts their sync points. It proposes
// Rejoined when every bucket that was ever written has a sync point.
func (m *Machine) startSyncPoints(now time.Duration) {
	j := &m.join
	if !j.active || !j.complete || j.proposed {
		return
	}
	for ; j.next < placement.Buckets && j.pipeline < joinWindow; j.next++ {
		n := placement.Bucket(j.next)
		b := m.look(n)
		if b == nil || !b.everWritten() || b.held || b.following != 0 {
			continue
		}
		j.pipeline++
		b.held = true
		m.sendSyncPoint(n, b)
	}
	if j.next == placement.Buckets && j.pipeline == 0 {
		j.proposed = true
		m.send(j.member, Msg{Kind: MsgOpened, Session: j.session})
		m.propose(ProposeRejoined, j.member)
	}
}

// sendSyncPoint asks the shell to send the sync point of a held bucket. It does nothing while the bucket has
// records in flight, because the marks in the brick are incomplete until then.
func (m *Machine) sendSyncPoint(n placement.Bucket, b *bucket) {
	if !b.held || b.sending || b.first != 0 {
		return
	}
	b.sending = true
	m.emit(m.syncPoint(m.join.member, m.join.session, Entry{Bucket: n, Stamp: b.joinStamp}, b))
}

// SyncPointsFor returns the effects of kind EffectSendSyncPoint that the parts of a member's Rejoin would cause if no further record
// were committed. It changes nothing.
func (m *Machine) SyncPointsFor(member placement.Member, rejoin []Msg) (points []Effect) {
	reported := map[placement.Bucket]placement.Stamp{}
	for _, part := range rejoin {
		for _, e := range part.List {
			reported[e.Bucket] = e.Stamp
		}
	}
	m.each(func(n placement.Bucket, b *bucket) {
		if b.everWritten() {
			points = append(points, m.syncPoint(member, rejoin[0].Session, Entry{Bucket: n, Stamp: reported[n]}, b))
		}
	})
	return points
}

// syncPoint returns the sync point of a bucket for a member that has reported its last record there.
func (m *Machine) syncPoint(member placement.Member, session uint64, reported Entry, b *bucket) Effect {
	sp := Effect{Kind: EffectSendSyncPoint, Member: member, Bucket: reported.Bucket, Ver: m.cfg.Ver, Session: session, Stamp: b.committed}
	if m.cfg.Blank.Has(member) && !m.broken(FaultTrustBlank) {
		sp.Blank = true
	} else {
		common, has, known := m.common(member, reported.Stamp, b)
		sp.Prev, sp.Common, sp.Till, sp.All = reported.Stamp, common, has, !known
	}
	return sp
}

// common returns the last record of a bucket that both the joiner and the head have. That is the lower of two
// stamps:
//   - The last record that the joiner reports.
//   - The stamp "has": the last of the head's records that is known to have been durable on the joiner. The
//     later records list the joiner as excluded.
//
// If the joiner reports a stamp below "has", its drive has lost the end of its journal, and it needs the
// records between the two stamps again.
//
// After a restart, the head can determine "has" only for buckets that it has not written since the joiner's
// last record. For the other buckets, the result "known" is false.
func (m *Machine) common(x placement.Member, reported placement.Stamp, b *bucket) (common, has placement.Stamp, known bool) {
	switch {
	case m.knownAbsent.Has(x) && !b.unmarked.Has(x):
		has = b.have[x]
	case !reported.Before(b.committed):
		has = b.committed
	default:
		return placement.Stamp{}, placement.Stamp{}, false
	}
	if reported.Before(has) {
		return reported, has, true
	}
	return has, has, true
}

// syncPointSent unblocks the bucket's writes, which from here on also go to the joiner.
func (m *Machine) syncPointSent(to placement.Member, n placement.Bucket, session uint64, now time.Duration) {
	j := &m.join
	b := m.look(n)
	if b == nil || !b.sending || !j.active || j.member != to || j.session != session {
		return
	}
	b.held, b.sending = false, false
	b.following = b.following.With(to)
	b.unacked = true
	j.since = now
	if m.broken(FaultDropMarksEarly) {
		m.dropMarks(to, m.cfg.Ver+1)
	}
}

// syncPointAcked handles the first acknowledgement after a sync point, which means that the joiner has stored
// the bucket's marks durably.
func (m *Machine) syncPointAcked(from placement.Member, n placement.Bucket, b *bucket, s placement.Stamp, now time.Duration) {
	j := &m.join
	if !b.unacked || !j.active || j.member != from {
		return
	}
	b.unacked = false
	b.have[from] = s
	m.eachPending(b, func(sl *pendingRecord) { m.sendRecord(from, sl.rec, b) })
	j.pipeline--
	j.since = now
	m.startSyncPoints(now)
}

// abortJoin cancels a join, unless the head has already proposed Rejoined. The records in flight are then
// committed without waiting for the joiner. If such a record does not list the joiner as excluded, its blocks
// are first marked for the joiner (R8).
func (m *Machine) abortJoin(now time.Duration) {
	j := m.join
	if !j.active || j.proposed && !m.broken(FaultForgetProposed) {
		return
	}
	m.forgetJoin()
	m.wait[j.member].records = 0
	m.each(func(n placement.Bucket, b *bucket) {
		m.eachPending(b, func(s *pendingRecord) { m.mark(s) })
		m.tryCommit(n, b, now)
	})
}

// forgetJoin clears the state of a join. It sends nothing.
func (m *Machine) forgetJoin() {
	if !m.join.active {
		return
	}
	m.join = joining{}
	m.each(func(_ placement.Bucket, b *bucket) {
		b.held, b.sending, b.unacked, b.following = false, false, false, 0
	})
}

// Joining reports whether this member is the head and another member is rejoining.
func (m *Machine) Joining() bool { return m.join.active }
