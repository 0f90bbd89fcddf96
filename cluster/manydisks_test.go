package cluster

import (
	"fmt"
	"testing"

	"petal/cluster/meta/disks"
	"petal/tools/testenv"
)

// TestManyDisks checks that the work for a new state grows with the size of the change, not with the number
// of disks.
func TestManyDisks(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, manyDisks)
}

func manyDisks(t *testing.T) {
	const count = 1000
	n := newMemCluster(t, 1, 1).nodes[0].Node
	create := func(name string) *disks.Disk {
		d, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	for i := range count {
		d := create(fmt.Sprint("d", i))
		if _, err := n.Volume(d.ID); err != nil {
			t.Fatal(err)
		}
		n.Reservations(d.ID)
	}
	before := n.State()
	create("another")
	s := n.State()
	made := ownAllocations(func() { // one allocation for each volume that is notified
		n.coord.Apply(before)
		n.coord.Apply(s)
	})
	if made > count/5 { // the comparison also reports a few unchanged disks
		t.Errorf("adding or deleting one disk takes %v allocations", made)
	}
	if made = ownAllocations(func() { n.applyState(s) }); made > count/2 {
		t.Errorf("an unchanged state with %d disks takes %v allocations", count, made)
	}
}

// ownAllocations returns the allocations of a call of f. It takes the lowest of several counts, because a count includes other goroutines,
// such as the one that stores the cluster state on a brick.
func ownAllocations(f func()) float64 {
	least := testing.AllocsPerRun(1, f)
	for range 9 {
		least = min(least, testing.AllocsPerRun(1, f))
	}
	return least
}
