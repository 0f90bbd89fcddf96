package cluster

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

var dayGiB = flag.Int("daygib", 0, "run TestDayOfALargeCluster with 96 bricks and 300 disks, which hold this many GiB")

// hostMiB is the part of each disk to which manyHosts writes.
const hostMiB = placement.MaxLinks

// manyHosts writes single blocks all over many disks, and remembers them.
type manyHosts struct {
	*memCluster
	disks   int
	rng     *rand.Rand
	written map[[2]int]uint64 // the last tag, by disk and MiB
	tag     uint64
}

func (h *manyHosts) write() {
	disk, mib := int(h.tag)%h.disks, h.rng.IntN(hostMiB)
	h.tag++
	if err := <-volumetest.Write(h.volume(disk%2, fmt.Sprint("d", disk)), uint64(mib)<<20, volumetest.Pattern(h.tag, placement.BlockSize), false); err != nil {
		h.t.Errorf("writing disk %d at %d MiB: %v", disk, mib, err)
	}
	h.written[[2]int{disk, mib}] = h.tag
}

// during writes to each disk every five seconds, through the first two nodes, while an event takes place, and then verifies all disks.
func (h *manyHosts) during(name string, event func()) {
	var host sync.WaitGroup
	stop, began := make(chan struct{}), time.Now()
	host.Go(func() {
		for !h.t.Failed() {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Second / time.Duration(h.disks)):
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

// TestDayOfALargeCluster takes a cluster with a pool of placements through a day's events, while hosts write to all its disks. With
// -daygib 2048, it takes 35 minutes of CPU time and 10 GiB of memory.
func TestDayOfALargeCluster(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	nodes, bricks, count, stored := 4, 8, 30, 1<<30
	if *dayGiB > 0 {
		nodes, bricks, count, stored = 8, 12, 300, *dayGiB<<30
	}
	virtual(t, func(t *testing.T) {
		drives := func(_ int, o *Options) { hollowBricks(o, bricks, hollowJournal) }
		c := newMemClusterWith(t, nodes, 1, drives)
		h := &manyHosts{memCluster: c, disks: count, rng: rand.New(rand.NewPCG(1, 2)), written: map[[2]int]uint64{}}
		var names []string
		for i := range count {
			names = append(names, fmt.Sprint("d", i))
			_, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: names[i], Size: 1 << 40, BlockSize: 4096})
			c.must(err)
		}
		if c.whole(0); len(c.nodes[0].State().GMaps()) < 2 {
			t.Fatal("the cluster has no pool")
		}
		chunks := stored/placement.ChunkSize/2/count + 1
		c.inflateDisks(hostMiB<<20/placement.ChunkSize, chunks, 1, names...)
		t.Logf("%d bricks hold %d GiB in %d links", nodes*bricks, 2*count*chunks*placement.ChunkSize>>30, len(c.nodes[0].State().Links()))
		last := nodes - 1
		h.during("hourly snapshots that expire", func() {
			for hour := range 3 {
				for _, name := range names {
					_, err := c.nodes[0].Snapshots().Take(t.Context(), []CutDisk{{Disk: name, Snapshot: fmt.Sprint("h", hour)}}, nil)
					if c.must(err); hour == 2 {
						c.must(c.nodes[0].Snapshots().Delete(t.Context(), name, "h0"))
					}
				}
				<-time.After(5 * time.Second)
			}
			c.reach(func(s *meta.State) bool {
				return !slices.ContainsFunc(s.Families(), func(f *disks.Family) bool { return len(slices.Collect(f.Epochs())) > 3 })
			})
		})
		h.during("the loss of a drive", func() {
			c.nodes[2].more[0].disk.Stop(errors.New("the drive has failed"))
			c.reach(func(s *meta.State) bool { return len(s.PartsOn(3, 1)) == 0 })
		})
		h.during("a power failure of a node", func() {
			c.kill(last)
			c.without(last)
			c.start(last)
			c.reach(func(*meta.State) bool { return true })
		})
		h.during("a dead node and a new one", func() {
			c.kill(last)
			c.without(last)
			c.addMachine(1, drives)
			c.join(nodes)
			c.reach(func(s *meta.State) bool {
				return len(s.PartsOf(c.nodes[last].id)) == 0 && len(s.PartsOf(c.nodes[nodes].id)) > 0
			})
		})
		for _, name := range names[:10] { // a chunk that a move has lost would read as zeros too, so it must be mapped
			found := 0
			steps := c.steps(func() {
				for v, at := c.volume(0, name), placement.Chunk(hostMiB<<20/placement.ChunkSize); uint64(at)*placement.ChunkSize < v.Size(); {
					some, next, err := v.Changed(0, at)
					c.must(err)
					at, found = next, found+len(some)
				}
			})
			if t.Logf("listing disk %s took %.2f steps for each chunk", name, steps/float64(chunks)); found != chunks {
				t.Errorf("it has %d of its %d hollow chunks", found, chunks)
			}
		}
	})
}
