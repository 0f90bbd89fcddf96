package replica

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/blocklock"
	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/share"
	"petal/cluster/slab"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// task is the state of one operation on this node, or of one record received from another member. Tasks are
// pooled, so their func values are allocated only once.
//
//	Do -> block lock -> (read-modify-write) -> admitted -> committed -> done
//	          |                  |                |  \-> discarded -> done
//	          '------------------'----------------'--> refused
//
// An admitted task has two users, and is recycled when both have finished with it. The link's state machine
// uses it until EffectCommit or EffectDiscard. The brick uses it until the brick calls the record's Done
// function.
type task struct {
	s       *Server
	l       *linkMember
	d       *diskView
	op      *Op // the operation to answer, or nil
	result  wire.Status
	bucket  placement.Bucket
	ver     uint64        // link version on arrival; the op is refused if the version changes
	arrived time.Duration // arrival time of the op; 0 if its coordinator is in this process

	lock blocklock.Lock
	held bool // the block lock is held

	rec        *brick.Record // &ownRec, or a record that recovery has found
	ownRec     brick.Record
	buf        *slab.Buf // a reference to the record's data
	ref        uint64    // index in linkMember.tasks + 1
	ackedEarly bool      // committed in the brick before it was durable (write-back)
	mapped     bool      // the blocks that it writes are already allocated
	hold       uint32    // the Load.Held of the reply
	watch      *Watch    // for Move and MoveSeals; started before the child epoch was examined
	users      atomic.Int32
	turn       atomic.Pointer[share.Scheduler] // set while the task of a job counts as running there

	reader blockReader

	// These are for a timed op or record (timing.go).
	trace    waits.Trace
	visit    share.Visit // of the record
	appended time.Duration

	next        *task // next task in a taskList
	retry       func(*task)
	parkedSince time.Duration // time at which the task began to wait
	vver        uint64        // the op's VVer
	cancels     []func(wire.Status, placement.NodeID)
}

var tasks sync.Pool

func (s *Server) newTask() *task {
	t, ok := tasks.Get().(*task)
	if !ok {
		t = new(task)
		t.lock.Granted = t.locked
		t.ownRec.Done = t.durable
		t.rec = &t.ownRec
		t.reader.init(t)
	}
	t.s = s
	return t
}

// recycle returns a task without users to the pool.
func (t *task) recycle() {
	if t.buf != nil {
		t.buf.Release()
	}
	t.ownRec.Merge, t.ownRec.Paced, t.ownRec.Child, t.ownRec.Ahead, t.hold = false, false, 0, 0, 0
	t.s, t.l, t.d, t.op, t.buf, t.ownRec.Buf, t.rec = nil, nil, nil, nil, nil, nil, &t.ownRec
	t.next, t.retry, t.cancels, t.ownRec.Seals = nil, nil, nil, nil
	t.result, t.arrived, t.parkedSince, t.ref, t.vver, t.held, t.ackedEarly, t.mapped = wire.OK, 0, 0, 0, 0, false, false, false
	t.trace, t.visit.Timed = waits.Trace{}, false
	t.reader.reset()
	tasks.Put(t)
}

// unref drops one of the task's users, and recycles the task after the last.
func (t *task) unref() {
	if t.users.Add(-1) == 0 {
		t.recycle()
	}
}

// reply answers the operation with st and recycles the task, which must have no record in flight.
func (t *task) reply(st wire.Status) {
	if st == wire.Medium && t.op != nil && t.op.IfLost {
		t.replaceLost()
		return
	}
	t.end(st)
}

// end is reply without the continuation of a Write with IfLost.
func (t *task) end(st wire.Status) {
	t.release()
	t.answer(st)
	t.recycle()
}

// release releases the block lock, and stops the watch.
func (t *task) release() {
	if t.watch != nil {
		t.watch.Stop()
		t.watch = nil
	}
	if t.held {
		t.held = false
		t.l.store.locks.Release(&t.lock)
	}
}

// answer completes the operation with status st.
func (t *task) answer(st wire.Status) {
	op := t.op
	if op == nil {
		return
	}
	t.endTurn()
	t.op = nil
	op.Status, op.Load.Held = st, t.hold
	if st == wire.Redirect {
		op.Head, op.VerHere = t.l.head()
	}
	if op.Timed {
		t.traceAnswer(op)
	}
	t.s.meter.fill(&op.Load)
	op.Done(op)
}

