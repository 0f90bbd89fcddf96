package cluster

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/snapshot"
)

// TestCutOutlivesADisk: a disk that is deleted while it is held does not keep the others from being
// cut, although nobody answers the barrier that names it.
func TestCutOutlivesADisk(t *testing.T) { virtual(t, cutOutlivesADisk) }

func cutOutlivesADisk(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	n, names := c.nodes[0].Node, []string{"first", "kept", "last"}
	var disks []CutDisk
	for _, name := range names {
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512}); err != nil {
			t.Fatal(err)
		}
		disks = append(disks, CutDisk{Disk: name, Snapshot: "s"})
	}
	config := n.snapshotConfig()
	config.Propose = func(cmd *metapb.Command, done func(*meta.State, error)) {
		if cmd.GetHold() == nil {
			n.ProposeAsync(cmd, done)
			return
		}
		go func() { // the cut learns of its hold only when all nodes know that the disk is deleted
			held, err := n.Propose(t.Context(), cmd)
			if err == nil {
				_, err = n.Propose(t.Context(), meta.Command(&metapb.DeleteDisk{Name: "last"}))
			}
			for _, x := range c.nodes {
				eventually(t, x.Node, func(s *meta.State) bool { return err != nil || s.Index() > held.Index() && s.Disk("last") == nil })
			}
			done(held, err)
		}()
	}
	s, err := snapshot.New(config).Take(t.Context(), disks, nil)
	if err != nil || s.Disk("last") != nil || s.SnapshotCount() != 2 {
		t.Fatalf("the other disks have no snapshots: %v", err)
	}
}
