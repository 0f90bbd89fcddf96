package link

import (
	"time"

	"petal/placement"
)

// The methods in this file do not modify the Machine. If one returns Take, the shell must append the record
// to the brick and pass EventAppended to Step before it releases the link's mutex.

// Admit reports whether this member may admit a write to b as the head. It also returns the write's stamp and
// the members that will lack the write (R8).
//
//	Take       append the write with this stamp
//	GoToHead   this member is in sync but is not the head
//	OutOfDate  this member is out of sync; ask the head
//	NotOpen    this member is opening the link, or is Closed until the next version
//	NoLease    less than Options.Admission remains of the lease (R5)
//	Held       the bucket waits for a sync point, or the window is full; retry shortly
func (m *Machine) Admit(b placement.Bucket, now time.Duration) (placement.Stamp, placement.Members, Verdict) {
	switch v := m.serves(now + m.o.Admission); {
	case v != Serve:
		return placement.Stamp{}, 0, v
	case m.cfg.Head != m.o.Self:
		return placement.Stamp{}, 0, GoToHead
	case m.used >= m.o.Window || int(b) >= placement.Buckets:
		return placement.Stamp{}, 0, Held
	}
	bk := m.look(b)
	if bk == nil {
		bk = &bucket{}
	}
	if bk.held && !m.broken(FaultNoHold) {
		return placement.Stamp{}, 0, Held
	}
	return m.nextStamp(bk), m.lacking(bk), Take
}

// nextStamp returns the stamp of the bucket's next record (R3).
func (m *Machine) nextStamp(b *bucket) placement.Stamp {
	if b.last.Ver == m.cfg.Ver {
		return placement.Stamp{Ver: m.cfg.Ver, Seq: b.last.Seq + 1}
	}
	return placement.Stamp{Ver: m.cfg.Ver, Seq: 1}
}

// lacking returns the members that will not receive the bucket's next record (R8).
func (m *Machine) lacking(b *bucket) placement.Members {
	return m.absent() &^ m.followers(b)
}

// ackSet returns the members on which a record of the bucket must be durable before it is committed (R2).
func (m *Machine) ackSet(bk *bucket) placement.Members { return m.cfg.InSync | bk.following }

// mayCommit reports whether the bucket's first record in doubt may be committed (R2). The record must be
// durable on every member of the ackSet, and its marks must be durable (R8). A member alone in sync also
// needs a lease at this moment (R5). With a second member in sync, no lease is needed: if this head had been
// replaced, the second member would have rejected the record for its old link version.
func (m *Machine) mayCommit(b *bucket, now time.Duration) bool {
	if b.first == 0 {
		return false
	}
	s := &m.pending[b.first-1]
	if !s.durable || s.marking {
		return false
	}
	for k := m.ackSet(b).Without(m.o.Self); k != 0; k = k.Without(k.First()) {
		if b.have[k.First()].Before(s.rec.Stamp) {
			return false
		}
	}
	return !m.alone() || m.leased(now)
}

// Accept reports whether this member may append the record of a Replicate or Recover message.
//
//	Take       append the record with the message's stamp
//	Duplicate  the record is already here; pass the message to Step, which acknowledges it again
//
// For OldVer, NewerVer, NotOpen, OutOfDate and Gap, drop the message. The sender resends the record later if
// it is still needed.
func (m *Machine) Accept(from placement.Member, msg *Msg) Verdict {
	switch {
	case m.broken(FaultAnyVer) && msg.Kind == MsgReplicate:
	case msg.Ver < m.cfg.Ver:
		return OldVer
	case msg.Ver > m.cfg.Ver:
		return NewerVer
	}
	if int(msg.Bucket) >= placement.Buckets || msg.Stamp.Seq == 0 || msg.Stamp.Ver == 0 || from == m.o.Self {
		return Gap
	}
	bk := m.look(msg.Bucket)
	if bk == nil {
		bk = &bucket{}
	}
	switch msg.Kind {
	case MsgReplicate:
		return m.acceptReplicate(from, msg, bk)
	case MsgRecover:
		return m.acceptRecover(from, msg, bk)
	}
	return Gap
}

func (m *Machine) acceptReplicate(from placement.Member, msg *Msg, bk *bucket) Verdict {
	switch m.state {
	case Open:
	case Out:
		// A rejoining member accepts records only for buckets that have a sync point (R9). A bucket that was
		// never written gets no sync point, so its records are accepted once the head has reported that all
		// sync points are done.
		if !bk.following.Has(m.o.Self) && !(m.syncPointsDone && bk.last == placement.Stamp{}) {
			return OutOfDate
		}
	case Leaving:
		return OutOfDate
	default:
		if !m.broken(FaultAnyVer) {
			return NotOpen
		}
	}
	switch {
	case from != m.cfg.Head || m.Head() || msg.Stamp.Ver != m.cfg.Ver && !m.broken(FaultAnyVer):
		return Gap
	case !bk.last.Before(msg.Stamp) && !m.broken(FaultNoOrder):
		return Duplicate
	case m.broken(FaultNoOrder):
		return m.acceptUnordered(bk, msg.Stamp)
	case msg.Stamp != m.nextStamp(bk) && !m.broken(FaultAnyVer):
		return Gap
	case m.used >= 2*m.o.Window:
		return Gap
	}
	return Take
}

func (m *Machine) acceptRecover(from placement.Member, msg *Msg, bk *bucket) Verdict {
	switch {
	case m.state != Opening:
		return NotOpen
	case !m.cfg.InSync.Has(from) || !m.Head() && from != m.cfg.Head || msg.Stamp.Ver >= m.cfg.Ver:
		return Gap
	case !bk.last.Before(msg.Stamp):
		return Duplicate
	case msg.Prev != bk.last || m.used >= 2*m.o.Window:
		return Gap
	}
	return Take
}

// MayRead reports whether this member may serve a read of b. The caller sets conflict if the brick has a
// prepared record for one of the blocks; only the head knows whether such a record is committed (R4). MayRead
// does not check for missing blocks (R9); the shell redirects a read if the brick reports one.
//
//	Serve      read, then call StillMayRead before using the data
//	GoToHead   a record for these blocks is in doubt here
//	OutOfDate, NotOpen, NoLease: see Admit
func (m *Machine) MayRead(b placement.Bucket, conflict bool, now time.Duration) Verdict {
	switch v := m.serves(now); {
	case v != Serve:
		return v
	case conflict && m.cfg.Head != m.o.Self && !m.broken(FaultReadInDoubt):
		return GoToHead
	}
	return Serve
}

// StillMayRead reports whether the result of a read may be used, given that MayRead returned Serve for the
// read under link version ver (R5).
func (m *Machine) StillMayRead(ver uint64, now time.Duration) bool {
	return ver == m.cfg.Ver && m.serves(now) == Serve
}

// serves returns Serve if this member is Open and its lease lasts beyond now. Otherwise it returns the reason
// for refusing.
func (m *Machine) serves(now time.Duration) Verdict {
	switch {
	case m.state == Leaving || m.state == Out:
		return OutOfDate
	case m.state != Open:
		return NotOpen
	case !m.leased(now):
		return NoLease
	}
	return Serve
}
