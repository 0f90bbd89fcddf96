package cluster

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestCutOutlivesADisk: a disk that is deleted while it is held does not keep the others from being
// cut, although nobody answers the barrier that names it.
func TestCutOutlivesADisk(t *testing.T) { virtual(t, cutOutlivesADisk) }

func cutOutlivesADisk(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	n, names := c.nodes[0].Node, []string{"first", "kept", "last"}
	id := n.newID()
	hold, cut := &metapb.Hold{Cut: id[:]}, &diskCut{n: n, cmd: &metapb.Cut{Cut: id[:]}}
	for _, name := range names {
		d, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512})
		if err != nil {
			t.Fatal(err)
		}
		hold.Disks, cut.disks = append(hold.Disks, d.ID[:]), append(cut.disks, d.ID)
		cut.cmd.Disks = append(cut.cmd.Disks, &metapb.CutDisk{Disk: d.ID[:], Snapshot: "s"})
	}
	held, err := n.Propose(t.Context(), meta.Command(hold))
	if err == nil {
		_, err = n.Propose(t.Context(), meta.Command(&metapb.DeleteDisk{Name: "last"}))
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range c.nodes {
		eventually(t, x.Node, func(s *meta.State) bool { return s.Index() > held.Index() && s.Disk("last") == nil })
	}
	s, err := waitFor(t.Context(), func(done func(*meta.State, error)) {
		cut.done = done
		cut.settle(held)
	})
	if err != nil || s.Snapshot(cut.disks[0], "s") == nil || s.Snapshot(cut.disks[1], "s") == nil {
		t.Fatalf("the other disks have no snapshots: %v", err)
	}
}
