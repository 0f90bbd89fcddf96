package cluster

import (
	"fmt"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

func (d *modelled) snapshot(name string) {
	d.t.Helper()
	_, err := d.nodes[0].Snapshots().Take(d.t.Context(), []CutDisk{{Disk: "data", Snapshot: name}}, nil)
	d.must(err)
}

func (d *modelled) deleteSnapshots(names ...string) {
	d.t.Helper()
	for _, name := range names {
		d.must(d.nodes[0].Snapshots().Delete(d.t.Context(), "data", name))
	}
}

// hasEpochs waits until the disk's family has n epochs, which means that the others are merged and freed.
func (d *modelled) hasEpochs(n int) {
	d.t.Helper()
	d.reaches("epochs, summed over the nodes", n*len(d.up()), func(s *memMachine) int { return s.State().Family(d.family).EpochCount() })
}

// TestDeletedSnapshotsDoNotCount creates and deletes more snapshots than a disk may have while one of three nodes
// is down. Snapshots, clones and rollbacks keep working, and the node frees the space when it returns.
func TestDeletedSnapshotsDoNotCount(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t) // the other tests of this file take the same steps under the detector, without the repetitions
	virtual(t, deletedSnapshotsDoNotCount)
}

func deletedSnapshotsDoNotCount(t *testing.T) {
	const size = 1 << 20
	d := newModelled(t, 3, "mirror3", size, 0)
	d.snapshot("first")
	first := slices.Clone(d.want)
	d.write(0, size)
	d.snapshot("0") // the node that will be down holds data of this snapshot
	d.takes(3*2*size, 0)
	d.kill(2)
	d.without(2)
	d.mergeWithout(2)
	for i := 1; i < disks.MaxSnapshots+20; i++ {
		if i%32 == 0 {
			d.write(i/32%16*placement.ChunkSize, placement.ChunkSize)
		}
		d.snapshot(fmt.Sprint(i))
		d.deleteSnapshots(fmt.Sprint(i - 1))
	}
	if s := d.nodes[0].State(); s.SnapshotsLeft(s.Disk("data")) != disks.MaxSnapshots-2 {
		t.Errorf("with two snapshots, %d more are possible", s.SnapshotsLeft(s.Disk("data")))
	}
	d.hasEpochs(3)
	d.holds("data", d.want)
	d.propose(&metapb.CreateDisk{Id: make([]byte, 16), Name: "clone", FromDisk: "data", FromSnapshot: fmt.Sprint(disks.MaxSnapshots + 19)})
	_, err := d.nodes[0].Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", BackTo: "first"}}, nil)
	d.must(err)

	d.start(2)
	d.whole(0)
	d.holds("clone", d.want)
	d.holds("data", first)
	d.propose(&metapb.DeleteDisk{Name: "clone"})
	d.deleteSnapshots(fmt.Sprint(disks.MaxSnapshots + 19))
	d.takes(3*size, 0)
}

// TestMissedDropIsFreed partitions a node while a snapshot is deleted, until the others have forgotten its
// epoch. The node must free the space without a restart.
func TestMissedDropIsFreed(t *testing.T) { virtual(t, missedDropIsFreed) }

func missedDropIsFreed(t *testing.T) {
	const size = 1 << 20
	d := newModelled(t, 3, "mirror3", size, 0)
	d.snapshot("one")
	first := slices.Clone(d.want)
	d.write(0, size)
	d.takes(3*2*size, 0)
	isolate := func(on bool) {
		d.net.cut(1, 3, on)
		d.net.cut(2, 3, on)
	}
	isolate(true)
	d.without(2)
	_, err := d.nodes[0].Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", BackTo: "one"}}, nil)
	d.must(err)
	eventually(t, d.nodes[0].Node, func(s *meta.State) bool { return s.Family(d.family).EpochCount() == 2 })
	isolate(false)
	d.takes(3*size, 0)
	d.whole(0)
	d.holds("data", first)
}

// TestDropOutlastsARestart restarts a node that has freed a deleted disk, while a node that is down still has the data and
// could send it later. The brick must ignore such data as it did before the restart. The simulator has a seed for an epoch.
func TestDropOutlastsARestart(t *testing.T) { virtual(t, dropOutlastsARestart) }

func dropOutlastsARestart(t *testing.T) {
	d := newModelled(t, 3, "mirror3", 1<<20, 0)
	d.kill(2)
	d.without(2)
	d.propose(&metapb.DeleteDisk{Name: "data"})
	eventually(t, d.nodes[0].Node, func(s *meta.State) bool { return len(s.Family(d.family).Freed) == 2 })
	d.kill(1)
	d.start(1)
	d.reaches("bricks that ignore the deleted disk", 2, func(s *memMachine) int {
		if s.storage.Load().bricks[0].HasDropped(placement.Key{Family: d.family}) {
			return 1
		}
		return 0
	})
}
