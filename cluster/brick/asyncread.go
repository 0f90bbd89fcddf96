package brick

import (
	"errors"
	"math/bits"
	"sync"
	"sync/atomic"

	"petal/cluster/brick/inflight"
	"petal/cluster/cache"
	"petal/cluster/loop"
	"petal/cluster/share"
	"petal/journal/vfs"
	"petal/placement"
)

// asyncReads reads extents with kernel AIO, and completes the reads on the brick's loop. It handles only the common
// case, in which the blocks are in extents or in memory, and are intact. It leaves all other reads to the reader
// goroutines, which may block, and which alone decide that a block is bad.
//
//	Read --> locations in memory? -- yes ----------------> AIO --> verified on the loop --> Done
//	              | no                                      ^           | error or mismatch
//	              '--> reader: look up the map -------------'           '--> reader: serve --> Done
type asyncReads struct {
	queue *vfs.Queue // nil if the brick has no loop or no AIO
	task  *loop.Task
	ended chan struct{} // closed when the task has released the queue

	inFlight atomic.Int64 // reads between enter and leave
	closing  atomic.Bool
	off      atomic.Bool // the queue has refused a data file
}

// asyncDepth is the number of requests that asyncReads keeps in flight. Further requests wait in its queue.
const asyncDepth = 256

// open starts the task, if the brick has a loop and can use AIO.
func (a *asyncReads) open(o *Options) {
	if o.Loop == nil || !o.FS.Direct() {
		return
	}
	const notice = "reads and writes of this drive use more CPU time, because asynchronous I/O is unavailable"
	queue, err := vfs.NewQueue(asyncDepth)
	if err != nil {
		o.Log.Warn(notice, "error", err, "hint", "check the sysctl fs.aio-max-nr")
		return
	}
	task := o.Loop.NewTask(loop.Read)
	stop, err := task.Watch(queue.Event())
	if err != nil {
		o.Log.Warn(notice, "error", errors.Join(err, queue.Close()))
		return
	}
	a.queue, a.task, a.ended = queue, task, make(chan struct{})
	go func() {
		defer close(a.ended)
		task.Run(func() {
			for !a.closing.Load() || a.inFlight.Load() > 0 {
				task.Wait()
				queue.Poll()
			}
		})
		stop()
		queue.Close() // an error leaves nothing to do
	}()
}

// close refuses further reads, and waits for those in flight.
func (a *asyncReads) close() {
	if a.queue != nil {
		a.closing.Store(true)
		a.task.Wake()
		<-a.ended
	}
}

// suits reports whether op may be started asynchronously.
func (a *asyncReads) suits(op *ReadOp) bool {
	return a.queue != nil && !op.Raw && !op.retried && !a.off.Load()
}

// start locates the blocks of op and submits their reads. If it returns true, it has taken over the fill, which may be nil.
// Otherwise it has had no effect. It does not wait for the drive if noWait is set.
func (a *asyncReads) start(op *ReadOp, fill *cache.Fill, noWait bool) (started bool) {
	b := op.b
	if !a.enter(b) {
		return false
	}
	defer func() {
		if !started {
			a.leave()
		}
	}()
	op.noWait = noWait
	err := op.locate(fill)
	if op.noWait = false; err != nil {
		return false
	}
	r, _ := asyncPool.Get().(*asyncRead)
	if r == nil {
		r = new(asyncRead)
		r.Done = r.finish
	}
	r.op, r.fill = op, fill
	r.stored = op.assignBuffers(b, placement.Span(op.First, op.Count), &r.to)
	op.place.release()
	if !r.plan(a, noWait) {
		op.Bufs.Release()
		r.release()
		return false
	}
	b.stats.reads.Add(uint64(len(r.gather.requests)))
	r.Requests, r.use = r.gather.requests, op.beginUse(b, len(r.gather.requests), r.stored)
	r.ticket = b.hangWatch.begin()
	a.queue.Add(&r.Batch)
	a.task.Wake()
	return true
}

// startRow is like start for a prefetch. It never waits for the drive. If it returns false, a reader must perform r.
func (a *asyncReads) startRow(b *Brick, r *rowRead) bool {
	if a.queue == nil || a.off.Load() || !a.enter(b) {
		return false
	}
	r.beginFills()
	w := new(wholeRead)
	if w.begin(b, r.findInMemory(b), true) {
		if a.accepts(w.gather) {
			ticket := b.hangWatch.begin()
			a.queue.Add(&vfs.Batch{Requests: w.gather.requests, Done: func(err error) {
				b.hangWatch.endQueued(ticket, w.gather.requests, err, a.inFlight.Load())
				w.finish(b, err)
				r.end()
				a.leave()
			}})
			a.task.Wake()
			return true
		}
		w.finish(b, vfs.ErrNotDone)
	}
	r.endFills()
	a.leave()
	return false
}

// accepts reports whether the queue can perform the requests. If it cannot, asyncReads takes no further reads.
func (a *asyncReads) accepts(g *gather) bool {
	for _, f := range g.files {
		if !a.queue.Accepts(f.File) {
			a.off.Store(true)
			return false
		}
	}
	return true
}

// enter adds a read to inFlight, unless the brick is closing or has failed.
func (a *asyncReads) enter(b *Brick) bool {
	if a.inFlight.Add(1); a.closing.Load() || b.Failed() != nil {
		a.leave()
		return false
	}
	return true
}

// leave removes a read from inFlight. If close is waiting for that read, leave wakes the task.
func (a *asyncReads) leave() {
	if a.inFlight.Add(-1) == 0 && a.closing.Load() {
		a.task.Wake()
	}
}

// asyncRead is one read of asyncReads.
type asyncRead struct {
	vfs.Batch
	op     *ReadOp
	fill   *cache.Fill
	stored placement.Mask // the blocks that come from the drive
	to     target
	gather gather
	use    share.Use
	ticket inflight.Ticket
}

var asyncPool sync.Pool

// plan creates one request for each run of stored blocks, and reports whether the queue can perform them all.
func (r *asyncRead) plan(a *asyncReads, noWait bool) bool {
	at := &r.op.place
	for want := r.stored; want != 0; {
		run := at.firstRun(want, &r.to)
		want &^= run
		if !r.gather.addRun(r.op.b, at, run, &r.to, noWait) {
			return false
		}
	}
	return a.accepts(&r.gather)
}

// finish verifies the blocks and completes the read, or passes it to a reader. It runs on the loop.
func (r *asyncRead) finish(err error) {
	op, fill, ok := r.op, r.fill, err == nil
	b := op.b
	defer b.reader.async.leave()
	b.o.Share.End(r.use)
	b.hangWatch.endQueued(r.ticket, r.Requests, err, b.reader.async.inFlight.Load())
	for m := r.stored; m != 0 && ok; m &= m - 1 {
		i := bits.TrailingZeros16(uint16(m))
		ok = blockSum(r.to.block(i)) == op.place[i].sum
	}
	r.release()
	if !ok {
		op.Bufs.Release()
		op.retried = true
		op.handOver(fill)
		return
	}
	op.end(fill, op.accept(fill))
}

// release releases the files, and returns r to its pool.
func (r *asyncRead) release() {
	r.gather.release(r.op.b)
	r.op, r.fill, r.to = nil, nil, target{}
	asyncPool.Put(r)
}
