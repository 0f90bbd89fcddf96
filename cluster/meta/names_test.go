package meta_test

import (
	"errors"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

// TestNameTakenBeforeApply checks a command whose proposer has not yet seen that another disk has taken the name.
func TestNameTakenBeforeApply(t *testing.T) {
	testenv.PastLoss(t)
	seen := With(t, ClusterOf(t, 1), SizedDisk("a", 1, 1<<20), SizedDisk("b", 2, 1<<20))
	ctx, cmd := meta.BindNames(t.Context(), seen.Disk("a"), nil), DeleteCmd("a")
	if err := seen.Prepare(ctx, cmd); err != nil {
		t.Fatal(err)
	}
	if With(t, seen, cmd).Disk("a") != nil {
		t.Error("the disk that was meant has not been deleted")
	}
	taken := With(t, seen, meta.Command(&metapb.UpdateDisk{Name: "a", Rename: "c"}), meta.Command(&metapb.UpdateDisk{Name: "b", Rename: "a"}))
	Refused(t, taken, cmd, change.ErrInUse, "another disk")

	// Older nodes would ignore the names, so only the proposer checks them.
	if _, err := AtRelease(seen, 4).Apply(cmd); err == nil {
		t.Error("a cluster with older nodes accepts bound names")
	}
	cmd = DeleteCmd("a")
	if err := AtRelease(taken, 4).Prepare(ctx, cmd); !errors.Is(err, change.ErrInUse) || cmd.Names != nil {
		t.Errorf("with older nodes: %v, and the command is %v", err, cmd)
	}
}

// TestSnapshotNameTakenBeforeApply checks a deletion whose proposer has not yet seen that another snapshot has taken the name.
func TestSnapshotNameTakenBeforeApply(t *testing.T) {
	testenv.PastLoss(t)
	seen := With(t, ClusterOf(t, 1), SizedDisk("a", 1, 1<<20))
	seen = MustCut(t, seen, "a", &metapb.CutDisk{Snapshot: "old"}, 1)
	seen = MustCut(t, seen, "a", &metapb.CutDisk{Snapshot: "new"}, 2)
	d, cmd := seen.Disk("a"), meta.Command(&metapb.DeleteSnapshot{Disk: "a", Name: "old"})
	if err := seen.Prepare(meta.BindSnapshot(t.Context(), d, seen.Snapshot(d.ID, "old")), cmd); err != nil {
		t.Fatal(err)
	}
	if With(t, seen, cmd).Snapshot(d.ID, "old") != nil {
		t.Error("the snapshot that was meant has not been deleted")
	}
	renamed := With(t, seen, meta.Command(&metapb.RenameSnapshot{Disk: "a", Name: "old", To: "kept"}))
	Refused(t, renamed, cmd, change.ErrNotFound)
	taken := With(t, renamed, meta.Command(&metapb.RenameSnapshot{Disk: "a", Name: "new", To: "old"}))
	Refused(t, taken, cmd, change.ErrInUse, "another snapshot")
}
