package brick

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"petal/journal"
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

// The ballast takes 1% of the brick's capacity, but at least ballastMin and at most ballastMax bytes.
const (
	ballastName  = "ballast"
	ballastParts = 100
	ballastMin   = 1 << 20
	ballastMax   = 64 << 20
)

func ballastSize(total int64) int64 {
	return max(ballastMin, min(ballastMax, total/ballastParts/extentSize*extentSize))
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
	f, err := t.fs.Open(ballastName, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if avail, _, err := t.fs.Free(); err != nil || int64(avail) < t.size+ballastMin {
			return false
		}
		f, err = t.fs.Create(ballastName, 0)
	}
	if err != nil {
		return false
	}
	if err := errors.Join(f.Allocate(0, t.size, false), f.Close()); err != nil {
		t.fs.Remove(ballastName)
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
	if was > 0 && t.fs.Remove(ballastName) == nil {
		t.held = 0
	}
	return was != t.held
}

// init computes how much the brick may hold. It is called before the brick is opened.
func (a *allocator) init(o *Options) error {
	_, total, err := o.FS.Free()
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	a.fs, a.growStep, a.limit = o.FS, stepExtents, maxExtent
	a.open.init(o.FS, o.OpenFiles)
	a.ballast.fs, a.ballast.size = o.FS, ballastSize(int64(total))
	if o.CapacityBytes > 0 {
		a.ballast.size = ballastSize(min(o.CapacityBytes, int64(total)))
	}
	journalBytes := o.JournalBytes
	if o.journalAt.Path != "" { // the journal cannot give a segment to the map in an emergency
		a.ballast.size, journalBytes = 2*a.ballast.size, 0
	}
	if c := o.CapacityBytes; c > 0 {
		a.limit = max(0, min(a.limit, (c-journalBytes-a.ballast.size-superCopies*superStride)/(extentSize+mapShare)))
	}
	return nil
}

// mapShare is the number of map bytes to allow for each extent: about 100 for the entry, and as many again
// during compaction.
const mapShare = 256

// makeRoom ensures that the map can be written on a full file system. If the ballast cannot be allocated,
// makeRoom deletes an empty journal segment to get the space.
func (b *Brick) makeRoom(o journal.Options) {
	if b.alloc.ballast.take() || b.o.journalAt.Path != "" {
		return
	}
	if avail, _, err := b.o.FS.Free(); err != nil || avail >= ballastMin {
		return
	}
	if shrunk, err := journal.Shrink(o); err == nil && shrunk { // journal.Open reports any error later
		b.o.Log.Warn("the brick's file system is full; petal has made the journal smaller by one file until you free some space")
		b.alloc.ballast.take()
	}
}
