package brick

import (
	"slices"
	"sync"
	"time"

	"petal/journal/vfs"
)

// readLanes lets reads of extents share system calls. A read that finds a free lane goes to the disk
// alone. The others gather, and the next lane that is free takes all of them at once. So a few threads
// wait for the disk, not one for each read, which would cost more than the read itself.
//
// The reads of a batch end together, so a bad sector holds up others. Therefore a read waits for a lane
// only for a moment, and once one has waited in vain or has failed, all go alone for a while.
type readLanes struct {
	mu       sync.Mutex
	busy     int
	waiting  []*laneRead // only while all lanes are busy
	spare    []*laneRead
	closed   time.Time     // until when the lanes are not used; zero: they are
	patience time.Duration // how long a read waits for a lane
}

const (
	lanes          = 4
	lanePatience   = 50 * time.Millisecond
	lanesClosedFor = 10 * time.Second
)

// laneRead is a read that has found no free lane.
type laneRead struct {
	request vfs.Request
	part    [1][]byte
	turn    chan laneTurn
	timer   *time.Timer

	// These are the memory of a read that leads.
	batch    []*laneRead
	requests []vfs.Request
}

// laneTurn is what a waiting read is told.
type laneTurn uint8

const (
	laneLead  laneTurn = iota // it has a lane, and takes the others along
	laneDone                  // its data is there
	laneAlone                 // it has to read by itself: it has got no lane, or some read of its batch has failed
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
		r = &laneRead{turn: make(chan laneTurn, 1), timer: time.NewTimer(l.patience)}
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
	r.timer.Reset(l.patience)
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

// dismiss tells a read to go alone, unless it has a lane by now.
func (l *readLanes) dismiss(r *laneRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.waiting, r); i >= 0 {
		l.waiting = slices.Delete(l.waiting, i, i+1)
		r.turn <- laneAlone
	}
}

// lead carries out r and all reads that wait, and gives up its lane.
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
