package brick

import (
	"bytes"
	"runtime"
	"sync"
	"testing"
	"time"

	"petal/journal/vfs"
)

// gatedFile returns the low byte of the offset as data. Reads wait for open.
type gatedFile struct {
	vfs.File
	open chan struct{}
}

func (f *gatedFile) ReadAt(p []byte, off int64) (int, error) {
	<-f.open
	p[0] = byte(off)
	return 1, nil
}

// inFlight returns the number of reads that have a lane or wait for one.
func (l *readLanes) inFlight() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.busy + len(l.waiting)
}

// start begins a read in a goroutine, and returns when it has a lane or waits for one.
func (l *readLanes) start(all *sync.WaitGroup, read func()) {
	before := l.inFlight()
	for all.Go(read); l.inFlight() == before; {
		runtime.Gosched()
	}
}

// occupy fills all lanes with reads that hang until release is called.
func (l *readLanes) occupy(all *sync.WaitGroup) (release func()) {
	f := &gatedFile{open: make(chan struct{})}
	for range lanes {
		l.start(all, func() { l.read(f, make([]byte, 1), 0) })
	}
	return func() { close(f.open) }
}

// TestReadsShareLanes checks that each batched read gets its own block of a real file, and that only a read
// beyond the end fails.
func TestReadsShareLanes(t *testing.T) {
	const reads = 20
	f, err := realOptions(t).FS.Create("f", vfs.Direct)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	data := vfs.AlignedBuffer(reads * vfs.BlockSize)
	for i := range data {
		data[i] = byte(1 + i/vfs.BlockSize)
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	for _, last := range []int{reads - 1, reads} {
		l, all := &readLanes{timeout: time.Hour}, new(sync.WaitGroup)
		release := l.occupy(all)
		for i := range last + 1 {
			l.start(all, func() {
				got := vfs.AlignedBuffer(vfs.BlockSize)
				if err := l.read(f, got, int64(i)*vfs.BlockSize); (err != nil) != (i == reads) || err == nil && !bytes.Equal(got, block(data, i)) {
					t.Errorf("block %d begins with %d: %v", i, got[0], err)
				}
			})
		}
		release()
		if all.Wait(); l.inFlight() != 0 || l.closed.IsZero() != (last < reads) {
			t.Errorf("up to block %d: %d lanes are left busy, closed until %v", last, l.inFlight(), l.closed)
		}
	}
}

func TestReadsPassThoseThatHang(t *testing.T) {
	l, all := &readLanes{timeout: time.Microsecond}, new(sync.WaitGroup)
	defer all.Wait()
	defer l.occupy(all)()
	f := &gatedFile{open: make(chan struct{})}
	close(f.open)
	for off := range int64(3) {
		var got [1]byte
		if err := l.read(f, got[:], off+1); err != nil || got[0] != byte(off+1) || l.inFlight() != lanes {
			t.Fatalf("read %d: %d, %v; %d in flight", off, got[0], err, l.inFlight())
		}
	}
}
