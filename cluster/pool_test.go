package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/brick/hollow"
	"petal/cluster/meta"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// manyHosts writes single blocks all over many disks, and remembers them.
type manyHosts struct {
	*memCluster
	disks   int
	rng     *rand.Rand
	written map[[2]int]uint64 // the last tag, by disk and MiB
	tag     uint64
}

func (h *manyHosts) write() {
	disk, mib := h.rng.IntN(h.disks), h.rng.IntN(placement.MaxLinks)
	h.tag++
	if err := <-volumetest.Write(h.volume(disk%2, fmt.Sprint("d", disk)), uint64(mib)<<20, volumetest.Pattern(h.tag, placement.BlockSize), false); err != nil {
		h.t.Errorf("writing disk %d at %d MiB: %v", disk, mib, err)
	}
	h.written[[2]int{disk, mib}] = h.tag
}

// during writes through the first two nodes while an event takes place, and then verifies all disks.
func (h *manyHosts) during(name string, event func()) {
	var host sync.WaitGroup
	stop, began := make(chan struct{}), time.Now()
	host.Go(func() {
		for !h.t.Failed() {
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Millisecond):
				h.write()
			}
		}
	})
	func() {
		defer host.Wait()
		defer close(stop)
		event()
	}()
	for _, m := range h.nodes {
		if m.Node != nil {
			m.cache.Clear()
		}
	}
	for at, tag := range h.written {
		got := <-volumetest.Read(h.volume(1-at[0]%2, fmt.Sprint("d", at[0])), uint64(at[1])<<20, placement.BlockSize)
		if got.Err != nil || !bytes.Equal(got.Data, volumetest.Pattern(tag, placement.BlockSize)) {
			h.t.Fatalf("after %s, disk %d is wrong at %d MiB: %v", name, at[0], at[1], got.Err)
		}
	}
	h.t.Logf("%s took %v; %d blocks are right", name, time.Since(began).Round(time.Second), len(h.written))
}

// await waits, in virtual time, until all links are complete and a condition holds.
func (h *manyHosts) await(what string, holds func(*meta.State) bool) {
	for began := time.Now(); !holds(h.nodes[0].State()) || !whole(h.nodes[0].State()); <-time.After(time.Second) {
		if time.Since(began) > 20*time.Minute || h.t.Failed() {
			h.t.Fatalf("it never happens that %s", what)
		}
	}
}

// TestPoolSurvivesFailures runs a cluster with so many bricks that it has a pool of placements.
func TestPoolSurvivesFailures(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T) {
		const nodes, bricks, disks = 4, 8, 30
		c := newMemClusterWith(t, nodes, 1, func(_ int, o *Options) {
			o.Bricks = nil
			for i := range bricks {
				o.Bricks = append(o.Bricks, BrickOptions{Path: fmt.Sprint("/brick", i), Journal: 4 << 20})
			}
			o.brick = func(o *brick.Options) { o.FS, o.SegmentBytes = hollow.FS(o.FS, 16e12), 512<<10 }
		})
		h := &manyHosts{memCluster: c, disks: disks, rng: rand.New(rand.NewPCG(1, 2)), written: map[[2]int]uint64{}}
		for i := range disks {
			_, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: fmt.Sprint("d", i), Size: 1 << 40, BlockSize: 4096})
			c.must(err)
		}
		if c.whole(0); len(c.nodes[0].State().GMaps()) < 2 {
			t.Fatal("the cluster has no pool")
		}
		for range 1000 {
			h.write()
		}
		h.during("the loss of a drive", func() {
			c.nodes[2].more[0].disk.Stop(errors.New("the drive has failed"))
			h.await("the drive is replaced", func(s *meta.State) bool { return len(s.PartsOn(3, 1)) == 0 })
		})
		h.during("a power failure of a node", func() {
			c.kill(3)
			c.without(3)
			c.start(3)
			h.await("the node has caught up", func(*meta.State) bool { return true })
		})
	})
}
