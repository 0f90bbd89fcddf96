package consensus

import (
	"sync"
	"time"

	"petal/cluster/meta"
)

// callbacks is the queue of the functions that a group runs without its lock.
//
// The watchers take longest when all links of a node reopen after its lease has expired. If raft's messages waited for them, the
// next lease would expire for that reason, and so on without end. Raft therefore continues beside the callbacks, and the watchers
// skip the states that it applies meanwhile.
type callbacks struct {
	out          []func() // in order
	draining     bool
	drained      sync.Cond     // signalled when drain ends; its lock is Group.mu
	batchBegan   time.Duration // when drain last took the contents of out
	watchers     []func(*meta.State)
	lastNotified *meta.State // the last view for which the watchers were scheduled
	answers      []func()    // answers to proposers, which run after the watchers
}

// later schedules f to run without the lock, after all earlier callbacks.
func (g *Group) later(f func()) { g.out = append(g.out, f) }

// enter runs f under the lock unless the group has failed, and then does all the work that results.
func (g *Group) enter(f func()) {
	g.mu.Lock()
	if g.failed == nil {
		f()
	}
	g.runAndUnlock()
}

// enterBriefly is like enter, but leaves the callbacks to a new goroutine. It is for the goroutines that raft itself depends on:
// the readers of connections and the log's committer.
func (g *Group) enterBriefly(f func()) {
	if g.cfg.Manual {
		g.enter(f)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failed != nil {
		return
	}
	f()
	if g.beginDraining() {
		go func() {
			g.mu.Lock()
			g.drain()
			g.mu.Unlock()
		}()
	}
}

// runAndUnlock does raft's pending work, runs the pending callbacks unless another goroutine is running them, and releases the lock.
func (g *Group) runAndUnlock() {
	if g.beginDraining() {
		g.drain()
	}
	g.mu.Unlock()
}

// beginDraining does raft's pending work, and reports whether the caller must call drain. Only one caller at a time does, which
// preserves the order of the callbacks.
func (g *Group) beginDraining() bool {
	g.processReady()
	if g.draining {
		if g.lastNotified != g.view { // these two must not wait for the watchers
			g.checkSuperseded()
			g.readsApplied()
		}
		return false
	}
	g.notifyWatchers()
	g.draining, g.batchBegan = len(g.out) > 0, g.now()
	return g.draining
}

// drain runs callbacks until none is left. The caller holds the lock, which drain releases while they run.
func (g *Group) drain() {
	for more := true; more; more = g.beginDraining() {
		batch := g.out
		g.out = nil
		g.mu.Unlock()
		for _, f := range batch {
			f()
		}
		g.mu.Lock()
		g.draining = false
	}
	g.drained.Broadcast()
}

// awaitCallbacks waits until no goroutine runs callbacks. A Manual group has only the caller's goroutine.
func (g *Group) awaitCallbacks() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.draining && !g.cfg.Manual {
		g.drained.Wait()
	}
}

// callbacksHang reports whether the current callbacks have run for longer than a lease. The node then serves nothing, and its
// controller cannot act. It must fall silent, so that the others replace it as they would a dead node.
func (g *Group) callbacksHang() bool { return g.draining && g.now()-g.batchBegan > g.cfg.Times.Lease }

// notifyWatchers schedules the watchers with the newest state, and after them the pending answers.
func (g *Group) notifyWatchers() {
	if g.lastNotified != g.view {
		s := g.view
		g.lastNotified = s
		g.later(func() {
			g.mu.Lock() // a new watcher is either in the list, or finds s in Group.State
			g.state.Store(s)
			watchers := g.watchers
			g.mu.Unlock()
			for _, f := range watchers {
				f(s)
			}
		})
		g.checkSession()
		g.leaseApplied()
		g.readsApplied()
	}
	g.out = append(g.out, g.answers...)
	g.answers = nil
}
