package brick

import (
	"testing"
	"time"

	"petal/journal/vfs"
)

// TestPunchInBackground checks that extents that were free before a restart are returned to the file system
// while the brick serves, and that extents freed since then stay backed.
func TestPunchInBackground(t *testing.T) {
	o := realOptions(t)
	b := openNew(t, o)
	if got, err := b.alloc.grow(8*stepExtents, true); !got || err != nil {
		t.Fatal(got, err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b = reopen(t, o)
	defer b.Close()
	if !b.alloc.punchLater {
		t.Fatal("Open did not leave the punching to the background")
	}
	excess := func() int64 {
		f, err := b.alloc.open.get(0, vfs.Direct)
		if err != nil {
			t.Fatal(err)
		}
		defer b.alloc.open.put(f)
		taken, err := f.Allocated()
		if err != nil {
			t.Fatal(err)
		}
		b.alloc.mu.Lock()
		defer b.alloc.mu.Unlock()
		return taken/extentSize - b.alloc.used - b.alloc.free
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for excess() > 0 {
		<-tick.C
	}
	if left := excess(); left < 0 {
		t.Errorf("%d extents too many were given back", -left)
	}
}
