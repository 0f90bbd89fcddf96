package replica

import (
	"math"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// resyncBound lets a head that has restarted send a rejoining member only the blocks that it missed, instead
// of whole buckets.
//
// The bound is the last version of the link under which other members were in sync or rejoining. Every record of a
// later version lists the members out of sync as excluded, so their marks cover it (R8). Records up to the bound
// might omit those members from the list. After a restart, the head does not know which of these older records the
// other member has. If the member reports that it has all of them, the marks are a complete list of what it lacks.
//
// The bound is stored in the superblock before the version opens or its first sync point is sent, so it
// survives changes of membership. It is invalid if records were lost from the journal, because the lost
// records may have included marks.
type resyncBound struct {
	bound   uint64 // the bound before the other member's current attempt to rejoin; 0 if unknown
	durable uint64 // the bound including this attempt, as stored in the superblock
	session uint64 // the number of the attempt
	lost    bool   // records were lost from the journal
}

func (x *resyncBound) init(l *linkMember) {
	if *x = (resyncBound{lost: l.store.lostRecords}); !x.lost {
		x.bound = uint64(l.store.Super().Links[l.id].ResyncBound)
		x.durable = x.bound
	}
}

// endAttempt finishes the other member's attempt to rejoin, and raises the bound to include that attempt. The
// records that were written during the attempt do not list the member as excluded, but the member may have
// lost them.
func (x *resyncBound) endAttempt() { x.bound, x.session = x.durable, 0 }

// lastUnmarked returns the last record of a bucket that may fail to list the rejoining member as excluded. It
// returns false if that record is unknown. The mutex is held.
func (l *linkMember) lastUnmarked(e *link.Effect) (till placement.Stamp, ok bool) {
	x := &l.resyncBound
	if x.session != e.Session {
		x.endAttempt()
		x.session = e.Session
	}
	if x.bound == 0 || x.lost {
		return placement.Stamp{}, false
	}
	h := l.store.History(l.id, e.Bucket)
	till, ok = h.Common(placement.Stamp{Ver: x.bound, Seq: math.MaxUint64})
	// If the bucket had no records up to the bound, the bound is not reliable for it. The head raises the bound
	// when it sends a sync point (see recordJoin), but an empty bucket needs no sync point. A member may therefore
	// have started to rejoin while the bound stayed unchanged.
	return till, ok && till != placement.Stamp{}
}

// recordJoin raises the bound in the superblock to ver and then calls done. It must complete before the
// version's first sync point is sent. The mutex is not held.
func (l *linkMember) recordJoin(ver uint64, done func()) {
	l.lock()
	noted := l.resyncBound.durable >= ver
	l.unlockAndRun()
	if noted {
		done()
		return
	}
	l.store.updateLinkVersion(l.id, func(m *brick.LinkVersion) { m.ResyncBound = shortVer(ver) }, func(err error) {
		if err != nil {
			return // the join will time out
		}
		l.lock()
		l.resyncBound.durable = max(l.resyncBound.durable, ver)
		l.unlockAndRun()
		done()
	})
}
