package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/link"
	"petal/cluster/share"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Server runs the link members of one node. See the package comment.
type Server struct {
	c       Config
	view    atomic.Pointer[view]
	meter   meter
	notices notices
	lazy    lazyMeter
	closed  atomic.Bool

	notifyMu sync.Mutex // serializes notifications, so that all members see changes in one order; locked first

	mu     sync.Mutex // guards the fields below; locked before a member's mutex
	stores []*store   // the bricks, starting with brick 0; copy-on-write
	// members lists this node's members of each link. There are two while a link moves between bricks, and
	// the first receives the operations. The slices are copy-on-write.
	members       map[placement.LinkID][]*linkMember
	order         []*linkMember               // all members, sorted by LinkID
	routes        map[uint32]routeTable       // by gmap
	up            map[placement.NodeID]uint64 // incarnations of the nodes that are up, including this one
	lease         leaseGrant
	awaitingState []*task           // tasks waiting for a newer cluster state
	barriers      []*barrierRequest // unanswered requests
	waitTimer     times.Timer

	loopback       loopback
	tombstones     tombstones
	fill           throttle
	earlyMarksRate throttle // limits the chunks per second that are listed for blank members
	earlyMarks     earlyMarksQueue
	damaged        atomic.Uint64 // number of messages with checksum errors
	repaired       atomic.Uint64 // number of repaired blocks
}

type leaseGrant struct {
	until time.Duration
	index uint64 // raft index at which the lease takes effect
}

// New returns a Server that resumes from Config.Recovery. It serves nothing until it has a cluster state
// (Apply) and a lease (SetLease).
func New(c Config) *Server {
	c.setDefaults()
	s := &Server{c: c, members: map[placement.LinkID][]*linkMember{}, routes: map[uint32]routeTable{}, up: map[placement.NodeID]uint64{c.Self: c.Incarnation}}
	s.lazy.max = c.LazyBytes
	s.fill.set(c.FillRate)
	s.earlyMarksRate.set(earlyMarksPerSecond)
	s.view.Store(&view{})
	if c.Store != nil {
		s.addStore(0, c.Store, c.Recovery)
	}
	return s
}

func (s *Server) now() time.Duration { return s.c.Clock.Now() }

// Do performs an operation and calls op.Done with the outcome, possibly before Do returns. A write with
// status OK is durable on all members in sync, unless op.Lazy was set.
func (s *Server) Do(op *Op) {
	op.Result = Result{Bufs: op.Bufs[:0]}
	if !op.valid() {
		s.answer(op, wire.Invalid)
		return
	}
	t := s.newTask()
	t.op, t.bucket = op, placement.BucketOf(op.Key.Family, op.Key.Chunk)
	if op.ID.Coordinator != uint32(s.c.Self) {
		if t.arrived = op.Arrived; t.arrived == 0 {
			t.arrived = s.now()
		}
	}
	if op.Job {
		s.routeInTurn(t)
		return
	}
	s.route(t)
}

// routeInTurn routes the task of a job when the scheduler of its drive allows it, and before the task becomes too old (R13).
func (s *Server) routeInTurn(t *task) {
	var drive *share.Scheduler
	if d := s.view.Load().disk(t.op.Key); d != nil {
		if l := d.member(t.bucket); l != nil {
			drive = l.store.Share()
		}
	}
	drive.EnterWithin(s.maxWait(), func(turn *share.Scheduler) {
		if t.turn.Store(turn); s.closed.Load() {
			t.reply(wire.NotReady)
			return
		}
		s.route(t)
	})
}

// endTurn is called when the task no longer needs its drive. A task that kept its turn while it waits for another drive could
// deadlock with one that waits for this drive.
func (t *task) endTurn() {
	if t.turn.Load() != nil {
		t.turn.Swap(nil).Leave(1)
	}
}

// answer completes an operation without involving a task.
func (s *Server) answer(op *Op, st wire.Status) {
	op.Status = st
	s.meter.fill(&op.Load)
	op.Done(op)
}

// route finds the task's member and starts the task. If the coordinator has seen a newer cluster state than
// this node, the task waits for that state (R1).
func (s *Server) route(t *task) {
	op := t.op
	v := s.view.Load()
	t.d = v.disk(op.Key)
	switch {
	case t.d == nil && v.left(op.Key):
		t.reply(wire.OldVVer)
		return
	case t.d == nil || t.d.vver < op.VVer || t.d.family.behind():
		s.awaitState(t)
		return
	case t.d.vver > op.VVer:
		op.VVerHere = t.d.vver
		t.reply(wire.OldVVer)
		return
	case t.d.readsHeld || op.Kind != Read && (t.d.held || t.d.hidesWrites(op.Key)):
		s.awaitState(t)
		return
	}
	if t.l = t.d.member(t.bucket); t.l == nil {
		t.reply(wire.Redirect)
		return
	}
	t.ver = t.l.verNow.Load()
	switch {
	case op.Ver > t.ver:
		s.awaitState(t)
		return
	case op.Ver != 0 && op.Ver < t.ver:
		t.reply(wire.Redirect)
		return
	case t.l.store.withheld.Load():
		t.reply(wire.NotReady)
		return
	}
	if op.Kind == Read {
		if op.Ahead > 0 && t.l.readGate.Load() != nil {
			t.prefetchRun()
		}
		t.reader.start(op.first(), op.count(), (*task).replyRead)
		return
	}
	t.begin()
}

