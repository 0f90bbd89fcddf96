package integration

import (
	"crypto/rand"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestFullBackupStore fills a store, and checks that the command in the plan's hint lets the backups continue. It takes a minute,
// because that is the shortest retention.
func TestFullBackupStore(t *testing.T) {
	testenv.Long(t)
	n, v := startNode(t, ""), newVault(t, nil)
	if err := syscall.Mount("store", v.store[0], "tmpfs", 0, "size=2600k"); err != nil {
		testenv.Lacks(t, "cannot mount a small file system (%v): needs root", err)
	}
	t.Cleanup(func() { syscall.Unmount(v.store[0], syscall.MNT_DETACH) })
	data := make([]byte, 1<<20)
	rand.Read(data)
	n.wants(t, 0, "", "disk", "import", "--open", "--format", "raw", fileWith(t, string(data)), "data")
	n.wants(t, 0, "", v.add("nas")...)
	n.wants(t, 0, "", "backup", "set", "data", "--to", "nas", "--every", "366d")
	n.wants(t, 0, "", "backup", "now", "data")
	n.wants(t, 0, "", "backup", "now", "data", "--full")
	var plan api.BackupPlan
	awaitPlan := func(what string, ok func() bool) {
		t.Helper()
		eventually(t, healLimit, what, func() bool {
			list, _ := n.client().BackupPlans(t.Context())
			if len(list) == 1 {
				plan = list[0]
			}
			return len(list) == 1 && ok()
		})
	}
	n.wants(t, 0, "", "backup", "now", "data", "--full", "--no-wait")
	awaitPlan("the store is full", func() bool { return strings.Contains(plan.Error, "is full") })
	// The first chain may not be deleted until the second has been read back.
	awaitPlan("the hint has a command", func() bool { return strings.Contains(plan.Hint, "`petal ") })
	before, command := plan.Snapshot, regexp.MustCompile("`petal (.*)`").FindStringSubmatch(plan.Hint)
	n.wants(t, 0, "", strings.Fields(command[1])...)
	awaitPlan("the backup succeeds", func() bool { return plan.Error == "" && plan.Snapshot != before })
	if string(v.image("data")) != string(data) {
		t.Error("the backup has other data")
	}
}
