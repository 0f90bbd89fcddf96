package keeper

import (
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"petal/cluster/wire"
)

// These end a job, which is tried again later.
var (
	errClosed  = errors.New("the node is closing")
	errChanged = errors.New("the link has changed, or another one is more urgent")
)

// worker runs a function that waits for callbacks, as a coroutine. So long work reads from top to bottom,
// and still only runs within calls of the Clock: a simulation repeats.
type worker struct {
	*Keeper
	brick uint32

	yield func(begin func(done func())) bool
	next  func() (func(done func()), bool)
	stop  func()
}

// workerID names one of the two workers of a brick.
type workerID struct {
	brick  uint32
	scrubs bool
}

// start starts a worker, unless it runs.
func (k *Keeper) start(id workerID, work func(*worker)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.workers[id] != nil || k.closed {
		return
	}
	w := &worker{Keeper: k, brick: id.brick}
	w.next, w.stop = iter.Pull(func(yield func(func(func())) bool) {
		w.yield = yield
		work(w)
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.workers, id)
	})
	k.workers[id] = w
	w.resume()
}

// resume has the worker go on until it waits again.
func (w *worker) resume() {
	w.c.Clock.AfterFunc(0, func() {
		w.c.Run(func() {
			if begin, ok := w.next(); ok {
				begin(w.resume)
			}
		})
	})
}

// await calls begin, and returns when that has called done.
func (w *worker) await(begin func(done func())) error {
	if !w.yield(begin) {
		return errClosed
	}
	return nil
}

// all begins n things at once, and returns when all have ended. It fails unless all have ended with OK.
func (w *worker) all(n int, begin func(i int, done func(wire.Status))) error {
	if n == 0 {
		return nil
	}
	var ended, failed atomic.Int32
	err := w.await(func(done func()) {
		for i := range n {
			begin(i, func(st wire.Status) {
				if failed.CompareAndSwap(0, int32(st)); int(ended.Add(1)) == n {
					done()
				}
			})
		}
	})
	if st := wire.Status(failed.Load()); err == nil && st != wire.OK {
		return fmt.Errorf("a brick has answered %q", st)
	}
	return err
}

// one is all for one thing.
func (w *worker) one(begin func(done func(wire.Status))) error {
	return w.all(1, func(_ int, done func(wire.Status)) { begin(done) })
}

func (w *worker) now() time.Duration { return w.c.Clock.Now() }

func (w *worker) sleep(d time.Duration) error {
	return w.await(func(done func()) { w.c.Clock.AfterFunc(d, done) })
}
