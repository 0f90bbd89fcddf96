package brick

import (
	"sync/atomic"
	"time"

	"petal/cluster/brick/inflight"
	"petal/journal/vfs"
	"petal/placement"
)

// Probe checks that the brick's drives respond. It is like Flush, but also waits for the map lookups in flight, and for
// as long as reads or destaging seem to hang. If the brick closes or fails meanwhile, done may never be called.
// Calls must not overlap.
func (b *Brick) Probe(done func(error)) {
	b.Flush(func(err error) {
		if err != nil {
			done(err)
			return
		}
		b.pmap.AwaitLookups(func() { b.hangWatch.doubts.Await(func() { done(nil) }) })
	})
}

const (
	hangWatchInterval = 2 * time.Second
	// A request of this age hangs even if others complete, as on a volume that spans several drives.
	overdueAfter = time.Minute
	// watchedRuns is the number of writes that count as one request. A busy hard disk writes them well within overdueAfter.
	watchedRuns = 256
)

// hangWatch notices when reads or destaging hang. A probe cannot simply wait for them, because they take seconds on a hard
// disk that is merely busy.
type hangWatch struct {
	requests aging            // the reads of data, and the writes to extents
	rounds   aging            // whole rounds of the destager, which have no time limit
	doubts   inflight.Counter // what probes wait for

	// These describe the current interval.
	responded  atomic.Bool // a request has completed
	backlogged atomic.Bool // one has completed while others were waiting to be sent

	superCopy int64 // the copy of the superblock for the next test read
}

// begin reports a request. The time until end must not include retries, or waits for space or for a file descriptor.
func (w *hangWatch) begin() inflight.Ticket { return w.requests.Begin() }

func (w *hangWatch) end(t inflight.Ticket) {
	if w.requests.End(t); !w.responded.Load() {
		w.responded.Store(true)
	}
}

// endQueued is end for a batch of asyncReads, which has the given number of reads in flight. A batch that was empty or
// refused has not reached the drive, and is no response.
func (w *hangWatch) endQueued(t inflight.Ticket, requests []vfs.Request, err error, reads int64) {
	if len(requests) == 0 || err == vfs.ErrNotDone {
		w.requests.End(t)
	} else if w.end(t); reads > asyncDepth {
		w.backlogged.Store(true)
	}
}

// advance ends an interval. It reports whether a request is overdue, and whether work has waited while no request completed.
func (w *hangWatch) advance() (overdue, silent bool) {
	if w.backlogged.Swap(false) { // old requests may only have been waiting for their turn
		w.requests.age = 0
	}
	request, round, responded := w.requests.advance(), w.rounds.advance(), w.responded.Swap(false)
	return request >= overdueAfter, max(request, round) > 0 && !responded
}

// run watches until the brick closes or fails. It sends nothing to an idle drive.
func (w *hangWatch) run(b *Brick) {
	tick := time.NewTimer(hangWatchInterval)
	defer tick.Stop()
	next := func() bool {
		tick.Reset(hangWatchInterval)
		select {
		case <-b.stop:
			return false
		case <-tick.C:
			return b.Failed() == nil
		}
	}
	for next() {
		switch overdue, silent := w.advance(); {
		case overdue:
			doubt := w.doubts.Begin()
			for w.requests.waiting.Load() {
				if !next() {
					return // the doubt stays, so that a node that stops does not wait for this drive
				}
			}
			w.doubts.End(doubt)
		case silent:
			w.testRead(b)
		}
	}
}

// testRead reads the superblock. An error is a response too; readWatch judges a drive whose reads fail.
func (w *hangWatch) testRead(b *Brick) {
	buf := b.o.Pool.Get(placement.BlockSize)
	defer buf.Release()
	defer w.doubts.End(w.doubts.Begin())
	if _, err := b.superFile.ReadAt(buf.Bytes(), w.superCopy*superStride); err != nil {
		w.superCopy = (w.superCopy + 1) % superCopies // each read of a bad sector can take seconds
	}
}

// aging measures the age of the oldest operation in flight. It counts intervals instead of reading a clock, so that a
// pause of the whole process is not blamed on the drive.
type aging struct {
	inflight.Counter
	waiting atomic.Bool // an operation that began before age was last zero is still in flight
	age     time.Duration
}

// advance returns a lower bound of the age. One goroutine must call it once per hangWatchInterval.
func (a *aging) advance() time.Duration {
	if a.waiting.Swap(true) {
		a.age += hangWatchInterval
	} else {
		a.age = 0
		a.Await(func() { a.waiting.Store(false) })
	}
	return a.age
}
