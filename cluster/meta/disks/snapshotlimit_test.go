package disks_test

import (
	"errors"
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestSnapshotLimit checks what counts against the limit of snapshots. Before release 4, the disk itself and
// deleted snapshots count too, and a rollback needs room.
func TestSnapshotLimit(t *testing.T) {
	for release, counted := range map[uint32]bool{3: true, 4: false} {
		s := With(t, AtRelease(ClusterOf(t, 3), release), &metapb.Command{Kind: &metapb.Command_CreateDisk{
			CreateDisk: &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 1 << 20, BlockSize: 512}}})
		cut := func(c *metapb.CutDisk) error {
			d, next := *s.Disk("data"), Clone(s)
			err := CutInPlace(next, &d, c, meta.ID{}, nil)
			if err == nil {
				s = next
			}
			return err
		}
		for i := range map[uint32]int{3: disks.MaxSnapshots - 1, 4: disks.MaxSnapshots}[release] {
			if err := cut(&metapb.CutDisk{Snapshot: fmt.Sprint(i)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := cut(&metapb.CutDisk{Snapshot: "more"}); !errors.Is(err, change.ErrInUse) {
			t.Errorf("release %d: a snapshot beyond the limit: %v", release, err)
		}
		if err := cut(&metapb.CutDisk{BackTo: "7"}); (err != nil) != counted {
			t.Errorf("release %d: a rollback at the limit: %v", release, err)
		}
		s = With(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "8"}))
		if err := cut(&metapb.CutDisk{Snapshot: "more"}); (err != nil) != counted {
			t.Errorf("release %d: a snapshot in place of one that is not merged yet: %v", release, err)
		}
	}
}
