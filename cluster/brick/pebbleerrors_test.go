package brick

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// mapFault makes writes to some of the map's files fail with errno.
type mapFault struct {
	part  string // substring of the affected file names
	errno atomic.Int32
	tries chan time.Time // times of the first failures
}

func (m *mapFault) wrap(o *Options) {
	o.MapFS = errorfs.Wrap(o.MapFS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		e := m.errno.Load()
		if e == 0 || op.Kind.ReadOrWrite() != errorfs.OpIsWrite || !strings.Contains(op.Path, m.part) {
			return nil
		}
		select {
		case m.tries <- time.Now():
		default:
		}
		return syscall.Errno(e)
	}))
}

// brickWithMapFault is a brick with something to flush whose map cannot be written.
func brickWithMapFault(t *testing.T, part string, errno syscall.Errno) (*rig, *mapFault, chan error) {
	t.Helper()
	m, failed := &mapFault{part: part, tries: make(chan time.Time, 3)}, make(chan error, 1)
	g := newRig(21, func(o *Options) {
		m.wrap(o)
		o.OnFail = func(err error) { failed <- err }
	})
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: 1}}, mask: 7}); err != nil {
		t.Fatal(err)
	}
	for g.b.Step() {
	}
	g.b.StepDestage(0)
	m.errno.Store(int32(errno))
	return g, m, failed
}

// TestMapFlushWaitsForSpace checks that a flush on a full file system retries with pauses and completes when
// there is space, but does not wait if the brick is closed.
func TestMapFlushWaitsForSpace(t *testing.T) {
	for i, c := range []struct {
		part  string
		errno syscall.Errno
	}{
		{".sst", syscall.ENOSPC}, {"MANIFEST", syscall.ENOSPC}, {".sst", syscall.EDQUOT},
		{"MANIFEST", syscall.EMFILE}, {".sst", syscall.ENOSPC}, {"MANIFEST", syscall.EDQUOT},
	} {
		room := i < 4
		g, m, failed := brickWithMapFault(t, c.part, c.errno)
		flushed := make(chan error, 1)
		go func() { flushed <- g.b.StepFlushMap() }()
		var tries [3]time.Time
		for i := range tries { // each but the first two after a pause
			select {
			case err := <-flushed:
				t.Fatalf("flushed on a full file system: %v", err)
			case tries[i] = <-m.tries:
			}
		}
		if d := tries[2].Sub(tries[0]); d < retryPause { // the first has cost the ballast
			t.Errorf("three tries within %v", d)
		}
		if room {
			m.errno.Store(0)
			if err := <-flushed; err != nil {
				t.Errorf("after there was room: %v", err)
			}
		} else {
			close(g.b.stop)
			if err := <-flushed; !vfs.Full(err) {
				t.Errorf("when closed: %v", err)
			}
		}
		if room {
			select {
			case err := <-failed:
				t.Errorf("the brick has failed: %v", err)
			default:
			}
			if err := g.verify(1, 1); err != nil {
				t.Error(err)
			}
		}
		m.errno.Store(0) // or it would try for ever
		g.b.Kill()
	}
}

// TestMapErrorFailsBrick checks that any other background error in Pebble fails only the brick, even if
// Pebble would exit the process.
func TestMapErrorFailsBrick(t *testing.T) {
	for _, part := range []string{".sst", "MANIFEST"} {
		g, _, failed := brickWithMapFault(t, part, syscall.EIO)
		if err := g.b.StepFlushMap(); err == nil {
			t.Errorf("%s: flushed", part)
		}
		if err := <-failed; !errors.Is(err, ErrFailed) {
			t.Errorf("%s: failed with %v", part, err)
		}
		if g.b.Failed() == nil {
			t.Errorf("%s: in service", part)
		}
		if err := g.b.Close(); err != nil && !errors.Is(err, journal.ErrFailed) {
			t.Errorf("%s: close: %v", part, err)
		}
	}
}