func (t *task) replyRead() { t.replyData(wire.OK) }

// replyData answers a read with its blocks, unless a host has lost a right in the meantime. A barrier does not wait for
// reads, so the blocks may then hold what the next host has written. The same may be true if the disk has gone.
func (t *task) replyData(st wire.Status) {
	op, rd := t.op, &t.reader.rd
	if d := t.s.view.Load().disk(op.Key); d == nil || d.revoked > op.VVer {
		t.reply(wire.OldVVer)
		return
	}
	op.Bufs, rd.Bufs = rd.Bufs, op.Bufs
	t.reply(st)
}

// awaitState makes a task wait up to maxWait for a newer cluster state.
func (s *Server) awaitState(t *task) {
	now := s.now()
	s.mu.Lock()
	if t.parkedSince == 0 {
		t.parkedSince = now
	} else if now-t.parkedSince >= s.maxWait() || s.closed.Load() {
		s.mu.Unlock()
		t.reply(wire.NotReady)
		return
	}
	s.awaitingState = append(s.awaitingState, t)
	s.armWaitTimer()
	s.mu.Unlock()
}

// maxWait is how long an operation may wait for a new cluster state or an opening link before it fails.
func (s *Server) maxWait() time.Duration { return s.c.Times.Current().Admission / 2 }

// retryAwaiting routes the tasks in awaitingState again.
func (s *Server) retryAwaiting() {
	s.mu.Lock()
	ts := s.awaitingState
	s.awaitingState = nil
	s.mu.Unlock()
	for _, t := range ts {
		s.route(t)
	}
}

// armWaitTimer schedules retryWaiting. s.mu is held.
func (s *Server) armWaitTimer() {
	if s.waitTimer != nil || s.closed.Load() {
		return
	}
	s.waitTimer = s.c.Clock.AfterFunc(s.maxWait()/4, s.retryWaiting)
}

// armWaitTimer arranges for Server.armWaitTimer to be called after the mutex is released. The mutex is held.
func (l *linkMember) armWaitTimer() {
	l.afterUnlock = append(l.afterUnlock, func() {
		l.s.mu.Lock()
		l.s.armWaitTimer()
		l.s.mu.Unlock()
	})
}

// retryWaiting retries all waiting operations, and fails those that have timed out.
func (s *Server) retryWaiting() {
	s.mu.Lock()
	s.waitTimer = nil
	members := s.order
	s.mu.Unlock()
	s.retryAwaiting()
	for _, l := range members {
		l.lock()
		l.retryParked()
		l.expireFetches(s.now())
		l.unlockAndRun()
	}
}

// park makes a task wait until the link opens or a short time has passed. It returns the pseudo-status
// "admitted" if the task is parked. Otherwise it returns the status with which the task must fail. A task
// waits at most maxWait in total. The mutex is held.
func (l *linkMember) park(t *task, retry func(*task), now time.Duration) wire.Status {
	switch {
	case l.closed:
		return wire.NotReady
	case l.store.Failed() != nil:
		return wire.Failed
	case t.parkedSince == 0:
		t.parkedSince = now
	case now-t.parkedSince >= l.s.maxWait():
		return wire.NotReady
	}
	t.retry = retry
	l.parked.push(t)
	l.armWaitTimer()
	return admitted
}

// retryParked schedules the parked operations for another attempt. The mutex is held.
func (l *linkMember) retryParked() {
	l.retryDue = false
	for t := l.parked.take(); t != nil; {
		next := t.next
		l.retrying.push(t)
		t = next
	}
}

// mayServe returns OK if this member is serving the link and, if asHead is set, is the head.
func (l *linkMember) mayServe(now time.Duration, asHead bool) wire.Status {
	switch v := l.m.MayRead(0, false, now); {
	case l.closed:
		return wire.NotReady
	case v != link.Serve:
		return l.refusal(v)
	case asHead && !l.m.Head():
		return wire.Redirect
	}
	return wire.OK
}

// refusal converts a negative verdict of the state machine to a status.
func (l *linkMember) refusal(v link.Verdict) wire.Status {
	switch v {
	case link.GoToHead, link.OutOfDate:
		return wire.Redirect
	case link.NoLease:
		return wire.NoLease
	}
	return wire.NotReady
}

// head returns the link's head and version, as far as this node knows them.
func (l *linkMember) head() (placement.NodeID, uint64) {
	if l == nil {
		return 0, 0
	}
	return placement.NodeID(l.headNow.Load()), l.verNow.Load()
}
