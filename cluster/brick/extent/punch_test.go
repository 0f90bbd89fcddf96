package extent

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/journal/vfs"
)

// punchingFS calls a function before each punch.
type punchingFS struct {
	vfs.FS
	before func()
}

type punchingFile struct {
	vfs.File
	fs *punchingFS
}

func (p *punchingFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := p.FS.Open(name, how)
	if err != nil {
		return nil, err
	}
	return punchingFile{f, p}, nil
}

func (f punchingFile) Punch(off, n int64) error {
	f.fs.before()
	return f.File.Punch(off, n)
}

// TestReserveBetweenPunches checks that a write which needs new space does not wait until all scattered extents of a deletion are punched.
// On a full brick it must wait for those that it needs, and not fail.
func TestReserveBetweenPunches(t *testing.T) {
	t.Run("with room", func(t *testing.T) { reserveBetweenPunches(t, false) })
	t.Run("full", func(t *testing.T) { reserveBetweenPunches(t, true) })
}

func reserveBetweenPunches(t *testing.T, full bool) {
	const holes = 2000
	a, fsys := new(Allocator), &punchingFS{FS: vfs.NewMemory(16 << 30), before: func() {}}
	if err := errors.Join(fsys.MkdirAll("data"), a.Open(Options{FS: fsys, Files: NewFileBudget(16)}), a.BackReserved(false), a.BackSlack(2*holes)); err != nil {
		t.Fatal(err)
	}
	defer a.Files.Close()
	var scattered []uint64
	for x, ok := a.Take(false); ok; x, ok = a.Take(false) {
		if x%2 == 0 {
			scattered = append(scattered, x)
		}
	}
	if full {
		a.limit = a.used
	}
	var (
		write    sync.WaitGroup
		reserved atomic.Bool
		waited   int
	)
	fsys.before = func() {
		if reserved.Load() {
			return
		}
		if waited++; waited == 1 {
			write.Go(func() { reserved.Store(a.Reserve(20) == nil) })
		}
		<-time.After(5 * time.Millisecond) // a seek of a hard disk
	}
	err := a.punch(scattered)
	if write.Wait(); err != nil || !reserved.Load() || waited >= holes {
		t.Errorf("the write has space: %t; it has waited for %d of %d punches; error %v", reserved.Load(), waited, len(scattered), err)
	}
}
