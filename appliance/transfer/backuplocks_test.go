package transfer

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"petal/appliance/backup"
	"petal/appliance/backup/s3test"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestLocksOfLastBackup checks that a plan extends the locks of a backup that no newer one has replaced, and does so
// again when that is due.
func TestLocksOfLastBackup(t *testing.T) {
	testenv.PastLoss(t)
	const day = 24 * time.Hour
	ctx, node, server := t.Context(), loneNode(t), s3test.Start(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	ok(err)
	_, recipient, err := backup.NewKey()
	ok(err)
	store := &plans.BackupStore{Name: "far", URL: "s3://" + s3test.Bucket, Endpoint: server.Endpoint, Recipients: []string{recipient}}
	secrets := NewStoreSecrets()
	secrets.AccessKey, secrets.SecretKey = s3test.AccessKey, s3test.SecretKey
	ok(PrepareStore(ctx, node, store, secrets, true))
	ok(node.Submit(ctx, store.Command(nil)))
	plan := &plans.BackupPlan{ID: meta.ID{1}, Schedule: &plans.Schedule{Disks: []meta.ID{d.ID}, Every: day}, Store: "far", KeepFor: 10 * day, Lock: true}
	ok(node.Submit(ctx, plan.Command()))

	w, err := openWriter(node, node.State(), plan)
	ok(err)
	defer w.Store.Close()
	w.Now = func() time.Time { return time.Now().Add(-19 * day) } // the locks end tomorrow
	_, err = w.Write(ctx, backup.Source{DiskID: meta.UUID(d.ID), Contents: "c", Send: func(_ context.Context, _ string, _ uint64, to io.Writer) error {
		s, err := stream.NewWriter(to, stream.Header{Disk: "data", Snapshot: "s", ID: "c", Size: d.Size, BlockSize: 512})
		if err != nil {
			return err
		}
		return s.End()
	}})
	ok(err)

	b := &backuper{node: node, log: slog.New(slog.DiscardHandler)}
	wantIdle := func(when string, want bool) {
		t.Helper()
		if items := b.lockItems(); len(items) != 1 || items[0].Idle != want {
			t.Fatalf("%s, the items are %+v", when, items)
		}
	}
	wantIdle("at first", false)
	ok(b.extendLocks(ctx, plan.ID))
	for _, tree := range []string{"manifests/", "data/"} {
		if left := time.Until(server.LockedUntil(t, tree)); left.Round(day) != 10*day {
			t.Errorf("the locks in %s end in %v", tree, left)
		}
	}
	wantIdle("after the extension", true)
	last := b.checked[plan.ID]
	last.next = last.next.Add(-5 * day)
	b.checked[plan.ID] = last
	wantIdle("five days later", false)
}
