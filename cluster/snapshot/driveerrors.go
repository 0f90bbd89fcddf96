package snapshot

import (
	"maps"
	"sync"
	"time"
)

const (
	driveErrorsMax = 4096
	// driveErrors.lasted forgets a block when its last failure is older than driveErrorsKept multiplied by the
	// argument "wait".
	driveErrorsKept = 12
)

// driveErrors remembers when a drive first failed to read each block. Unlike a wrong checksum, a read error
// is often temporary; the cause may be a loose cable, for example. The zero value is ready for use, and is
// safe for concurrent use.
type driveErrors struct {
	mu     sync.Mutex
	blocks map[failingBlock]failures
}

type failingBlock struct {
	gmap uint32
	off  uint64 // bytes
}

type failures struct{ first, last time.Duration }

// lasted records a failed read, and reports whether the block has been failing for at least the duration
// "wait".
func (x *driveErrors) lasted(b failingBlock, now, wait time.Duration) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.blocks, func(_ failingBlock, f failures) bool { return now-f.last > driveErrorsKept*wait })
	f, known := x.blocks[b]
	if !known {
		f.first = now
	}
	if f.last = now; x.blocks == nil {
		x.blocks = map[failingBlock]failures{}
	}
	if now-f.first >= wait {
		delete(x.blocks, b)
		return true
	}
	if known || len(x.blocks) < driveErrorsMax {
		x.blocks[b] = f
	}
	return false
}
