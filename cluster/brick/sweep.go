package brick

import (
	"slices"
	"sync"

	"petal/cluster/brick/extent"
)

// sweep orders the long reads of a hard disk. It admits one read at a time: the nearest at or after the previous
// read, or else the first on the drive. Neighbouring runs of a disk often lie on the drive in swapped order, because a
// node receives the writes for which it is the head sooner than the others. Read in the order of their addresses, each
// such pair would cost three seeks. The zero value is ready for use, and the methods are safe for concurrent use.
type sweep struct {
	mu      sync.Mutex
	busy    bool
	waiting []sweepTurn // oldest first
	passed  int         // reads that have been admitted ahead of the oldest since it became the oldest
}

type sweepTurn struct {
	at    extent.Slot
	start chan struct{}
}

// sweepPassesMax limits how often the oldest read is passed over, so that a long stream cannot delay it indefinitely.
const sweepPassesMax = 16

// enter waits for the turn of a read that begins at the given slot. The caller must call leave after the read.
func (s *sweep) enter(at extent.Slot) {
	s.mu.Lock()
	if !s.busy {
		s.busy = true
		s.mu.Unlock()
		return
	}
	turn := sweepTurn{at, make(chan struct{})}
	s.waiting = append(s.waiting, turn)
	s.mu.Unlock()
	<-turn.start
}

// leave admits the next read. The argument is the slot at which the caller's read began.
func (s *sweep) leave(at extent.Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy = len(s.waiting) > 0; !s.busy {
		return
	}
	next := 0
	for i, turn := range s.waiting {
		if s.passed < sweepPassesMax && turn.at-at < s.waiting[next].at-at { // the distance wraps around for an earlier slot
			next = i
		}
	}
	if s.passed++; next == 0 {
		s.passed = 0
	}
	close(s.waiting[next].start)
	s.waiting = slices.Delete(s.waiting, next, next+1)
}

// len returns the number of reads that wait for their turn.
func (s *sweep) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiting)
}
