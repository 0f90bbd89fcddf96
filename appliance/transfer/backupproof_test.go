package transfer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestLastSoundChainStays checks that an expired chain stays until a later one has been read back and is intact, that a damaged cut
// is repeated only once, and that the backups of a disk without a plan are found.
func TestLastSoundChainStays(t *testing.T) {
	testenv.PastLoss(t)
	ctx, node := t.Context(), loneNode(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, recipient, _ := backup.NewKey()
	store := &plans.BackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}, Verify: true}
	ok(PrepareStore(ctx, node, store, NewStoreSecrets(), true))
	ok(node.Submit(ctx, store.Command(nil)))
	disk := must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})).ID
	plan := &plans.BackupPlan{ID: meta.ID{1}, Schedule: &plans.Schedule{Every: 24 * time.Hour, Disks: []meta.ID{disk}}, Store: "s", KeepFor: time.Hour}
	ok(node.Submit(ctx, plan.Command()))
	w := must(openWriter(node, node.State(), plan))
	w.Stopwatch = nil // the backups stand for those of an earlier process
	defer w.Store.Close()
	p := &prover{backuper: &backuper{node: node, log: slog.New(slog.DiscardHandler)}, searched: map[string]time.Time{}}

	at := time.Now().Add(-10 * 24 * time.Hour)
	w.Now = func() time.Time { return at }
	write := func(disk meta.ID, cut byte, damaged bool) {
		at = at.Add(24 * time.Hour)
		h := stream.Header{Disk: "d", Snapshot: "s", ID: fmt.Sprint(cut), Cut: meta.UUID(meta.ID{cut}), Size: 512, BlockSize: 512, Created: at}
		b := must(w.Write(ctx, backup.Source{DiskID: meta.UUID(disk), Contents: h.ID, HasBase: func(string) bool { return false },
			Unsound: unsoundChains(node.State(), "s", disk),
			Send: func(_ context.Context, _ string, _ uint64, to io.Writer) error {
				return must(stream.NewWriter(to, h)).End()
			}}))
		for _, file := range must(filepath.Glob(fmt.Sprintf("%s/data/*/%s/%010d-*/*/*.age", store.URL, b.DiskID, b.Sequence))) {
			if damaged {
				ok(os.WriteFile(file, make([]byte, must(os.Stat(file)).Size()), 0o600))
			}
		}
		for _, file := range must(filepath.Glob(fmt.Sprintf("%s/*/*/%s/%010d-*", store.URL, b.DiskID, b.Sequence))) {
			ok(os.Chtimes(file, at, at)) // the store's clock agrees with the node's
		}
		ok(node.Submit(ctx, plan.Note(plans.Replicated{Sent: meta.ID{cut}, SentAt: at}, plans.BackupResult{})))
	}
	prove := func() { ok(p.prove(ctx, func(_, _, _ uint64) {}, "s", plan.ID, plan.Disks)) }
	want := func(sequences string, redo bool) {
		t.Helper()
		if !p.pruneItems()[0].Idle {
			ok(p.prune(ctx, plan.ID))
		}
		got, s := "", node.State()
		for _, b := range must(w.Store.List(ctx, backup.Filter{})).Backups {
			got += fmt.Sprint(b.Sequence)
		}
		if record := s.ProofOf("s", disk); got != sequences || record.RedoAfter.Equal(s.BackupPlanByID(plan.ID).SentAt) != redo {
			t.Fatalf("the store has the backups %s, want %s; the record is %+v", got, sequences, record)
		}
	}
	write(disk, 1, false)
	prove()
	write(disk, 2, true)
	want("12", false) // the new chain has not been read yet
	prove()
	want("12", true)
	write(disk, 2, true)
	prove()
	want("123", false)
	write(disk, 3, false)
	want("14", false)
	prove()
	want("4", false)

	// The check knows the plan's retention, and so tells a lost manifest from an expired one.
	plan.KeepFor = 30 * 24 * time.Hour
	ok(node.Submit(ctx, plan.Command()))
	write(disk, 5, false)
	ok(os.Remove(must(filepath.Glob(store.URL + "/manifests/*/*/0000000004-*"))[0]))
	if prove(); len(node.State().ProofOf("s", disk).Damage) != 1 {
		t.Errorf("after the loss of an earlier chain, the record is %+v", node.State().ProofOf("s", disk))
	}

	write(meta.ID{9}, 4, true)
	invented := filepath.Join(store.URL, "manifests", store.Origin, meta.UUID(meta.ID{10}))
	ok(os.Mkdir(invented, 0o700))
	ok(os.WriteFile(fmt.Sprintf("%s/%010d-%032d-%032d", invented, 1, 0, 0), []byte("junk"), 0o600))
	ok(p.search(ctx, store))
	if item := p.unplannedItem(node.State(), store, time.Now()); item.Idle || len(slices.Collect(node.State().ProofsIn("s"))) != 2 {
		t.Fatalf("the backups without a plan are not checked: %+v", item)
	}
	ok(p.prove(ctx, func(_, _, _ uint64) {}, "s", meta.ID{}, []meta.ID{{9}}))
	if item := p.unplannedItem(node.State(), store, time.Now()); !item.Idle || len(node.State().ProofOf("s", meta.ID{9}).Damage) != 1 {
		t.Fatalf("the damage has not been found: %+v", item)
	}

	// A plan that fails gets one check. An outage is left to the plan to report.
	ok(os.Rename(store.URL, filepath.Join(t.TempDir(), "away")))
	failure := node.State().BackupPlanByID(plan.ID).Replicated
	failure.Failed, failure.Since = "the store is away", time.Now()
	ok(node.Submit(ctx, plan.Note(failure, plans.BackupResult{})))
	for _, want := range []bool{true, false} {
		s := node.State()
		if fresh, _ := proofWork(s, s.ProofOf("s", disk), lastResult(s.BackupPlanByID(plan.ID)), time.Now()); fresh != want {
			t.Fatalf("a check of the failing plan is due: %v, want %v", fresh, want)
		}
		prove()
	}
}
