package brick

import (
	"runtime"
	"sync"
	"syscall"
	"testing"

	"petal/journal/vfs"
)

// gatedFile has at each offset its lowest byte. Reads wait for open, and that of bad fails.
type gatedFile struct {
	vfs.File
	open chan struct{}
	bad  int64
}

func (f *gatedFile) ReadVec(vec [][]byte, off int64) (int, error) { return f.ReadAt(vec[0], off) }

func (f *gatedFile) ReadAt(p []byte, off int64) (int, error) {
	if <-f.open; off == f.bad {
		return 0, syscall.EIO
	}
	p[0] = byte(off)
	return 1, nil
}

// TestReadsShareLanes: each gets its own data, and only the one that can't be read gets an error.
func TestReadsShareLanes(t *testing.T) {
	const reads = 5 * lanes
	var l readLanes
	under := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.busy + len(l.waiting)
	}
	for _, bad := range []int64{-1, 1, lanes + 1, lanes + 3, reads} {
		f := &gatedFile{open: make(chan struct{}), bad: bad}
		var all sync.WaitGroup
		for off := int64(1); off <= reads; off++ {
			all.Go(func() {
				var got [1]byte
				if err := l.read(f, got[:], off); (err != nil) != (off == bad) || err == nil && got[0] != byte(off) {
					t.Errorf("%d is bad: read %d has %d, %v", bad, off, got[0], err)
				}
			})
			for under() < int(off) {
				runtime.Gosched()
			}
		}
		close(f.open)
		if all.Wait(); under() != 0 || len(l.spare) != reads-lanes {
			t.Fatalf("%d lanes are left busy; %d reads have waited", under(), len(l.spare))
		}
	}
}
