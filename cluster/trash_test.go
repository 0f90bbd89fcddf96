package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// trashCluster is a cluster whose trash is on.
type trashCluster struct{ *memCluster }

func newTrashCluster(t *testing.T, nodes int, keep time.Duration, capacity int64) trashCluster {
	return trashCluster{newMemClusterWith(t, nodes, 1, func(_ int, o *Options) { o.InitialTrash, o.Bricks[0].Capacity = &keep, capacity })}
}

func (c trashCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// fill creates a disk, and writes chunks to it until it holds the given bytes or a write fails.
func (c trashCluster) fill(name string, bytes uint64) (written uint64, err error) {
	_, err = c.nodes[0].CreateDisk(c.t.Context(), DiskSpec{Name: name, Size: 1 << 30, BlockSize: 4096})
	c.must(err)
	for v := c.volume(0, name); written < bytes; written += placement.ChunkSize {
		<-time.After(2 * time.Millisecond)
		if err := <-volumetest.Write(v, written, volumetest.Pattern(written, placement.ChunkSize), false); err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c trashCluster) entries() (names []string) {
	for _, d := range c.nodes[0].State().Trash() {
		names = append(names, d.Name)
	}
	return names
}

// TestTrashOutlastsFullBricks checks that a disk stays in the trash although it is deleted from full bricks and hosts want more space.
// Their writes succeed again once the trash is emptied.
func TestTrashOutlastsFullBricks(t *testing.T) {
	testenv.PastLoss(t)
	for nodes, capacity := range map[int]int64{1: 48 << 20, 2: 112 << 20} { // with two nodes, 64 MiB are reserved
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				c := newTrashCluster(t, nodes, time.Hour, capacity)
				n := c.nodes[0]
				room := n.Status().Bricks[0].Total - n.Status().Bricks[0].Kept
				if _, err := c.fill("old", 2*room); !errors.Is(err, syscall.ENOSPC) {
					t.Fatalf("the last write returned %v", err)
				}
				c.must(n.DeleteDisk(t.Context(), "old", false, false))
				<-time.After(time.Minute)
				if _, err := c.fill("refused", room/2); !errors.Is(err, syscall.ENOSPC) || fmt.Sprint(c.entries()) != "[old~1]" {
					t.Fatalf("the last write returned %v, and the trash holds %s", err, c.entries())
				}
				c.must(n.Submit(t.Context(), disks.EmptyTrash(metapb.EmptyTrash_REQUESTED, n.State().Trash())))
				<-time.After(time.Minute)
				_, err := c.fill("new", room/2)
				c.must(err)
			})
		})
	}
}

// TestTrashOutlivesRestarts checks that the contents before a rollback and a deleted disk survive a power failure, and that
// the entries expire.
func TestTrashOutlivesRestarts(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newTrashCluster(t, 3, time.Minute, 256<<20)
		_, err := c.fill("data", placement.ChunkSize)
		c.must(err)
		cut := func(x CutDisk) {
			_, err := c.nodes[0].Snapshots().Take(t.Context(), []CutDisk{x}, nil)
			c.must(err)
		}
		first, second := volumetest.Pattern(0, placement.ChunkSize), volumetest.Pattern(7, placement.ChunkSize)
		cut(CutDisk{Disk: "data", Snapshot: "s"})
		c.must(<-volumetest.Write(c.volume(0, "data"), 0, second, false))
		cut(CutDisk{Disk: "data", BackTo: "s"})
		c.must(c.nodes[0].DeleteDisk(t.Context(), "data", false, true))
		for i := range c.nodes {
			c.kill(i)
		}
		for i := range c.nodes {
			c.open(i)
		}
		for i := range c.nodes {
			c.leased(i)
		}
		c.settled()
		for i, want := range [][]byte{second, first} {
			name := fmt.Sprint("restored", i)
			c.must(c.nodes[0].Submit(t.Context(), &metapb.RestoreTrash{Entry: uint64(i + 1), Name: name}))
			if got := <-volumetest.Read(c.volume(0, name), 0, len(want)); got.Err != nil || !bytes.Equal(got.Data, want) {
				t.Errorf("%s has other contents (%v)", name, got.Err)
			}
			c.must(c.nodes[0].DeleteDisk(t.Context(), name, false, true))
		}
		if <-time.After(55 * time.Second); len(c.entries()) != 2 {
			t.Errorf("before the time has ended, the trash holds %s", c.entries())
		}
		if <-time.After(70 * time.Second); len(c.entries())+len(c.nodes[0].State().Families()) > 0 {
			t.Errorf("after the time has ended, the trash holds %s", c.entries())
		}
	})
}

// TestTrashIsOnBeforeServing checks that the trash of a new cluster is on when its node becomes ready. A deletion
// would otherwise be final.
func TestTrashIsOnBeforeServing(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		c := &memCluster{t: t, net: newMemNet(), began: time.Now()}
		c.addMachine(1, func(_ int, o *Options) { o.InitialTrash = new(time.Hour) })
		c.open(0)
		n := c.nodes[0]
		defer n.Close(t.Context())
		if <-n.Ready(); n.State().InitialTrash(time.Hour) != nil {
			t.Errorf("the trash is still off; error %v", n.Failed())
		}
	})
}

// TestTrashOfExistingCluster checks that a cluster that has disks, and whose trash has never been set, turns it on.
func TestTrashOfExistingCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := trashCluster{newMemClusterWith(t, 1, 1, func(int, *Options) {})}
		_, err := c.fill("data", placement.ChunkSize)
		c.must(err)
		c.kill(0)
		c.nodes[0].opt.InitialTrash = new(time.Hour)
		c.open(0)
		c.leased(0)
		c.must(c.nodes[0].DeleteDisk(t.Context(), "data", false, false))
		if got := fmt.Sprint(c.entries()); got != "[data~1]" {
			t.Errorf("the trash holds %s", got)
		}
	})
}
