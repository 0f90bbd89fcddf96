package cluster

import (
	"bytes"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestDeletedSnapshotsTakeNothing checks that a largely overwritten disk whose snapshots were deleted takes
// no more space than a disk that never had any. With a clone, this holds once both have been overwritten.
func TestDeletedSnapshotsTakeNothing(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, deletedSnapshotsTakeNothing)
}

func deletedSnapshotsTakeNothing(t *testing.T) {
	const size = 2 << 20
	c := newMemCluster(t, 3, 1)
	n := c.nodes[1].Node
	write := func(disk string, tag uint64, off, length int) {
		t.Helper()
		if err := <-volumetest.Write(c.volume(0, disk), uint64(off), volumetest.Pattern(tag, length), false); err != nil {
			t.Fatal(err)
		}
	}
	snapshot := func(name string) {
		t.Helper()
		if _, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: name}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	remove := func(name string) {
		t.Helper()
		if err := n.Snapshots().Delete(t.Context(), "data", name); err != nil {
			t.Fatal(err)
		}
	}
	takes := func(disk string, want int64) {
		t.Helper()
		for began := time.Now(); ; <-time.After(time.Second) {
			sum := int64(0)
			for _, m := range c.nodes {
				sum += m.storage.Load().bricks[0].Usage(m.State().Disk(disk).Family, 0)
			}
			if sum == want {
				return
			}
			if time.Since(began) > 5*time.Minute {
				t.Fatalf("disk %s takes %d bytes, not %d", disk, sum, want)
			}
		}
	}
	for _, name := range []string{"plain", "data"} {
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: size, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
		write(name, 1, 0, size)
	}
	want := volumetest.Pattern(1, size)
	snapshot("one")
	write("data", 2, 0, size/2)
	copy(want, volumetest.Pattern(2, size/2))
	snapshot("two")
	remove("one")
	remove("two")
	const part = 6 * placement.BlockSize
	for off := 0; off < size; off += 2 * placement.ChunkSize {
		write("data", 3, off, part)
		copy(want[off:], volumetest.Pattern(3, part))
	}
	takes("plain", 2*size) // it has two copies
	takes("data", 2*size)
	if r := <-volumetest.Read(c.volume(2, "data"), 0, size); r.Err != nil || !bytes.Equal(r.Data, want) {
		t.Fatalf("the disk does not hold what was written: %v", r.Err)
	}

	snapshot("three")
	clone := &metapb.CreateDisk{Id: make([]byte, 16), Name: "clone", FromDisk: "data", FromSnapshot: "three"}
	if err := n.Submit(t.Context(), clone); err != nil {
		t.Fatal(err)
	}
	remove("three")
	for i := range uint64(2) {
		write("data", 4+i, 0, size)
		write("clone", 6+i, 0, size)
	}
	takes("data", 2*2*size)
}
