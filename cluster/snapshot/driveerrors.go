package snapshot

import (
	"maps"
	"sync"
	"time"

	"petal/cluster/times"
	"petal/placement"
)

const (
	driveErrorsMax = 4096
	// driveErrorsKept is how long a failure is remembered without a further attempt, in units of Times.GiveUp.
	driveErrorsKept = 12
)

// driveErrors remembers for how long drives have failed to read each run of blocks. The zero value is ready for use, and
// is safe for concurrent use.
type driveErrors struct {
	mu   sync.Mutex
	runs map[failingBlock]failures // by their first blocks
}

type failingBlock struct {
	family placement.Family
	off    uint64 // bytes
}

type failures struct {
	times.Outage
	bytes uint64 // length of the run
	last  time.Duration
}

// passing records that a run of some bytes could not be read, and reports whether it must be tried again (see
// times.Outage). The time starts over if the run has grown.
func (x *driveErrors) passing(b failingBlock, bytes uint64, now time.Duration, t times.Times) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.runs, func(_ failingBlock, f failures) bool { return now-f.last > driveErrorsKept*t.GiveUp() })
	f, known := x.runs[b]
	if bytes > f.bytes {
		f = failures{}
	}
	if f.bytes, f.last = bytes, now; !f.Passing(true, now, t) {
		delete(x.runs, b)
		return false
	}
	if x.runs == nil {
		x.runs = map[failingBlock]failures{}
	}
	if known || len(x.runs) < driveErrorsMax {
		x.runs[b] = f
	}
	return true
}

// ended records that some bytes have been read, starting at a block.
func (x *driveErrors) ended(b failingBlock, bytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for end := b.off + uint64(bytes); b.off < end && len(x.runs) > 0; b.off += placement.BlockSize {
		delete(x.runs, b)
	}
}
