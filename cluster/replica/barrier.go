package replica

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// barrier is one member's part of a barrierRequest. It completes when no operation that was admitted under an
// older VVer of the disks can still take effect through this member (docs/internals/protocol.md, Barriers).
type barrier struct {
	q    *barrierRequest
	left int // uncommitted operations that were admitted under an older VVer
}

// BarrierID identifies a barrier by the requesting node and a number that the node has chosen. The requesting
// node repeats the request with the same ID until it is answered.
type BarrierID struct {
	Asker  placement.NodeID
	Number uint64
}

// DiskVer is a version of a disk. The family and the first epoch identify the disk.
type DiskVer struct {
	Family placement.Family
	Epoch  placement.Epoch
	VVer   uint64
}

// barrierRequest is a request for a barrier. It may come from this node or from another.
type barrierRequest struct {
	id    BarrierID
	disks []DiskVer
	until time.Duration // time at which the requesting node gives up
	done  func([]LinkVer)
	vvers map[diskKey]uint64 // for each epoch that the disks have written to, the vver that the barrier enforces; set by begin

	// Guarded by Server.mu.
	left    int // members that have not answered
	answers []answer

	dead atomic.Bool // the request has expired or has been answered
}

// answer records that one member of this node has completed a barrier.
type answer struct {
	LinkVer
	by placement.Member
}

// barriersMax limits the open requests to two for each node of the largest possible cluster. A dropped
// request is repeated by its sender.
const barriersMax = 1024

// Barrier calls done when no operation on the disks that was admitted under a lower VVer can still take
// effect through this node. The node refuses such operations once it has applied the new VVer. By the time
// done is called, the operations that this node admitted earlier are committed, and so are the operations
// that earlier heads admitted (R10). There must be at least one disk, and all disks must have the same gmap.
//
// done receives this node's links of that gmap, each with the link version under which the guarantee holds.
// done is called at most once, without locks, and only after this node has applied the VVers of all the
// disks. It is never called if an earlier request for the same barrier is still open, or if the barrier does
// not complete within Times.Barrier.
func (s *Server) Barrier(id BarrierID, disks []DiskVer, done func([]LinkVer)) {
	now := s.now()
	q := &barrierRequest{id: id, disks: disks, until: now + s.c.Times.Current().Barrier, done: done}
	s.mu.Lock()
	s.forgetBarriers(now)
	known := slices.ContainsFunc(s.barriers, func(x *barrierRequest) bool { return x.id == q.id && slices.Equal(x.disks, q.disks) })
	if known || len(s.barriers) >= barriersMax || s.closed.Load() {
		s.mu.Unlock()
		return
	}
	s.barriers = append(s.barriers, q)
	s.mu.Unlock()
	s.startBarrier(q)
}

// forgetBarriers removes answered and expired requests. s.mu is held.
func (s *Server) forgetBarriers(now time.Duration) {
	s.barriers = slices.DeleteFunc(s.barriers, func(q *barrierRequest) bool {
		if q.until <= now {
			q.dead.Store(true)
		}
		return q.dead.Load()
	})
}

// startBarrier passes the request to the members, unless the disks' new versions have not been applied yet.
func (s *Server) startBarrier(q *barrierRequest) {
	s.mu.Lock()
	gmap := q.begin(s.view.Load())
	if gmap == nil {
		s.mu.Unlock()
		return
	}
	var members []*linkMember
	for _, l := range s.order {
		if l.id.GMap == gmap.ID {
			members = append(members, l)
		}
	}
	q.left = len(members) + 1
	s.mu.Unlock()
	for _, l := range members {
		l.lock()
		if l.closed {
			l.unlockAndRun()
			s.barrierAnswered(q, nil)
			continue
		}
		l.barriers = append(slices.DeleteFunc(l.barriers, func(b *barrier) bool { return b.q.dead.Load() }), &barrier{q: q})
		if l.noticeQueued { // the other members cannot complete the barrier while they have records in doubt
			l.noticeUrgent = true
			l.queueNotice()
		}
		l.recountBarriers()
		l.checkBarriers()
		l.unlockAndRun()
	}
	s.barrierAnswered(q, nil)
}