// finish completes an admitted task whose record is committed or abandoned. No mutex is held.
func (t *task) finish() {
	if t.ackedEarly {
		t.unref()
		return
	}
	t.release()
	st, cancels := t.result, t.cancels
	t.cancels = nil
	t.answer(st)
	for _, f := range cancels {
		f(st, 0)
	}
	t.unref()
}

// begin starts an operation that writes.
func (t *task) begin() {
	op := t.op
	t.lock.Key, t.lock.Mask = op.Key, op.mask()
	t.held = true
	if t.l.store.locks.Acquire(&t.lock) {
		t.locked()
	}
}

// locked continues once the task holds the block lock. By then, every earlier write that this node has
// admitted for these blocks is committed.
func (t *task) locked() {
	op := t.op
	switch {
	case op.IfLost:
		t.reader.start(op.first(), op.count(), (*task).nothingLost)
	case op.Kind >= Erase:
		t.background()
	case op.Kind == CompareAndWrite:
		t.reader.start(op.first(), op.count(), (*task).compare)
	case op.Kind == Zero && (op.partialFirst() || op.partialLast() && !t.endsDisk()):
		t.reader.start(op.first(), op.count(), (*task).zeroEdges)
	case op.Kind == Zero:
		t.submit(brick.Zero, nil)
	case op.partialFirst():
		t.reader.start(op.first(), 1, (*task).mergeFirst)
	case op.partialLast() && t.endsDisk():
		t.padLast()
	case op.partialLast():
		t.reader.start(op.first()+op.count()-1, 1, (*task).mergeLast)
	default:
		t.rec.Sum = op.Sum
		t.submit(brick.Write, op.Buf.Retain())
	}
}

// submit builds and admits the task's record, which writes buf or zeros to the operation's blocks. It takes
// over the reference to buf.
func (t *task) submit(kind brick.Kind, buf *slab.Buf) {
	op, r := t.op, t.rec
	t.buf = buf
	t.l.readErrors.End(op.Key, op.mask())
	r.Kind, r.Buf, r.Key, r.Mask, r.Link, r.Bucket, r.Op = kind, buf, op.Key, op.mask(), t.l.id, t.bucket, op.ID
	r.Key.Node, r.Merge = t.d.target(), t.d.merges && change.MovingMerges.In(t.s.view.Load().release)
	r.Ahead = t.aheadOnBrick()
	if kind == brick.Write && t.d.lowPriority && t.l.nearlyFull() && !t.hasSpace() {
		t.reply(wire.NoSpace)
		return
	}
	t.admit()
}

// admit gets a stamp for the record from the link's state machine and appends the record to the brick. The
// steps before admit change no data, so nothing has to be undone if admit fails.
func (t *task) admit() {
	l, s := t.l, t.s
	l.lock()
	st := t.admitLocked(s.now()) // the wait for the lock counts toward the age and the lease
	l.unlockAndRun()
	switch st {
	case admitted:
	case ackedEarly:
		t.release()
		t.answer(wire.OK)
		t.unref()
	case tookEffect:
		t.reply(wire.OK)
	case lowOnSpace:
		if t.mapped = t.hasSpace(); !t.mapped {
			t.reply(wire.NoSpace)
			return
		}
		t.admit()
	default:
		t.reply(st)
	}
}

// These pseudo-statuses are returned by admitLocked and similar functions, in addition to the statuses of
// package wire. They are never sent to a coordinator.
const (
	admitted   wire.Status = 0xff - iota // the task is in progress, or parked
	ackedEarly                           // the task is in progress, and the write is already visible and may be acknowledged
	lowOnSpace                           // another member has no space for new blocks
	tookEffect                           // an earlier attempt of the op took effect (R12)
)

