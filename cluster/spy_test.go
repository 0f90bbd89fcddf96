package cluster

import (
	"slices"
	"sync/atomic"
	"syscall"

	"petal/journal/vfs"
)

// spyFS calls a function before each read and write of a brick's first data file.
type spyFS struct {
	vfs.FS
	tell       *atomic.Pointer[func(kind vfs.Kind, bytes int)]
	unreadable *atomic.Bool // reads of the file fail
}

const firstDataFile = "data/00000000"

// spy sets the function. It may block.
func (s *memMachine) spy(f func(kind vfs.Kind, bytes int)) { s.tell.Store(&f) }

func (s spyFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := s.FS.Open(name, how)
	if err != nil || name != firstDataFile {
		return f, err
	}
	return spyFile{f, s}, nil
}

type spyFile struct {
	vfs.File
	fs spyFS
}

func (f spyFile) before(kind vfs.Kind, vec [][]byte) {
	if tell := f.fs.tell.Load(); tell != nil {
		(*tell)(kind, len(slices.Concat(vec...)))
	}
}

func (f spyFile) ReadAt(p []byte, off int64) (int, error) { return f.ReadVec([][]byte{p}, off) }

func (f spyFile) ReadVec(vec [][]byte, off int64) (int, error) {
	if f.before(vfs.OpRead, vec); f.fs.unreadable.Load() {
		return 0, syscall.EIO
	}
	return f.File.ReadVec(vec, off)
}

func (f spyFile) WriteVec(vec [][]byte, off int64) (int, error) {
	f.before(vfs.OpWrite, vec)
	return f.File.WriteVec(vec, off)
}
