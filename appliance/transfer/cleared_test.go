package transfer

import (
	"strings"
	"testing"
	"time"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestBackupLearnsOfClearedLoss checks that only the first backup after a loss is told of it, also in a replica.
func TestBackupLearnsOfClearedLoss(t *testing.T) {
	testenv.PastLoss(t)
	ctx, node := t.Context(), loneNode(t)
	d := must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	plan, created := &plans.BackupPlan{Schedule: &plans.Schedule{Disks: []meta.ID{d.ID}}}, time.Now()
	backUp := func(name string, want bool, labels ...string) {
		t.Helper()
		created = created.Add(time.Minute)
		cut := cluster.CutDisk{Disk: "data", Snapshot: name, OfCut: meta.ID{name[0]}, Created: created}
		x := must(node.Snapshots().Take(ctx, []cluster.CutDisk{cut}, labels)).Snapshot(d.ID, name)
		if got := (&backuper{node: node}).source(ctx, plan, x, nil).AfterLoss; got != want {
			t.Errorf("snapshot %s follows a loss: %t", name, got)
		}
		plan.Sent = x.Cut
	}
	backUp("a", false)
	must(node.Propose(ctx, meta.Command(&metapb.Note{Kind: "loss", Text: "lost", Lost: []*metapb.SeenLink{{Gmap: node.State().Family(d.Family).GMap}}})))
	must(node.UpdateDisk(ctx, "data", cluster.DiskChange{ClearLoss: true}))
	backUp("b", true)
	backUp("c", false)
	backUp("d", true, clearedLabel)
	backUp("e", false)
}

// TestKeptForLoss writes each snapshot as a letter, and those with a label as capitals.
func TestKeptForLoss(t *testing.T) {
	testenv.PastLoss(t)
	for _, x := range []struct {
		list string
		age  time.Duration
		want string
	}{{"abc", 0, ""}, {"ABc", 0, ""}, {"abCDe", 0, "bD"}, {"abCDe", disks.WeakeningDelay, "b"}} {
		kept := keptForLoss(strings.Split(x.list, ""), func(s string) bool { return s < "a" }, func(string) time.Duration { return x.age })
		if got := strings.Join(kept, ""); got != x.want {
			t.Errorf("%+v: %q stay", x, got)
		}
	}
	ages := map[string]time.Duration{"a": 2 * time.Hour, "B": 1000 * disks.WeakeningDelay, "c": time.Hour}
	kept := keptForLoss([]string{"a", "B", "c"}, func(s string) bool { return s < "a" }, func(s string) time.Duration { return ages[s] })
	if len(kept) != 2 {
		t.Errorf("if the labelled snapshot has a date long past, %q stay", kept)
	}
}
