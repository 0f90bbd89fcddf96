package replica

import (
	"math"
	"slices"
	"sync"

	"petal/cluster/times"
)

// worker runs the functions of a link's member that scan the brick's map. Most other code of a member runs on a loop, in a
// connection's reader or in the journal's committer, where a scan would delay the hosts of all disks.
//
// The functions run one at a time, so the messages of two attempts to rejoin never interleave.
type worker struct {
	clock times.Clock

	mu    sync.Mutex
	queue []func() // if not empty, the method run is running or scheduled
}

// add queues f, and returns at once. It may be called with the member's mutex held; f runs without it.
func (w *worker) add(f func()) { w.insert(math.MaxInt, f) }

// addNext is like add, but f precedes the functions that are waiting.
func (w *worker) addNext(f func()) { w.insert(1, f) }

func (w *worker) insert(at int, f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.queue = slices.Insert(w.queue, min(at, len(w.queue)), f); len(w.queue) == 1 {
		w.clock.AfterFunc(0, w.run)
	}
}

func (w *worker) run() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ; len(w.queue) > 0; w.queue[0], w.queue = nil, w.queue[1:] {
		f := w.queue[0]
		w.mu.Unlock()
		f()
		w.mu.Lock()
	}
}
