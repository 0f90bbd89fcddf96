package replica

import (
	"cmp"
	"slices"
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// A node leaves a link when its slot is emptied or given to another node. It starts afresh in a
// link when its data are invalid (R14), as when it has just been added. In both cases nothing
// of the old member may meet the new one:
//
//	the member closes -> its records in doubt are given up -> the link's data are
//	discarded -> if the server is still a member of the link, it makes a new one
//
// Until then operations are sent to other nodes. After a crash in between, the next start
// discards the rest: the data of links that name this node as blank, or not at all.

// continues reports whether the member continues under a new configuration.
func (l *linkMember) continues(v *linkView) bool {
	return v.self == l.self && v.brick == l.store.number && (!v.blank() || v.config.Ver == l.blankVer)
}

// quit stops a member. It calls then once the member's remaining work reaches the brick only through the
// journal, in order.
func (l *linkMember) quit(then func()) {
	l.lock()
	l.close()
	for _, b := range l.barriers { // records in doubt here will never take effect
		l.afterUnlock = append(l.afterUnlock, func() { l.s.barrierAnswered(b.q, nil) })
	}
	l.barriers = nil
	l.answerInFlight(wire.NotReady) // the others may commit it
	l.onQuit = then
	l.abandonAll()
	l.unlockAndRun()
}

// abandonAll gives up the records of a member that has quit, as soon as all of them are durable.
// The mutex is held.
func (l *linkMember) abandonAll() {
	if l.onQuit == nil || l.writing > 0 {
		return
	}
	then := l.onQuit
	l.onQuit = nil
	var ended []*task
	var records []*brick.Record
	for i, t := range l.tasks {
		if t == nil {
			continue
		}
		l.tasks[i] = nil
		ended = append(ended, t)
		if !t.ackedEarly { // else it is committed in the brick
			records = append(records, t.rec)
		}
	}
	l.afterUnlock = append(l.afterUnlock, func() {
		l.store.abandon(records, func() {
			for _, t := range ended {
				t.finish()
			}
			then()
		})
	})
}

// abandon gives up records in doubt, the last of each bucket first. It calls done when that is
// durable, or never will be.
func (st *store) abandon(records []*brick.Record, done func()) {
	slices.SortFunc(records, func(a, b *brick.Record) int {
		return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(b.Ver, a.Ver), cmp.Compare(b.Seq, a.Seq))
	})
	var left atomic.Int64
	left.Store(int64(len(records)) + 1)
	one := func(error) {
		if left.Add(-1) == 0 {
			done()
		}
	}
	for _, r := range records {
		st.Abandon(r, one)
	}
	one(nil)
}

// leftover is a link of which a brick still has data or records.
type leftover struct {
	id     placement.LinkID
	store  *store
	member *linkMember // nil: the link has none there
}

// discardLink ends the member, if there is one, and discards what the brick has of the link. The
// store's leaving lists the link until that is done.
func (s *Server) discardLink(x leftover) {
	s.c.Log.Info("discarding the local copy of a link", "link", x.id, "brick", x.store.number)
	then := func() { s.c.Clock.AfterFunc(0, func() { s.discardData(x.id, x.store) }) } // it may wait for the drive
	if x.member != nil {
		x.member.quit(then)
		return
	}
	s.mu.Lock()
	records := x.store.inDoubt[x.id]
	delete(x.store.inDoubt, x.id)
	s.mu.Unlock()
	x.store.abandon(records, then)
}

func (s *Server) discardData(id placement.LinkID, st *store) {
	if s.closed.Load() {
		return
	}
	buckets := s.bucketsOf(id)
	if s.view.Load().gmaps[id.GMap] == nil {
		st.history.drop(id.GMap, nil)
	} else {
		st.history.drop(id.GMap, buckets)
	}
	st.updateLinkVersion(id, func(m *brick.LinkVersion) { *m = brick.LinkVersion{} }, func(error) {})
	st.Discard(id, buckets, s.familiesOf(id), func(error) {
		s.c.Clock.AfterFunc(0, func() { s.discarded(id, st) })
	})
}

// discarded lets the node start afresh in a link, if the link still is stored on it.
func (s *Server) discarded(id placement.LinkID, st *store) {
	if s.closed.Load() {
		return
	}
	s.notifyMu.Lock()
	defer s.notifyMu.Unlock()
	s.mu.Lock()
	delete(st.leaving, id)
	v := s.view.Load()
	if v.onBrick(id, st.number) != nil && st.Failed() == nil {
		st.empty[id] = true
	}
	s.mu.Unlock()
	s.updateMembers(v)
}

// leftBehind returns the links for which a newly opened brick has data or records in doubt although they are
// not assigned to it, provided that the data is certainly older than the cluster state. s.mu is held.
func (s *Server) leftBehind(st *store, v *view) (left []placement.LinkID) {
	if st.leftoversFound {
		return nil
	}
	st.leftoversFound = true
	known := st.Links()
	for id := range st.inDoubt {
		if !slices.Contains(known, id) {
			known = append(known, id)
		}
	}
	slices.SortFunc(known, compareLinks)
	marks := st.Super().Links
	for _, id := range known {
		if v.onBrick(id, st.number) == nil && v.version(id) > marks[id].Ver {
			left = append(left, id)
		}
	}
	return left
}
