package transfer

import (
	"errors"
	"testing"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// TestBaseSnapshotDeletedDuringListing checks that a listing of changes fails if the earlier snapshot is
// deleted, or replaced by one with the same name, after the last query has begun.
func TestBaseSnapshotDeletedDuringListing(t *testing.T) {
	testenv.PastLoss(t)
	node, ctx := loneNode(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for disk, replaced := range map[string]bool{"deleted": false, "replaced": true} {
		cut := []cluster.CutDisk{{Disk: disk, Snapshot: "one"}}
		must(node.CreateDisk(ctx, cluster.DiskSpec{Name: disk, Size: 1 << 20, BlockSize: 512}))
		must(node.Snapshots().Take(ctx, cut, nil))
		c, err := openContents(node, disk, api.Contents{Since: "one"})
		must(c, err)
		must(nil, <-volumetest.Write(c.volume, 0, volumetest.Pattern(1, 4096), false))
		for _, err = range c.changed(ctx, 0) {
			if err != nil {
				break
			}
			if must(nil, node.Snapshots().Delete(ctx, disk, "one")); replaced {
				must(node.Snapshots().Take(ctx, cut, nil))
			}
		}
		if refused, ok := errors.AsType[*api.Error](err); !ok || refused.Kind != api.NotFound {
			t.Errorf("the snapshot was %s, and the listing ends with %v", disk, err)
		}
	}
}
