package admin

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestReplacedBackupPlan checks a request that does not come through the admin socket. It replaces the plan, but must
// record what it drops, and cannot avoid the delay of deletions.
func TestReplacedBackupPlan(t *testing.T) {
	testenv.PastLoss(t)
	ctx, a := t.Context(), backups{loneService(t)}
	_, recipient, _ := backup.NewKey()
	if _, err := a.node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.AddBackupStore(ctx, api.NewBackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}}); err != nil {
		t.Fatal(err)
	}
	request := api.NewBackupPlan{Disks: []string{"data"}, Store: "s", Every: 3600, Keep: 365 * 86400, At: "02:00"}
	if x, err := a.SetBackupPlan(ctx, request); err != nil || x.ExpiryPaused != nil {
		t.Fatalf("the first plan is %+v: %v", x, err)
	}
	request.Keep, request.At, request.DeleteNow = 3600, "", true
	if _, err := a.SetBackupPlan(ctx, request); !api.IsKind(err, api.Forbidden) {
		t.Errorf("a confirmation from the network gives %v", err)
	}
	request.DeleteNow = false
	x, err := a.SetBackupPlan(ctx, request)
	if err != nil || x.ExpiryPaused == nil || time.Until(*x.ExpiryPaused).Round(time.Hour) != disks.WeakeningDelay {
		t.Fatalf("the shortened plan is %+v: %v", x, err)
	}
	var alerts []string
	for _, e := range a.node.State().Events() {
		if e.Code == change.BackupWeakened {
			alerts = append(alerts, e.Text)
		}
	}
	wantWords(t, alerts, "kept for 1h instead of 365d", "no longer made at 02:00 UTC")
}

// TestStoredShortRetention checks that a plan of petal 0.4 whose retention is shorter than its interval is reported, and can be
// repeated, but not changed to another such one.
func TestStoredShortRetention(t *testing.T) {
	ctx, a, must := t.Context(), backups{loneService(t)}, succeeds(t)
	_, recipient, _ := backup.NewKey()
	must(a.node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	must(a.AddBackupStore(ctx, api.NewBackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}}))
	stored := plans.BackupPlan{Store: "s", KeepFor: 6 * time.Minute,
		Schedule: &plans.Schedule{Disks: []meta.ID{a.node.State().Disk("data").ID}, Every: 24 * time.Hour}}
	must(nil, a.node.Submit(ctx, stored.Command()))
	reported := func() string { return fmt.Sprint(health.Protection(a.node.State(), time.Now())) }
	wantWords(t, []string{reported()}, "are kept for only 6m", "petal backup plan set data --store s --keep TIME")

	request := api.NewBackupPlan{Disks: []string{"data"}, Store: "s", Every: 86400, Keep: 360, At: "02:00"}
	must(a.SetBackupPlan(ctx, request))
	request.Keep = 720
	if _, err := a.SetBackupPlan(ctx, request); !api.IsKind(err, api.Invalid) {
		t.Errorf("another short retention gives %v", err)
	}
	request.Keep = 86400
	if must(a.SetBackupPlan(ctx, request)); reported() != "[]" {
		t.Errorf("the conditions are %s", reported())
	}
}

// TestExpiryForecast checks that a change names the backups that it deletes, and is refused if old nodes cannot delay that.
func TestExpiryForecast(t *testing.T) {
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.Local)
	c := planChange{stored: 9, expired: []backup.Backup{{Created: noon.AddDate(0, 1, 0)}, {Created: noon}}}
	code, text := c.report(api.BackupPlan{NewBackupPlan: api.NewBackupPlan{Disks: []string{"data"}, Store: "s", Keep: 60}})
	wantWords(t, []string{fmt.Sprint(code, " ", text)}, string(change.BackupWeakened),
		"2 of 9 existing backups, taken from 2026-01-01 12:00:00 to 2026-02-01 12:00:00, will be deleted")

	old := new(meta.State)
	if _, err := c.expiryRule(old, false); !api.IsKind(err, api.Invalid) {
		t.Errorf("with older nodes, the change gives %v", err)
	}
	if rule, err := c.expiryRule(old, true); rule != 0 || err != nil {
		t.Errorf("with older nodes, a confirmed change gives %v, %v", rule, err)
	}
}

// TestMoveWithoutLocks checks that a store which locks backups cannot move to a directory, even if its policy has no disks yet.
func TestMoveWithoutLocks(t *testing.T) {
	ctx, a := t.Context(), backups{loneService(t)}
	_, recipient, _ := backup.NewKey()
	if _, err := a.AddBackupStore(ctx, api.NewBackupStore{Name: "s", URL: t.TempDir(), Recipients: []string{recipient}}); err != nil {
		t.Fatal(err)
	}
	old := a.node.State().BackupStoreNamed("s")
	locking := *old
	locking.Locks = true
	policy := plans.Policy{Name: "p", Selector: plans.Selector{Match: []string{"*"}},
		Backups: plans.BackupSettings{Store: "s", Every: time.Hour, KeepFor: 48 * time.Hour, Lock: true}}
	if err := errors.Join(a.node.Submit(ctx, locking.Command(old)), a.node.Submit(ctx, policy.Command())); err != nil {
		t.Fatal(err)
	}
	if _, err := a.ChangeBackupStore(ctx, "s", api.BackupStoreChange{URL: t.TempDir(), Force: true}); !strings.Contains(fmt.Sprint(err), "cannot lock") {
		t.Errorf("the move gives %v", err)
	}
}

// TestStoreBesideTheData checks that no store is added or moved where it would be lost with the node, and that an existing one stays.
func TestStoreBesideTheData(t *testing.T) {
	testenv.PastLoss(t)
	ctx, a := t.Context(), backups{loneService(t)}
	_, recipient, _ := backup.NewKey()
	add := func(name, dir string) error {
		_, err := a.AddBackupStore(ctx, api.NewBackupStore{Name: name, URL: dir, Recipients: []string{recipient}})
		return err
	}
	if err := add("old", t.TempDir()); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{t.TempDir(), testenv.InMemory(t)} {
		_, moved := a.ChangeBackupStore(ctx, "old", api.BackupStoreChange{URL: dir, Force: true})
		for _, err := range []error{add("new", dir), moved} {
			if !api.IsKind(err, api.Invalid) || !strings.Contains(err.Error(), "cannot hold backups") {
				t.Errorf("%s: %v", dir, err)
			}
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("the refused store holds %v", left)
		}
	}
	if _, err := a.ChangeBackupStore(ctx, "old", api.BackupStoreChange{}); err != nil {
		t.Errorf("the existing store: %v", err)
	}
}
