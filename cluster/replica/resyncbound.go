package replica

import (
	"math"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// resyncBound is the version of a link up to which there may be records here that do not name a
// member which is out of sync. It is the last version under which other members were in sync or
// rejoining. All later records name the absent member (R8). So a head that does not know what
// the other member has, because it was restarted, can rely on its marks, if the other member has
// every record up to that version: it copies what that member has missed, and not whole buckets.
//
// The bound is in the superblock before the version opens, or before the first sync point is sent,
// so it outlives changes of members. It is void when records have been lost from the journal, since
// marks may be among them.
type resyncBound struct {
	bound   uint64 // the bound before the current attempt to let the other member in; 0: unknown
	durable uint64 // the bound with this attempt, as the superblock has it
	session uint64 // the number of the attempt
	lost    bool   // records were lost from the journal
}

func (x *resyncBound) init(l *linkMember) {
	if *x = (resyncBound{lost: l.store.lostRecords}); !x.lost {
		x.bound = uint64(l.store.Super().Links[l.id].ResyncBound)
		x.durable = x.bound
	}
}

// endAttempt ends the attempt to let the other member in. That member may lose what it got by it,
// so the bound rises.
func (x *resyncBound) endAttempt() { x.bound, x.session = x.durable, 0 }

// lastUnmarked returns the last record of a bucket that need not name the absent member: all later
// ones do. It returns false if that is not known. The mutex is held.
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
	// A bucket without records needed no sync point, and so nothing was written down.
	return till, ok && till != placement.Stamp{}
}

// recordJoin calls done when the superblock says that a member is rejoining under this version.
// It comes before the version's first sync point is sent. The mutex is not held.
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
			return // the join will be given up
		}
		l.lock()
		l.resyncBound.durable = max(l.resyncBound.durable, ver)
		l.unlockAndRun()
		done()
	})
}
