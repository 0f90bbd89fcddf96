package cluster

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/snapshot"
	"petal/tools/testenv"
)

// A temporary snapshot stays for as long as it is reserved. It is deleted when it is released, when its owner restarts,
// and when its owner stays down.
func TestTemporarySnapshots(t *testing.T) {
	testenv.CI(t)
	virtual(t, temporarySnapshots)
}

func temporarySnapshots(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	watcher := c.nodes[1].Node
	d, err := watcher.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	if err != nil {
		t.Fatal(err)
	}
	for _, end := range []func(snapshot.Temporary){
		func(x snapshot.Temporary) { x.Release() },
		func(snapshot.Temporary) { c.kill(2); c.start(2) },
		func(snapshot.Temporary) { c.kill(2) },
	} {
		c.settled()
		owner := c.nodes[2].Node
		eventually(t, owner, func(s *meta.State) bool { return s.Disk("data") != nil })
		x := owner.Snapshots().Reserve("export")
		if _, err := owner.Snapshots().Take(t.Context(), []CutDisk{{Disk: "data", Snapshot: x.Name}}, []string{x.Label}); err != nil {
			t.Fatal(err)
		}
		<-time.After(20 * time.Second) // virtual time, and longer than the snapshots of finished copies stay
		if watcher.State().Snapshot(d.ID, x.Name) == nil {
			t.Fatal("a snapshot that is still reserved was deleted")
		}
		end(x)
		eventually(t, watcher, func(s *meta.State) bool { return s.SnapshotCount() == 0 })
	}
}
