package cluster

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// cacheRig is a cluster of three nodes with a write-back disk that is written through the first node. Time is
// virtual, so a cached write stays cached until something flushes it or the test waits.
type cacheRig struct {
	*memCluster
	tag uint64 // identifies the data of the last write
}

// cachedBlocks is the number of blocks that cacheRig writes, each in another MiB and so in another link.
const cachedBlocks = 12

func newCacheRig(t *testing.T, home placement.NodeID) *cacheRig {
	r := &cacheRig{memCluster: newMemCluster(t, 3, 1)}
	spec := DiskSpec{Name: "d", Size: 1 << 30, BlockSize: 4096, Scheme: "stripe", WriteBack: true, Home: home}
	if _, err := r.nodes[0].CreateDisk(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	for i := range r.nodes {
		r.volume(i, "d")
	}
	r.write()
	<-time.After(3 * time.Second) // a node begins to cache when all leases include the disk
	return r
}

// write writes new data to all blocks.
func (r *cacheRig) write() {
	r.t.Helper()
	r.tag++
	for i := range uint64(cachedBlocks) {
		if err := <-volumetest.Write(r.volume(0, "d"), i<<20, volumetest.Pattern(r.tag+i<<20, 4096), false); err != nil {
			r.t.Fatal(err)
		}
	}
}

// lost cuts the power of the first node, restarts it, and counts the blocks that lack the last write.
func (r *cacheRig) lost() (n int) {
	r.t.Helper()
	r.kill(0)
	r.start(0)
	r.whole(0)
	for i := range uint64(cachedBlocks) {
		got := <-volumetest.Read(r.volume(0, "d"), i<<20, 4096)
		if got.Err != nil {
			r.t.Fatal(got.Err)
		}
		if !bytes.Equal(got.Data, volumetest.Pattern(r.tag+i<<20, 4096)) {
			n++
		}
	}
	return n
}

func (r *cacheRig) flush(i int) error { return <-volumetest.Flush(r.volume(i, "d")) }

func (r *cacheRig) setWriteBack(i int, on bool) error {
	_, err := r.nodes[i].UpdateDisk(r.t.Context(), "d", DiskChange{WriteBack: &on})
	return err
}

// TestFlushCoversAllNodes writes through one node, does something through another that must make the writes
// durable, and cuts the power of the first.
func TestFlushCoversAllNodes(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, x := range []struct {
		name string
		home placement.NodeID
		then func(*cacheRig) error
		lost int
	}{
		{"nothing", 1, func(*cacheRig) error { return nil }, cachedBlocks}, // shows that the writes are cached
		{"flush", 1, func(r *cacheRig) error { return r.flush(1) }, 0},
		{"write-through", 1, func(r *cacheRig) error { return r.setWriteBack(1, false) }, 0},
		{"snapshot", 1, func(r *cacheRig) error {
			_, err := r.nodes[1].Snapshots().Take(r.t.Context(), []CutDisk{{Disk: "d", Snapshot: "s"}}, nil)
			return err
		}, 0},
		// If other nodes hold parts of the disk, it survives the node, and a flush may come after the node's death.
		{"spread disk", 0, func(*cacheRig) error { return nil }, 0},
	} {
		t.Run(x.name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				r := newCacheRig(t, x.home)
				r.write()
				if err := x.then(r); err != nil {
					t.Fatal(err)
				}
				if n := r.lost(); n != x.lost {
					t.Errorf("%d of %d writes are lost, want %d", n, cachedBlocks, x.lost)
				}
			})
		})
	}
}

// TestFlushNeedsTheCachingNode checks that nothing claims durability while the node with the cache is cut off or dead.
func TestFlushNeedsTheCachingNode(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, flushNeedsTheCachingNode)
}

func flushNeedsTheCachingNode(t *testing.T) {
	r := newCacheRig(t, 1)
	r.write()
	r.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Flush })
	if err := r.flush(1); !volume.Unavailable(err) {
		t.Errorf("a flush that cannot reach the cache: %v", err)
	}
	if err := r.setWriteBack(1, false); !errors.Is(err, change.ErrNotYet) {
		t.Errorf("a change to write-through that cannot reach the cache: %v", err)
	}
	r.kill(0)
	r.net.lose(nil)
	if err := r.flush(2); !volume.Unavailable(err) {
		t.Errorf("a flush after that change, while the node is dead: %v", err)
	}
	r.start(0)
	if err := r.setWriteBack(1, false); err != nil {
		t.Errorf("the repeated change: %v", err)
	}
	var flushes atomic.Int32
	r.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.Flush {
			flushes.Add(1)
		}
		return false
	})
	if err := r.flush(1); err != nil || flushes.Load() != 0 {
		t.Errorf("a flush of the write-through disk: %v, %d messages", err, flushes.Load())
	}
}

// TestWriteBackAtTheDrivesPace checks that a host that is faster than the drive does not wait for the whole write cache.
func TestWriteBackAtTheDrivesPace(t *testing.T) {
	testenv.NoRace(t) // its drive holds hundreds of MiB in memory
	virtual(t, writeBackAtTheDrivesPace)
}

func writeBackAtTheDrivesPace(t *testing.T) {
	c, classes := newMixedClusterOf(t, 1, onHardDisk), placement.OneClass("ssd")
	spec := DiskSpec{Name: "d", Size: 1 << 30, BlockSize: 4096, Scheme: "stripe", WriteBack: true, Classes: &classes}
	if _, err := c.nodes[0].CreateDisk(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	v := c.volume(0, "d")
	c.rest()
	took := hostLoad{write: true, bytes: 1 << 20, depth: 4, span: 1 << 30}.run(t, v, func(n int) bool { return n < 96 })
	// The drive takes 2 ms for the commands in flight, and 32 ms for a full cache.
	if took[0] != 0 || took[len(took)-1] > 10*time.Millisecond {
		t.Errorf("writes took %v to %v; the first should be cached, and none should wait for the whole cache", took[0], took[len(took)-1])
	}
}
