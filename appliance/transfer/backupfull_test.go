package transfer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// TestAdviceForFullStore checks that the advised time deletes only the oldest chain of all disks to which the command applies.
func TestAdviceForFullStore(t *testing.T) {
	const day = 24 * time.Hour
	ctx, node := t.Context(), loneNode(t)
	_, recipient, _ := backup.NewKey()
	store := &plans.BackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}}
	must(0, PrepareStore(ctx, node, store, NewStoreSecrets(), true))
	must(0, node.Submit(ctx, store.Command(nil)))
	for _, name := range []string{"vm-new", "vm-young", "vm-old", "manual"} {
		must(node.CreateDisk(ctx, cluster.DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512}))
	}
	policy := plans.Policy{Name: "vms", Selector: plans.Selector{Match: []string{"vm-*"}},
		Backups: plans.BackupSettings{Store: "s", Every: 366 * day, KeepFor: 30 * day}}
	join := meta.Command(policy.Command())
	join.UnixMs = time.Now().Add(-60 * day).UnixMilli() // backups from before a disk has joined never expire
	must(node.Propose(ctx, join))
	manual := (&plans.BackupPlan{ID: meta.ID{1}, Store: "s", KeepFor: time.Minute,
		Schedule: &plans.Schedule{Disks: []meta.ID{node.State().Disk("manual").ID}, Every: 366 * day}}).Command()
	manual.Expiry = metapb.ExpiryRule_PAUSE_EXPIRY
	must(0, node.Submit(ctx, manual))

	planOf := func(disk string) *plans.BackupPlan { return node.State().BackupPlansOf(node.State().Disk(disk).ID)[0] }
	for disk, age := range map[string]time.Duration{"vm-young": 3*time.Hour + time.Minute, "vm-old": 20*day + time.Hour, "manual": 9*day + time.Hour} {
		x := planOf(disk)
		w := must(openWriter(node, node.State(), x))
		w.Stopwatch = nil // the backups stand for those of an earlier process
		defer w.Store.Close()
		for n, age := range []time.Duration{age, time.Hour} { // two full backups
			w.Now = func() time.Time { return time.Now().Add(-age) }
			must(w.Write(ctx, backup.Source{DiskID: meta.UUID(x.Disks[0]), Contents: fmt.Sprint(n), HasBase: func(string) bool { return false },
				Send: func(_ context.Context, _ string, _ uint64, to io.Writer) error {
					return must(stream.NewWriter(to, stream.Header{Disk: disk, Snapshot: "s", ID: fmt.Sprint(n), Size: 1 << 20, BlockSize: 512})).End()
				}}))
		}
		must(0, node.Submit(ctx, x.Note(plans.Replicated{Sent: meta.ID{2}}, plans.BackupResult{})))
	}
	b := &backuper{node: node, log: slog.New(slog.DiscardHandler)}
	want := func(disk string, words ...string) {
		t.Helper()
		hint := phrase.HintOf(b.makeRoom(ctx, planOf(disk).ID, &api.Error{Kind: api.NoSpace, Message: "full"}))
		for _, text := range words {
			if !strings.Contains(hint, text) {
				t.Errorf("the hint for %s lacks %q: %s", disk, text, hint)
			}
		}
	}
	const forPolicy = "`petal policy set vms --backup-keep 20d --backup-every 20d --delete-now`"
	want("vm-young", forPolicy, "3 disks", "until you change it")
	want("manual", "`petal backup plan set manual --store s --keep 9d --every 9d --delete-now`")

	// The other plans of the policy do not read its backups again.
	must(0, os.RemoveAll(filepath.Join(store.URL, "manifests")))
	want("vm-new", forPolicy)
}
