package extent

import (
	"errors"
	"io/fs"
	"sync"

	"petal/journal/vfs"
)

// ballast is an empty, preallocated file that reserves space for the map. It is deleted when the file system
// is full, whatever filled it. The map must stay writable, or the brick could neither free space nor be
// opened again.
//
//	         take                      release
//	absent ---------> held: bytes > 0 ---------> absent
//	            |                                  |
//	            '-- there is room again; checked --'
//	                in every destage round
type ballast struct {
	fs   vfs.FS
	size int64

	mu   sync.Mutex
	held int64
}

// The ballast takes 1% of the brick's capacity, but at least BallastMin and at most ballastMax bytes.
const (
	BallastName  = "ballast"
	ballastParts = 100
	BallastMin   = 1 << 20
	ballastMax   = 64 << 20
)

func ballastSize(total int64) int64 {
	return max(BallastMin, min(ballastMax, total/ballastParts/Size*Size))
}

func (t *ballast) bytes() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held
}

// take allocates the ballast if necessary, and reports whether it is held. It reuses an existing ballast
// file.
func (t *ballast) take() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held > 0 {
		return true
	}
	f, err := t.fs.Open(BallastName, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if avail, _, err := t.fs.Free(); err != nil || int64(avail) < t.size+BallastMin {
			return false
		}
		f, err = t.fs.Create(BallastName, 0)
	}
	if err != nil {
		return false
	}
	if err := errors.Join(f.Allocate(0, t.size, false), f.Close()); err != nil {
		t.fs.Remove(BallastName)
		return false
	}
	t.held = t.size
	return true
}

// release deletes the ballast, and reports whether that freed any space.
func (t *ballast) release() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.held
	if was > 0 && t.fs.Remove(BallastName) == nil {
		t.held = 0
	}
	return was != t.held
}

// TakeBallast sets space aside for the map if it can, and reports whether that space is held. It may wait for the drive.
func (a *Allocator) TakeBallast() bool { return a.ballast.take() }

// ReleaseBallast returns that space to a full file system, and reports whether there was any. It may wait for the drive.
func (a *Allocator) ReleaseBallast() bool { return a.ballast.release() }
