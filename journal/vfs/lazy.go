package vfs

import (
	"io"
	"io/fs"
	"sync/atomic"
)

// Lazy returns a file system that does not call open until its first use. A drive that hangs therefore blocks
// only the goroutines that use the file system. If open fails, every operation returns that error. The method
// Direct never waits for open, and reports true until open has returned.
func Lazy(open func() (FS, error)) FS { return &lazy{open: open, opened: make(chan struct{})} }

type lazy struct {
	open     func() (FS, error)
	begun    atomic.Bool
	opened   chan struct{} // closed when result is set
	result   FS
	buffered atomic.Bool
}

func (l *lazy) fs() FS {
	if !l.begun.Swap(true) {
		fsys, err := l.open()
		if err != nil {
			fsys = Unusable(err)
		}
		l.result = fsys
		l.buffered.Store(!fsys.Direct())
		close(l.opened)
	}
	<-l.opened
	return l.result
}

func (l *lazy) Open(name string, how Mode) (File, error)   { return l.fs().Open(name, how) }
func (l *lazy) Create(name string, how Mode) (File, error) { return l.fs().Create(name, how) }
func (l *lazy) Remove(name string) error                   { return l.fs().Remove(name) }
func (l *lazy) Rename(from, to string) error               { return l.fs().Rename(from, to) }
func (l *lazy) MkdirAll(name string) error                 { return l.fs().MkdirAll(name) }
func (l *lazy) List(dir string) ([]string, error)          { return l.fs().List(dir) }
func (l *lazy) Stat(name string) (fs.FileInfo, error)      { return l.fs().Stat(name) }
func (l *lazy) SyncDir(dir string) error                   { return l.fs().SyncDir(dir) }
func (l *lazy) Free() (uint64, uint64, error)              { return l.fs().Free() }
func (l *lazy) Lock(name string) (io.Closer, error)        { return l.fs().Lock(name) }
func (l *lazy) Direct() bool                               { return !l.buffered.Load() }
