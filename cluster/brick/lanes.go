package brick

import (
	"slices"
	"sync"
	"time"

	"petal/journal/vfs"
)

// readLanes batches extent reads into shared system calls. A lane is a permit for one system call in flight.
// A read that finds a free lane runs alone. Other reads queue up, and are submitted together when a lane
// becomes free. Only a few threads then wait for the drive. A separate thread for each read would cost more
// CPU time than the read itself.
//
// The reads of a batch complete together, so one bad sector delays the others. A read therefore waits only
// briefly for a lane, and after a timeout or an error all reads bypass the lanes for a while.
type readLanes struct {
	mu      sync.Mutex
	busy    int
	waiting []*laneRead // empty unless all lanes are busy
	spare   []*laneRead
	closed  time.Time     // reads bypass the lanes until this time
	timeout time.Duration // how long a read waits for a lane
}

const (
	lanes          = 4
	laneTimeout    = 50 * time.Millisecond
	lanesClosedFor = 10 * time.Second
)

// laneRead is a read that has found no free lane.
type laneRead struct {
	request vfs.Request
	part    [1][]byte
	turn    chan laneTurn
	timer   *time.Timer

	// Scratch space for when this read leads a batch.
	batch    []*laneRead
	requests []vfs.Request
}

// laneTurn is the message that wakes a waiting read.
type laneTurn uint8

const (
	laneLead  laneTurn = iota // the read has a lane, and submits the other waiting reads too
	laneDone                  // the data has been read
	laneAlone                 // the read must run by itself, because it timed out or its batch failed
)

// read fills dst. It is safe for concurrent use.
func (l *readLanes) read(f vfs.File, dst []byte, off int64) error {
	r, lane := l.enter(f, dst, off)
	if lane {
		defer l.leave()
	} else if r != nil && l.await(r) == laneDone {
		return nil
	}
	_, err := f.ReadAt(dst, off)
	return err
}

// enter takes a lane, or queues the read and returns it. While the lanes are closed it does neither.
func (l *readLanes) enter(f vfs.File, dst []byte, off int64) (r *laneRead, lane bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed.IsZero() && time.Now().Before(l.closed) {
		return nil, false
	}
	if l.closed = (time.Time{}); l.busy < lanes {
		l.busy++
		return nil, true
	}
	if n := len(l.spare); n > 0 {
		r, l.spare = l.spare[n-1], l.spare[:n-1]
	} else {
		r = &laneRead{turn: make(chan laneTurn, 1), timer: time.NewTimer(l.timeout)}
	}
	r.part[0], r.request = dst, vfs.Request{File: f, Vec: r.part[:], Off: off}
	l.waiting = append(l.waiting, r)
	return r, false
}

// leave passes a lane on to the read that has waited longest.
func (l *readLanes) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) == 0 {
		l.busy--
		return
	}
	l.waiting[0].turn <- laneLead
	l.waiting = slices.Delete(l.waiting, 0, 1)
}

// await returns the outcome of a queued read.
func (l *readLanes) await(r *laneRead) (turn laneTurn) {
	r.timer.Reset(l.timeout)
	select {
	case turn = <-r.turn:
		r.timer.Stop()
	case <-r.timer.C:
		l.dismiss(r)
		turn = <-r.turn
	}
	if turn == laneLead {
		turn = l.lead(r)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.spare = append(l.spare, r); turn == laneAlone {
		l.closed = time.Now().Add(lanesClosedFor)
	}
	return turn
}

// dismiss makes a read run by itself, unless it has left the queue meanwhile.
func (l *readLanes) dismiss(r *laneRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.waiting, r); i >= 0 {
		l.waiting = slices.Delete(l.waiting, i, i+1)
		r.turn <- laneAlone
	}
}

// lead performs r and all waiting reads, and releases the lane.
func (l *readLanes) lead(r *laneRead) laneTurn {
	l.mu.Lock()
	r.batch, l.waiting = l.waiting, r.batch[:0]
	l.mu.Unlock()
	r.requests = append(r.requests[:0], r.request)
	for _, other := range r.batch {
		r.requests = append(r.requests, other.request)
	}
	turn := laneDone
	if vfs.ReadMany(r.requests) != nil {
		turn = laneAlone
	}
	for _, other := range r.batch {
		other.turn <- turn
	}
	l.leave()
	return turn
}
