package volume

import (
	"sync"

	"petal/placement"
)

// readahead detects sequential streams among the reads of a volume, and decides which chunks to prefetch.
//
//	read      read      read
//	|---------|---------|---------|. . . . . . . . . .|
//	                              next     window      ahead
//
// A stream is a series of reads in which each starts where the previous one ended. From the third read on, a
// stream has a prefetch window, which doubles with each prefetch up to windowMax. A read that continues no
// stream starts a new one, which replaces the least recently used stream. Random reads therefore never get a
// window.
type readahead struct {
	mu      sync.Mutex
	clock   uint64
	streams [streamsMax]stream
}

type stream struct {
	next   uint64 // expected offset of the next read
	ahead  uint64 // end of the prefetched range
	window uint64 // in bytes; 0 until the stream is established
	reads  int
	used   uint64 // readahead.clock at the last use
}

const (
	streamsMax  = 8
	streamReads = 3         // reads needed to establish a stream
	windowMin   = 128 << 10 // bytes
	windowMax   = 2 << 20
)

// observe records a read of n bytes at off on a disk of size bytes, and returns the half-open range [from,
// to) of chunks to prefetch. If another goroutine holds the mutex, observe ignores the read instead of
// waiting. The only cost is that slightly less data is prefetched.
func (r *readahead) observe(off uint64, n int, size uint64) (from, to placement.Chunk) {
	if !r.mu.TryLock() {
		return 0, 0
	}
	defer r.mu.Unlock()
	r.clock++
	s := r.find(off)
	end := off + uint64(n)
	if s == nil {
		s = r.oldest()
		*s = stream{next: end, ahead: end, reads: 1, used: r.clock}
		return 0, 0
	}
	s.next, s.used = max(s.next, end), r.clock
	s.ahead = max(s.ahead, s.next)
	if s.reads++; s.reads < streamReads || s.ahead-s.next > s.window/2 {
		return 0, 0
	}
	s.window = min(windowMax, max(windowMin, 2*s.window, 2*uint64(n)))
	goal := min(size, s.next+min(s.window, size-s.next))
	if goal <= s.ahead {
		return 0, 0
	}
	from = placement.Chunk(s.ahead / placement.ChunkSize)
	if s.ahead%placement.ChunkSize != 0 {
		from++ // that chunk was already partly read or prefetched
	}
	to = placement.Chunk((goal-1)/placement.ChunkSize) + 1
	s.ahead = goal
	return from, max(from, to)
}

// find returns the stream that a read at off continues. Reads that were issued
// together may arrive a little out of order.
func (r *readahead) find(off uint64) *stream {
	for i := range r.streams {
		s := &r.streams[i]
		if s.reads == 0 {
			continue
		}
		if off <= s.next && s.next-off <= s.slack() || off > s.next && off-s.next <= s.slack() {
			return s
		}
	}
	return nil
}

// slack returns how far from the expected offset a read may start and still continue the stream.
func (s *stream) slack() uint64 {
	if s.window == 0 {
		return 0
	}
	return windowMin
}

func (r *readahead) oldest() *stream {
	s := &r.streams[0]
	for i := range r.streams {
		if r.streams[i].used < s.used {
			s = &r.streams[i]
		}
	}
	return s
}
