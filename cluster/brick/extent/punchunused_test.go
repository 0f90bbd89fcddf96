package extent

import (
	"errors"
	"sync"
	"testing"
	"time"

	"petal/journal/vfs"
)

type testOwner struct{ t *testing.T }

func (o testOwner) Fail(err error) { o.t.Error(err) }
func (o testOwner) Failed() error  { return nil }

// TestPunchInBackground checks that extents that were free before a restart are returned to the file system
// while the brick serves, and that extents freed since then stay backed.
func TestPunchInBackground(t *testing.T) {
	fsys, err := vfs.NewOS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	open := func() *Allocator {
		a := new(Allocator)
		if err := errors.Join(fsys.MkdirAll("data"), a.Open(Options{FS: fsys, Files: NewFileBudget(16)}), a.BackReserved(true)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { a.Files.Close() })
		return a
	}
	if got, err := open().grow(8*Step, true); !got || err != nil {
		t.Fatal(got, err)
	}
	a := open()
	if !a.punchLater {
		t.Fatal("BackReserved did not leave the punching to the background")
	}
	excess := func() int64 {
		f, err := a.Files.Get(0, vfs.Direct)
		if err != nil {
			t.Fatal(err)
		}
		defer a.Files.Put(f)
		taken, err := f.Allocated()
		if err != nil {
			t.Fatal(err)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		return taken/Size - a.used - a.free
	}
	if excess() <= 0 {
		t.Fatal("there is nothing to punch")
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	a.Start(&wg, t.Context().Done(), testOwner{t})
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for excess() > 0 {
		<-tick.C
	}
	if left := excess(); left < 0 {
		t.Errorf("%d extents too many were given back", -left)
	}
}