func (t *task) admitLocked(now time.Duration) wire.Status {
	l, s, op := t.l, t.s, t.op
	if st := t.checkAge(now); st != wire.OK {
		return st
	}
	if s.canceled(op.ID) {
		return wire.Canceled
	}
	if l.closed || l.ver != t.ver || t.diskChanged() {
		return wire.NotReady // another node may have handled the op meanwhile
	}
	stamp, excluded, verdict := l.m.Admit(t.bucket, now)
	switch verdict {
	case link.Take:
	case link.NotOpen, link.Held:
		return l.park(t, (*task).admit, now)
	default:
		return l.refusal(verdict)
	}
	if op.Again && l.store.history.tookEffect(op.ID) {
		return tookEffect
	}
	if t.rec.Kind == brick.Write && !t.mapped && l.peersLowOnSpace(t.rec.Merge) {
		return lowOnSpace
	}
	if t.watch != nil && t.childChanged() {
		return wire.NotReady
	}
	lazy := op.Lazy && l.alone() && s.lazy.take(t.buf)
	r := t.rec
	r.Ver, r.Seq, r.Excluded, r.Lazy, r.Job, r.Paced = stamp.Ver, stamp.Seq, excluded, lazy, op.Job, s.paces(r)
	if t.visit.Timed = false; op.Timed && !lazy {
		t.timeRecord()
	}
	t.users.Store(2)
	err := l.store.Append(r)
	if err == syscall.ENOSPC && !l.store.Freeing() {
		err = l.store.Append(r) // space may have become free between the two calls
	}
	if err != nil {
		if lazy {
			s.lazy.give(t.buf)
		}
		if err == syscall.ENOSPC && l.store.Freeing() && l.park(t, (*task).admit, now) == admitted {
			return admitted // wait for space to be freed; an operation that has waited too long gets NoSpace
		}
		if err == syscall.ENOSPC {
			return wire.NoSpace
		}
		return s.statusOf(err)
	}
	t.ref, t.vver = l.addTask(t), op.VVer
	l.writing++
	if lazy {
		t.ackedEarly = true
		t.users.Add(1)
		if l.store.Commit(r); r.Paced {
			t.takeHold()
		}
	}
	l.stepAt(&link.Event{Kind: link.EventAppended, Rec: t.record()}, now)
	if lazy {
		return ackedEarly
	}
	return admitted
}

func (t *task) record() link.Record {
	r := t.rec
	return link.Record{Bucket: r.Bucket, Stamp: r.Stamp(), Excluded: r.Excluded, Ref: t.ref}
}

// durable is the Done function of the task's record.
func (t *task) durable(_ *brick.Record, err error) {
	l := t.l
	if t.endTurn(); t.rec.Lazy {
		if err != nil {
			first := err // taking the address of err itself would move it to the heap on every call
			t.s.lazy.lost.CompareAndSwap(nil, &first)
		}
		t.s.lazy.give(t.buf)
	}
	l.lock()
	l.writing--
	if l.closed {
		l.finishQuit()
	} else if err != nil {
		l.fail(err)
	} else {
		if t.visit.Timed {
			t.traceDurable()
		}
		l.step(&link.Event{Kind: link.EventDurable, Rec: t.record()})
		l.trace.At = placement.Brick{}
	}
	l.unlockAndRun()
	t.unref()
}

// checkAge returns TooOld if the operation has been in flight for too long (R13). An operation of a
// coordinator in this process may wait until its deadline, because it can be cancelled at any time.
func (t *task) checkAge(now time.Duration) wire.Status {
	if t.op.ID.Coordinator == uint32(t.s.c.Self) {
		if t.op.Deadline != 0 && now > t.op.Deadline {
			return wire.TooOld
		}
		return wire.OK
	}
	if t.s.c.Times.TooOld(t.op.Age+now-t.arrived, now) {
		return wire.TooOld
	}
	return wire.OK
}

// diskChanged reports whether the disk's version or its gaps have changed since the operation arrived, so
// that the operation may have become invalid (R1).
func (t *task) diskChanged() bool {
	d := t.s.view.Load().disk(t.op.Key)
	return d == nil || d.vver != t.op.VVer || d.gaps != t.d.gaps
}

// statusOf converts an error of the brick to a status.
func (s *Server) statusOf(err error) wire.Status {
	switch err {
	case nil:
		return wire.OK
	case syscall.ENOSPC:
		return wire.NoSpace
	case syscall.EINVAL:
		return wire.Invalid
	}
	return wire.Failed
}
