package link

import (
	"time"

	"petal/placement"
)

// joining is the head's side of letting a member rejoin (R9), one member at a time:
//
//	member -> head    Rejoin: the last record it has, bucket by bucket
//	head              bucket by bucket, some at a time: hold its writes until
//	                  what is in flight is committed; then
//	head   -> member  SyncPoint: which records are common, and the marks; from here
//	                  on the head waits for the member's acknowledgements
//	member            commits what is common, discards the rest of its tail,
//	                  stores the marks as missing blocks
//	member -> head    Ack: that is durable; the bucket's records go to it too
//	head   -> member  Opened: every bucket without a sync point is empty
//	head              propose Rejoined
//	all in sync       under a ver with the member in sync: drop its marks, then open
//
// With three copies another member may be out of sync at the same time. Then the head
// sends what it knows of that one along with each sync point: its marks, and the
// bucket's history, which tells how much of its tail was committed. The joiner dropped
// its own knowledge when it fell out of sync. It stores what the head sent before it
// acknowledges, so it can let the other member rejoin if it becomes head next. A block
// that the joiner misses itself and that is marked stays missing on the other member
// too, until a member comes back that has it.
//
// Until it has proposed, the head may abort the join when the member goes away: it
// first marks the records in flight that do not name the member. After the proposal it
// may not abort: the proposal may be agreed to at any time, and a record acknowledged
// without the member would be lost with the head. It waits for the member, and repeats
// the proposal, until the configuration changes.
type joining struct {
	active   bool
	proposed bool
	complete bool // all parts of the Rejoin have come
	member   placement.Member
	session  uint64
	next     int           // first bucket that startSyncPoints has not looked at yet
	pipeline int           // buckets that are held or whose sync point is not acknowledged
	since    time.Duration // the last sign of progress
}

// joinWindow is how many buckets may wait for their sync point at a time.
const joinWindow = 8

// followers are the members out of sync that get the bucket's records: those that have
// their sync point and, once Rejoined is proposed, the joiner for every bucket that was
// never written to.
func (m *Machine) followers(b *bucket) placement.Members {
	if m.join.proposed && !b.everWritten() {
		return b.following.With(m.join.member)
	}
	return b.following
}

// revisit makes startSyncPoints return to a bucket that was empty when it passed.
func (m *Machine) revisit(n placement.Bucket, b *bucket) {
	j := &m.join
	if j.active && !j.proposed && int(n) < j.next && !b.held && b.following == 0 {
		j.next = int(n)
	}
}

// receiveRejoin takes one part of a member's request to rejoin.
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

// startSyncPoints holds further buckets for their sync point, and proposes Rejoined
// when all buckets have one.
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

// sendSyncPoint has the shell send the sync point of a held bucket, once none of its
// records is in flight: then the marks in the brick are complete.
func (m *Machine) sendSyncPoint(n placement.Bucket, b *bucket) {
	if !b.held || b.sending || b.first != 0 {
		return
	}
	j := &m.join
	b.sending = true
	sp := Effect{Kind: EffectSendSyncPoint, Member: j.member, Bucket: n, Ver: m.cfg.Ver, Session: j.session, Stamp: b.committed}
	if m.cfg.Blank.Has(j.member) && !m.broken(FaultTrustBlank) {
		sp.Blank = true
	} else {
		common, has, known := m.common(b)
		sp.Prev, sp.Common, sp.Till, sp.All = b.joinStamp, common, has, !known
	}
	m.emit(sp)
}

// common finds the last record that the joiner and this head have in common of a
// bucket. The joiner says how far its records go. The head knows up to where its own
// records were durable at the joiner: those do not name it as excluded. Both have the
// same records up to the lesser of the two stamps. If the joiner's records end earlier
// than they did, its drive has lost the end of its journal, and it must get the records
// up to has again. After a restart the head knows this only of buckets that it has not
// written to since.
func (m *Machine) common(b *bucket) (common, has placement.Stamp, known bool) {
	x := m.join.member
	switch {
	case m.knownAbsent.Has(x) && !b.unmarked.Has(x):
		has = b.have[x]
	case !b.joinStamp.Before(b.committed):
		has = b.committed
	default:
		return placement.Stamp{}, placement.Stamp{}, false
	}
	if b.joinStamp.Before(has) {
		return b.joinStamp, has, true
	}
	return has, has, true
}

// syncPointSent lets the bucket admit writes again, which go to the joining member too.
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

// syncPointAcked handles the first acknowledgement after the sync point: the member has
// stored the bucket's marks durably.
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

// abortJoin ends a join that is not proposed yet. Records in flight that do not name
// the member are marked before they are committed without it (R8).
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

// Joining reports whether this head is letting a member rejoin.
func (m *Machine) Joining() bool { return m.join.active }
