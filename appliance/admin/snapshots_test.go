package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/cluster"
)

// TestDescribeAmongMany checks that describing one disk or snapshot does not get more expensive with the
// number of others, measured in allocations, that lists give the same description, and that a
// search works if there are too many to list.
func TestDescribeAmongMany(t *testing.T) {
	const disks, snapshots = 50, 20
	a, ctx := loneService(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cut := make([]cluster.CutDisk, disks)
	for i := range cut {
		cut[i].Disk = fmt.Sprint("d", i)
		must(a.node.CreateDisk(ctx, cluster.DiskSpec{Name: cut[i].Disk, Size: 1 << 20, BlockSize: 512}))
	}
	for n := range snapshots {
		for i := range cut {
			cut[i].Snapshot = fmt.Sprint("s", n)
		}
		must(a.node.Snapshots().Take(ctx, cut, nil))
	}
	must(a.node.CreateDisk(ctx, cluster.DiskSpec{Name: "clone", FromDisk: "d7", FromSnapshot: "s3"}))

	var snapshot api.Snapshot
	var clone api.Disk
	for what, f := range map[string]func(){
		"a disk":     func() { must(a.api.Disk(ctx, "d7")) },
		"a clone":    func() { clone, _ = a.api.Disk(ctx, "clone") },
		"a snapshot": func() { snapshot, _ = a.api.Snapshot(ctx, "d7", "s3") },
	} {
		if n := testing.AllocsPerRun(20, f); n > disks*snapshots*3/4 { // the race detector adds some
			t.Errorf("%s among %d snapshots takes %v allocations", what, disks*snapshots, n)
		}
	}
	if clone.From != "d7@s3" || snapshot.Parent != "d7@s2" || !slices.Equal(snapshot.Clones, []string{"clone"}) {
		t.Errorf("%+v\n%+v", clone, snapshot)
	}
	var all []api.Snapshot
	if n := testing.AllocsPerRun(3, func() { all, _ = a.api.Snapshots(ctx, "") }); n > 10*disks*snapshots {
		t.Errorf("a list of %d snapshots takes %v allocations", len(all), n)
	}
	if !slices.ContainsFunc(all, func(s api.Snapshot) bool { return fmt.Sprintf("%#v", s) == fmt.Sprintf("%#v", snapshot) }) || len(all) != disks*snapshots {
		t.Errorf("%d snapshots, and none is %+v", len(all), snapshot)
	}

	defer func(was int) { maxListed = was }(maxListed)
	maxListed = disks
	if _, err := a.api.Snapshots(ctx, ""); err == nil || !strings.Contains(err.(*api.Error).Advice, "snapshot list DISK") {
		t.Errorf("a list that is too long: %v", err)
	}
	searches := map[api.SnapshotSearch]int{{Name: "s3"}: disks, {Cut: snapshot.Cut}: disks, {Name: "s4", Cut: snapshot.Cut}: 0, {Cut: "x"}: -1, {}: -1}
	for q, want := range searches {
		found, err := a.api.FindSnapshots(ctx, q)
		if (err != nil) != (want < 0) || len(found) != max(want, 0) || want > 0 && found[0].String() != "d0@s3" {
			t.Errorf("%+v finds %d snapshots, want %d: %v", q, len(found), want, err)
		}
	}
}
