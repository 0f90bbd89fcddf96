package disks_test

import (
	"testing"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	. "petal/cluster/meta/metatest"
)

// TestOldSnapshotsKeepTheirServers checks that a node cannot be removed while it has shards of a snapshot
// from before a change of scheme.
func TestOldSnapshotsKeepTheirServers(t *testing.T) {
	s := With(t, Sharded(t, 3, "parity:2+1", 8), DrainOf("n3"), DiskOf("b", 2, "mirror"))
	old := &disks.Snapshot{Disk: s.Disk("b").ID, Name: "old", Family: s.Disk("a").Family, Epoch: 1}
	s = With(t, s, DeleteCmd("a"))
	s.PutSnapshot(old)
	Refused(t, s, LeaveCmd("n3"), change.ErrInUse, "disks b")
}
