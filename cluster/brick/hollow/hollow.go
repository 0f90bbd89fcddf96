// Package hollow lets tests run the real code of a brick with terabytes in its map, on a small machine. It is not shipped.
//
// Inflate adds chunks of zeros to the map of a closed brick, and FS keeps such chunks from taking space when they are
// copied. All other data is stored as usual, so disks whose contents a test verifies can share a brick with hollow ones.
// Tests measure work with brick.Stats.MapSteps.
package hollow

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"sync"

	"petal/journal/vfs"
)

// FS returns a file system that reports the given number of bytes as free. Its data files take no space for
// preallocation or for writes of zeros.
func FS(inner vfs.FS, free uint64) vfs.FS { return &hollowFS{FS: inner, free: free} }

type hollowFS struct {
	vfs.FS
	free uint64
	mu   sync.Mutex // makes it atomic to extend a file
}

func (h *hollowFS) Free() (avail, total uint64, err error) { return h.free, h.free, nil }

func (h *hollowFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := h.FS.Open(name, how)
	if err != nil || !strings.HasPrefix(name, "data/") {
		return f, err
	}
	return &dataFile{f, h, how}, nil
}

type dataFile struct {
	vfs.File
	fs  *hollowFS
	how vfs.Mode
}

func (f *dataFile) Allocate(off, n int64, keepSize bool) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	size, err := f.Size()
	if err != nil || keepSize || off+n <= size {
		return err
	}
	return f.Truncate(off + n)
}

func (f *dataFile) WriteAt(p []byte, off int64) (int, error) { return f.WriteVec([][]byte{p}, off) }

func (f *dataFile) WriteVec(vec [][]byte, off int64) (n int, err error) {
	if slices.ContainsFunc(vec, func(p []byte) bool { return bytes.Count(p, []byte{0}) < len(p) }) {
		return f.File.WriteVec(vec, off)
	}
	for _, p := range vec {
		n += len(p)
	}
	if err = errors.Join(f.Allocate(off, int64(n), false), f.Punch(off, int64(n))); err == nil && f.how&vfs.DSync != 0 {
		err = f.Sync()
	}
	return n, err
}
