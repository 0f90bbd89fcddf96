package replica

import (
	"cmp"
	"slices"
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// A node leaves a link when its slot is emptied or given to another node. A node starts over in a link when
// the cluster state lists it as blank (R14), for example because it has just been added. In both cases, a later
// member on this node must not inherit any state from the old member, so the node takes these steps:
//
//  1. It closes the member and abandons its records in doubt, or commits them for a kept copy.
//  2. It discards the link's data.
//  3. If the node still belongs to the link, it creates a new member.
//
// Meanwhile operations are redirected to other nodes. If the node crashes between the steps, its next start
// discards the data of every link in which the node is blank or is not a member. Step 2 waits while the cluster state
// lists the data as a kept copy.

// continues reports whether the member survives the change to configuration v.
func (l *linkMember) continues(v *linkView) bool {
	return v.self == l.self && v.brick == l.store.number && (!v.blank() || v.config.Ver == l.blankVer)
}

// quit stops a member. Once all its records are durable, it passes those in doubt to settle, without the mutex. That function must
// commit or abandon them, and then call release.
func (l *linkMember) quit(settle func(inDoubt []*brick.Record, release func())) {
	l.lock()
	l.close()
	for _, b := range l.barriers { // records in doubt here will never be served
		l.afterUnlock = append(l.afterUnlock, func() { l.s.barrierAnswered(b.q, nil) })
	}
	l.barriers = nil
	l.answerInFlight(wire.NotReady) // the other members may still commit these writes
	l.onQuit = settle
	l.finishQuit()
	l.unlockAndRun()
}

// finishQuit completes quit if all records are durable. The mutex is held.
func (l *linkMember) finishQuit() {
	if l.onQuit == nil || l.writing > 0 {
		return
	}
	settle := l.onQuit
	l.onQuit = nil
	var ended []*task
	var records []*brick.Record
	for i, t := range l.tasks {
		if t == nil {
			continue
		}
		l.tasks[i] = nil
		ended = append(ended, t)
		if !t.ackedEarly { // a record that was acknowledged early is already committed in the brick
			records = append(records, t.rec)
		}
	}
	l.afterUnlock = append(l.afterUnlock, func() {
		settle(records, func() {
			for _, t := range ended {
				t.finish()
			}
		})
	})
}

// settle discards records in doubt, newest first within each bucket, and calls done when that is durable or has failed. For a kept copy
// it commits them instead, because they may have been acknowledged.
func (st *store) settle(records []*brick.Record, keep bool, done func()) {
	slices.SortFunc(records, func(a, b *brick.Record) int {
		return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(b.Ver, a.Ver), cmp.Compare(b.Seq, a.Seq))
	})
	if keep && st.Failed() == nil {
		for _, r := range slices.Backward(records) {
			st.Commit(r)
		}
		records = nil
	}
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

// leftover is a link whose data or records must be removed from a brick.
type leftover struct {
	id     placement.LinkID
	store  *store
	member *linkMember // nil if the link has no member on the brick
}

// discardLink stops the member, if any, and discards the link's data on the brick, unless keep is set. The link stays in
// store.leaving until that completes.
func (s *Server) discardLink(x leftover, keep bool) {
	message, next := "discarding this node's copy of some data", s.discardData
	if keep {
		message, next = "keeping this node's older copy of some data until the current copies are verified", s.keepData
	}
	s.c.Log.Info(message, "link", x.id, "brick", x.store.number)
	then := func() { s.c.Clock.AfterFunc(0, func() { next(x.id, x.store) }) } // discardData may block on the drive
	if x.member != nil {
		x.member.quit(func(records []*brick.Record, release func()) {
			x.store.settle(records, keep, func() { release(); then() })
		})
		return
	}
	s.mu.Lock()
	records := x.store.inDoubt[x.id]
	delete(x.store.inDoubt, x.id)
	s.mu.Unlock()
	x.store.settle(records, keep, then)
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
	families := s.familiesOf(id)
	if state := s.view.Load().state; state != nil {
		families = slices.DeleteFunc(families, state.MayHaveStrays)
	}
	st.Discard(id, buckets, families, func(err error) {
		if err != nil && st.Failed() == nil { // the next member relies on an empty link
			s.c.Log.Warn("cannot discard this node's copy of some data; trying again", "link", id, "error", err)
			s.c.Clock.AfterFunc(s.c.Times.Current().Complain, func() { s.discardData(id, st) })
			return
		}
		s.c.Clock.AfterFunc(0, func() { s.discarded(id, st) })
	})
}

// discarded completes discardLink, and creates a new member if the link is still assigned to the brick.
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

// leftBehind returns the links that have data or records in doubt on a newly opened brick but are not
// assigned to it. It returns a link only if the link's version is higher in the cluster state than in the
// superblock, so that an outdated cluster state never causes data to be discarded. s.mu is held.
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
	slices.SortFunc(known, placement.LinkID.Compare)
	marks := st.Super().Links
	for _, id := range known {
		if v.onBrick(id, st.number) == nil && v.version(id) > marks[id].Ver {
			left = append(left, id)
		}
	}
	return left
}
