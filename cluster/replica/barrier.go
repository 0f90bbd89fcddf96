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

// barrier waits until no operation on some virtual disks that was admitted under an older VVer can
// newly take effect through one member (docs/internals/protocol.md, Barriers).
type barrier struct {
	q    *barrierRequest
	left int // operations admitted under an older one and not committed
}

// BarrierID identifies a barrier by the requesting node and a number chosen by that node, which repeats the
// request until it is answered.
type BarrierID struct {
	Asker  placement.NodeID
	Number uint64
}

// DiskVer is a version of the disk that is identified by its family and first epoch.
type DiskVer struct {
	Family placement.Family
	Epoch  placement.Epoch
	VVer   uint64
}

// barrierRequest is a barrier that a node waits for.
type barrierRequest struct {
	id    BarrierID
	disks []DiskVer
	until time.Duration // the asking node has given up by then
	done  func([]LinkVer)
	vvers map[diskKey]uint64 // required vver for each epoch that the disks have written to; set by begin

	// Under the node's mutex.
	left    int // members that have not answered
	answers []answer

	dead atomic.Bool // forgotten, or answered
}

// answer says that nothing older takes effect through one member of this node.
type answer struct {
	LinkVer
	by placement.Member
}

// barriersMax bounds the requests that are open at a time: two for each node that a cluster may
// have. A node whose request is dropped repeats it.
const barriersMax = 1024

// Barrier calls done when no operation on the disks that was admitted under a lower VVer can newly
// take effect through this node. From its Apply of that VVer on, the node refuses such
// operations. Those that it had admitted are committed by then, and those of an earlier head too
// (R10). There is at least one disk, and all have the same gmap.
//
// done gets the links of that gmap that this node is a member of, with the Ver under which that
// holds. It is called at most once, without locks, and not before all VVers have been applied here.
// It is not called if an earlier request for the same barrier is still open. After Times.Barrier
// the request is forgotten.
func (s *Server) Barrier(id BarrierID, disks []DiskVer, done func([]LinkVer)) {
	now := s.now()
	q := &barrierRequest{id: id, disks: disks, until: now + s.c.Times.Barrier, done: done}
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

// forgetBarriers removes the requests that are answered or too old. s.mu is held.
func (s *Server) forgetBarriers(now time.Duration) {
	s.barriers = slices.DeleteFunc(s.barriers, func(q *barrierRequest) bool {
		if q.until <= now {
			q.dead.Store(true)
		}
		return q.dead.Load()
	})
}

// startBarrier asks the members as soon as the state of that version has been applied.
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
		l.recountBarriers()
		l.checkBarriers()
		l.unlockAndRun()
	}
	s.barrierAnswered(q, nil)
}

// begin returns the disks' gmap the first time that v has all their versions, and nil otherwise. Server.mu is
// held.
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
		for _, epoch := range d.lineage[:d.own] {
			k := diskKey{x.Family, epoch}
			vvers[k] = max(vvers[k], x.VVer)
		}
	}
	q.vvers = vvers
	return gmap
}

// barrierAnswered takes the answer of a member. With the last one the node answers.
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

// answered returns what this node can answer when its members have answered: for each link the
// least version, if all of its members in sync have answered. A member whose brick is not open may
// have records in doubt, which count if it is in sync.
func (v *view) answered(by []answer) (links []LinkVer) {
	slices.SortFunc(by, func(a, b answer) int { return cmp.Or(compareLinks(a.Link, b.Link), cmp.Compare(a.Ver, b.Ver)) })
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

// leaveBarriers tells the barriers that a task is not in flight any more.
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

// checkBarriers ends the barriers that need not wait any more. An open link has committed all that
// its earlier heads admitted, and a member that is out of sync has no record that will ever count.
func (l *linkMember) checkBarriers() {
	switch l.m.State() {
	case link.Open, link.Leaving, link.Out:
	default:
		return
	}
	kept := l.barriers[:0]
	for _, b := range l.barriers {
		if b.left > 0 {
			kept = append(kept, b)
			continue
		}
		a := answer{LinkVer{l.id, l.ver}, l.self}
		l.afterUnlock = append(l.afterUnlock, func() { l.s.barrierAnswered(b.q, &a) })
	}
	clear(l.barriers[len(kept):])
	l.barriers = kept
}
