package integration

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/tools/testenv"
)

// verified reports whether the newest backup of a plan has been checked, and is intact.
func verified(x api.BackupPlan) bool {
	return x.Made != nil && x.Verified != nil && x.Made.Sub(*x.Verified).Abs() < time.Millisecond
}

// awaitPlan waits until the node's first plan meets a condition.
func (s *backedUpNode) awaitPlan(what string, ok func(api.BackupPlan) bool) api.BackupPlan {
	s.t.Helper()
	var list []api.BackupPlan
	eventually(s.t, healLimit, what, func() bool {
		list = nil
		return json.Unmarshal([]byte(s.want(0, "", "backup", "show", "--json")), &list) == nil && ok(list[0])
	})
	return list[0]
}

func (s *backedUpNode) awaitVerified() { s.awaitPlan("the newest backup is verified", verified) }

// backups lists the backups in a directory store.
func (v *vault) backups() (list []backup.Backup) {
	v.t.Helper()
	if err := json.Unmarshal([]byte(run(v.t, runLimit, binary, "backup", "list", v.store[0], "--json").stdout), &list); err != nil {
		v.t.Fatal(err)
	}
	return list
}

// flipBit changes one bit of the first object of a backup in a directory store. The file keeps its size and its time.
func (v *vault) flipBit(b backup.Backup) {
	v.t.Helper()
	files, _ := filepath.Glob(filepath.Join(v.store[0], "data", b.Origin, b.DiskID, "*-"+b.Attempt, "*", "*.age"))
	info, err := os.Stat(files[0])
	if err != nil {
		v.t.Fatal(err)
	}
	data, _ := os.ReadFile(files[0])
	data[len(data)/2] ^= 1
	if os.WriteFile(files[0], data, 0o600) != nil || os.Chtimes(files[0], info.ModTime(), info.ModTime()) != nil {
		v.t.Fatalf("%s cannot be changed", files[0])
	}
}

// TestFlippedBitInBackup checks that the cluster finds a flipped bit in a backup, names the backups that it affects, and begins a
// new chain without being asked.
func TestFlippedBitInBackup(t *testing.T) {
	testenv.Long(t)
	s := startBackedUp(t)
	s.want(0, "", "backup", "store", "set", "s", "--verify=false")
	s.want(0, "incremental", "backup", "now", "data")
	before := s.vault.backups()
	s.vault.flipBit(before[0])
	s.want(0, "only that the files exist", "backup", "show", "data")
	s.want(0, "", "backup", "store", "set", "s", "--verify")

	x := s.awaitPlan("the damage is found", func(x api.BackupPlan) bool { return len(x.Damaged) > 0 })
	if slices.ContainsFunc(before, func(b backup.Backup) bool { return !strings.Contains(x.Damaged[0], b.String()) }) {
		t.Errorf("the report does not name all of %v: %s", before, x.Damaged[0])
	}
	s.want(1, "[backup-damaged]", "status")
	s.want(0, `"condition": "backup-damaged"`, "events", "--json")
	s.want(0, "backup-verify", "job", "list")

	s.awaitVerified()
	after := s.vault.backups()
	if last := after[len(after)-1]; len(after) != len(before)+1 || last.Parent != "" || !bytes.Equal(s.vault.image("data"), s.contents) {
		t.Fatalf("the damaged chain has not been replaced by one full backup: %+v", after)
	}
	s.want(0, "incremental", "backup", "now", "data")
	s.awaitVerified()
	s.want(0, "", "status")
	s.want(0, before[0].String(), "backup", "show", "data")

	// The backups of a disk without a plan are checked too.
	s.want(0, "", "backup", "delete", "data")
	s.want(0, "", "backup", "store", "set", "s", "--verify=false")
	after = s.vault.backups()
	s.vault.flipBit(after[len(after)-1])
	s.want(0, "", "backup", "store", "set", "s", "--verify")
	eventually(t, healLimit, "the damage is found", func() bool { return strings.Contains(s.want(0, "", "events"), after[len(after)-1].String()) })
	s.want(1, "no new backup replaces it", "status")
}

// TestRestoreReportsDamage damages a backup after its check. The cluster must not wait for the next pass once a restore has met the damage.
func TestRestoreReportsDamage(t *testing.T) {
	testenv.Long(t)
	s := startBackedUp(t)
	s.awaitVerified()
	s.vault.flipBit(s.vault.backups()[0])
	s.want(0, "", "backup", "store", "set", "s", "--lend-key")
	s.want(6, "damaged", "backup", "restore", "s", "data", "again", "--identity", s.vault.identity, "--lend-key")
	s.awaitPlan("the damage is recorded and replaced", func(x api.BackupPlan) bool { return len(x.Damaged) > 0 && verified(x) })
}

// TestProofOnSeveralNodes checks that the node which writes a plan's backups also checks them, and that another node continues.
func TestProofOnSeveralNodes(t *testing.T) {
	testenv.Long(t)
	d, v := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB"), newVault(t, nil)
	d.awaitVoters(3)
	d.well("disk", "create", "data", "--open", "--size", "1MiB", "--home", "n3")
	d.well(v.add("nas")...)
	d.well("backup", "set", "data", "--to", "nas", "--every", "366d")
	found := func(node, findings int) {
		t.Helper()
		d.awaitPlan(1, "nas", "the newest backup is verified", verified)
		d.well("backup", "store", "set", "nas", "--verify=false")
		d.backUp("data")
		all := v.backups()
		v.flipBit(all[len(all)-1])
		d.well("backup", "store", "set", "nas", "--verify")
		d.awaitPlan(1, "nas", "the damage is found and replaced", func(x api.BackupPlan) bool { return len(x.Damaged) == findings && verified(x) })
		if !strings.Contains(d.logOf(node), all[len(all)-1].String()) {
			t.Errorf("n%d has not found the damage", node)
		}
	}
	found(3, 1)
	d.well("backup", "store", "set", "nas", "--limit", "1GiB") // the first node now has all plans
	d.play("kill", 3)
	found(1, 2)
}