// begin starts the request once v has the required version of every disk, and returns the disks' gmap. It
// returns nil if v is too old or if the request has already started. Server.mu is held.
func (q *barrierRequest) begin(v *view) (gmap *placement.GMap) {
	if q.vvers != nil {
		return nil
	}
	vvers := map[diskKey]uint64{}
	for _, x := range q.disks {
		d := v.disk(placement.Key{Family: x.Family, Node: x.Epoch})
		if d == nil || d.vver < x.VVer || gmap != nil && gmap.ID != d.gmap.ID {
			return nil
		}
		gmap = d.gmap
		// d.own is 0 for a disk that was received from a stream, because its lineage need not contain its
		// first epoch.
		for _, epoch := range d.lineage[:cmp.Or(d.own, len(d.lineage))] {
			k := diskKey{x.Family, epoch}
			vvers[k] = max(vvers[k], x.VVer)
		}
	}
	q.vvers = vvers
	return gmap
}

// barrierAnswered records a member's answer and completes the request when all members have answered.
func (s *Server) barrierAnswered(q *barrierRequest, a *answer) {
	s.mu.Lock()
	if a != nil {
		q.answers = append(q.answers, *a)
	}
	q.left--
	last := q.left == 0 && !q.dead.Load()
	if last {
		q.dead.Store(true)
		s.forgetBarriers(s.now())
	}
	s.mu.Unlock()
	if last {
		q.done(s.view.Load().answered(q.answers))
	}
}

// answered combines the members' answers. It returns each link for which all of this node's members in sync
// have answered, with the lowest version among the answers. A member whose brick is not open gives no answer.
// If that member is in sync, its link is not returned, because its records in doubt may still be committed.
func (v *view) answered(by []answer) (links []LinkVer) {
	slices.SortFunc(by, func(a, b answer) int { return cmp.Or(a.Link.Compare(b.Link), cmp.Compare(a.Ver, b.Ver)) })
	for i, x := range by {
		if i > 0 && by[i-1].Link == x.Link {
			continue
		}
		var have placement.Members
		for at := i; at < len(by) && by[at].Link == x.Link; at++ {
			have = have.With(by[at].by)
		}
		if !slices.ContainsFunc(v.members(x.Link), func(l linkView) bool { return l.config.InSync.Has(l.self) && !have.Has(l.self) }) {
			links = append(links, x.LinkVer)
		}
	}
	return links
}

// retryBarriers retries the barriers that wait for a newer cluster state.
func (s *Server) retryBarriers() {
	now := s.now()
	s.mu.Lock()
	s.forgetBarriers(now)
	list := slices.Clone(s.barriers)
	s.mu.Unlock()
	for _, q := range list {
		s.startBarrier(q)
	}
}

// waitsFor reports whether the barrier has to wait for a task in flight.
func (b *barrier) waitsFor(t *task) bool {
	return t.rec.Kind != brick.Seal && t.vver < b.q.vvers[diskKey{t.rec.Key.Family, t.rec.Key.Node}]
}

// recountBarriers counts the operations that each barrier waits for.
func (l *linkMember) recountBarriers() {
	for _, b := range l.barriers {
		b.left = 0
		for _, t := range l.tasks {
			if t != nil && b.waitsFor(t) {
				b.left++
			}
		}
	}
}

// leaveBarriers notifies the barriers that a task has completed.
func (l *linkMember) leaveBarriers(t *task) {
	if len(l.barriers) == 0 {
		return
	}
	for _, b := range l.barriers {
		if b.waitsFor(t) {
			b.left--
		}
	}
	l.checkBarriers()
}

// checkBarriers completes the barriers that have nothing left to wait for. It does so only if this member is
// open or out of sync, because only then is the answer final:
//   - An open member has committed everything that earlier heads admitted.
//   - A member out of sync commits only records that the head has already committed, and discards the others (R9).
//     It therefore waits for none of them. On a drive that has failed or hangs, they would stay in flight indefinitely.
func (l *linkMember) checkBarriers() {
	switch l.m.State() {
	case link.Open, link.Leaving, link.Out:
	default:
		return
	}
	kept := l.barriers[:0]
	for _, b := range l.barriers {
		if b.left > 0 && l.m.State() == link.Open {
			kept = append(kept, b)
			continue
		}
		a := answer{LinkVer{l.id, l.ver}, l.self}
		l.afterUnlock = append(l.afterUnlock, func() { l.s.barrierAnswered(b.q, &a) })
	}
	clear(l.barriers[len(kept):])
	l.barriers = kept
}
