package brick

import (
	"slices"
	"sync"

	"petal/journal/vfs"
)

// readLanes lets reads of extents share system calls. A read that finds a free lane goes to the disk
// alone. The others gather, and the next lane that is free takes all of them at once. So a few threads
// wait for the disk, not one for each read, which would cost more than the read itself.
type readLanes struct {
	mu      sync.Mutex
	busy    int
	waiting []*laneRead // only while all lanes are busy
	spare   []*laneRead
}

const lanes = 4

// laneRead is a read that has found no free lane.
type laneRead struct {
	request vfs.Request
	part    [1][]byte
	turn    chan laneTurn

	// These are the memory of a read that leads.
	batch    []*laneRead
	requests []vfs.Request
}

// laneTurn is what a waiting read is told.
type laneTurn uint8

const (
	laneLead   laneTurn = iota // it has a lane, and takes the others along
	laneDone                   // its data is there
	laneFailed                 // a read of its batch has failed; it is not known which
)

// read fills dst. It is safe for concurrent use.
func (l *readLanes) read(f vfs.File, dst []byte, off int64) error {
	r := l.enter(f, dst, off)
	if r == nil {
		defer l.leave()
	} else if l.await(r) == laneDone {
		return nil
	}
	_, err := f.ReadAt(dst, off)
	return err
}

// enter takes a lane and returns nil, or queues the read.
func (l *readLanes) enter(f vfs.File, dst []byte, off int64) (r *laneRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy < lanes {
		l.busy++
		return nil
	}
	if n := len(l.spare); n > 0 {
		r, l.spare = l.spare[n-1], l.spare[:n-1]
	} else {
		r = &laneRead{turn: make(chan laneTurn, 1)}
	}
	r.part[0], r.request = dst, vfs.Request{File: f, Vec: r.part[:], Off: off}
	l.waiting = append(l.waiting, r)
	return r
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
func (l *readLanes) await(r *laneRead) laneTurn {
	turn := <-r.turn
	if turn == laneLead {
		turn = l.lead(r)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spare = append(l.spare, r)
	return turn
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
		turn = laneFailed
	}
	for _, other := range r.batch {
		other.turn <- turn
	}
	l.leave()
	return turn
}
