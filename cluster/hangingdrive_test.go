package cluster

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// hangingDrive is a cluster with a disk. The first drive of its first node can hang.
type hangingDrive struct {
	*modelled
	stall     stall
	testReads atomic.Int64
}

// These select the operations that hang. The callers of others may hold a mutex, and virtual time stands still while a goroutine waits for one.
func dataOps(op vfs.Op) bool {
	return (op.Kind == vfs.OpRead || op.Kind == vfs.OpWrite) && strings.HasPrefix(op.Name, "data/")
}
func allOps(op vfs.Op) bool { return op.Kind == vfs.OpRead || dataOps(op) }

// The journal of one of the node's two bricks is on an SSD.
const journalOnSSD, ownJournal = 0, 1

func newHangingDrive(t *testing.T, scheme string, journal int, hangs func(vfs.Op) bool) *hangingDrive {
	c, h := newWithSSD(t, 3, journal), &hangingDrive{}
	c.kill(0)
	usual := c.nodes[0].opt.brick
	c.nodes[0].opt.brick = func(o *brick.Options) {
		if usual(o); o.Path == "/brick" {
			faulty := vfs.NewFault(o.FS, nil, 0)
			faulty.OnOp = func(op vfs.Op) error {
				if op.Kind == vfs.OpRead && strings.HasPrefix(op.Name, "super") {
					h.testReads.Add(1)
				}
				if hangs(op) {
					h.stall.wait(op)
				}
				return nil
			}
			o.FS = faulty
		}
	}
	c.start(0)
	h.modelled = c.flushedDisk(scheme)
	return h
}

// readWithin reads the disk from the drives. Like a host, it repeats a command that ends with BUSY.
func (h *hangingDrive) readWithin(limit time.Duration) {
	for _, s := range h.nodes {
		s.cache.Clear()
	}
	began := time.Now()
	for err := volume.ErrBusy; err != nil; {
		if !errors.Is(err, volume.ErrBusy) || time.Since(began) > limit {
			h.t.Fatalf("after %v, the read fails: %v", time.Since(began), err)
		}
		err = (<-volumetest.Read(h.volume(0, "data"), 0, len(h.want))).Err
	}
	h.t.Logf("the read took %v", time.Since(began))
}

// writeSmall makes writes that wait only for the journal, and leaves the drive alone for some time.
func (h *hangingDrive) writeSmall(pause time.Duration) {
	for off := 0; off < len(h.want); off += 1 << 20 {
		h.write(off, placement.BlockSize)
	}
	<-time.After(pause)
}

func firstBrickFailed(s *meta.State) bool { return !s.Node(1).Brick(0).Failed.IsZero() }

// TestDriveHangsWithoutFlush checks the hangs that no flush waits for. Hosts must be served from the other copies, and the brick
// must be reported as failed only until the drive responds.
func TestDriveHangsWithoutFlush(t *testing.T) {
	testenv.Long(t)
	read, write := (*hangingDrive).readWithin, (*hangingDrive).writeSmall
	for _, c := range []struct {
		name, scheme string
		journal      int
		hangs        func(vfs.Op) bool
		use          func(*hangingDrive, time.Duration)
		limit        time.Duration
	}{
		{"reads", "mirror", ownJournal, allOps, read, 12 * time.Second},
		{"reads with parity", "parity:2+1", ownJournal, allOps, read, 12 * time.Second},
		{"reads behind a journal", "mirror", journalOnSSD, allOps, read, 12 * time.Second},
		{"some reads", "mirror", ownJournal, dataOps, read, 75 * time.Second},
		{"destaging", "mirror", journalOnSSD, allOps, write, 30 * time.Second},
		{"some destaging", "mirror", journalOnSSD, dataOps, write, 90 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				h := newHangingDrive(t, c.scheme, c.journal, c.hangs)
				answer := sync.OnceFunc(h.stall.begin())
				defer answer()
				reported := time.After(c.limit + 10*time.Second)
				c.use(h, c.limit)
				if <-reported; !firstBrickFailed(h.nodes[1].State()) {
					t.Fatal("the brick has not been reported")
				}
				h.holds("data", h.want)
				h.write(0, len(h.want))
				answer()
				h.until("the brick has returned", func(s *meta.State) bool { return !firstBrickFailed(s) && whole(s) })
				h.holds("data", h.want)
			})
		})
	}
}

// TestDriveHangsBriefly checks that an idle drive gets no test reads, and that reads which hang for five seconds cost no redundancy.
func TestDriveHangsBriefly(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		h := newHangingDrive(t, "mirror", journalOnSSD, allOps)
		h.testReads.Store(0)
		if <-time.After(20 * time.Second); h.testReads.Load() != 0 {
			t.Errorf("the idle drive has had %d test reads", h.testReads.Load())
		}
		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() {
			for range 2000 {
				if <-time.After(10 * time.Millisecond); !whole(h.nodes[1].State()) {
					t.Error("the brick has left a link")
					return
				}
			}
		})
		time.AfterFunc(5*time.Second, h.stall.begin())
		if h.readWithin(6 * time.Second); h.testReads.Load() != 1 {
			t.Errorf("the hanging drive has had %d test reads", h.testReads.Load())
		}
	})
}
