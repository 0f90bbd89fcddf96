package integration

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// hang covers a directory with a file system that never answers, like a share whose server is down. The result uncovers it.
func hang(t *testing.T, dir string) (end func()) {
	t.Helper()
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err == nil {
		err = syscall.Mount("share", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", device.Fd()))
	}
	if err != nil {
		testenv.Lacks(t, "cannot mount a FUSE file system (%v): needs root and /dev/fuse", err)
	}
	end = sync.OnceFunc(func() {
		syscall.Unmount(dir, syscall.MNT_DETACH)
		device.Close()
	})
	t.Cleanup(end)
	return end
}

// TestBackupShareHangs checks that a node stops and starts while the directory of its backups hangs, that it reports the cause, and
// that backups continue afterwards.
func TestBackupShareHangs(t *testing.T) {
	testenv.Long(t)
	n, v := startNode(t, ""), newVault(t, nil)
	awaitPlan := func(what string, ok func(api.BackupPlan) bool) {
		t.Helper()
		eventually(t, healLimit, what, func() bool {
			list, _ := n.client().BackupPlans(t.Context())
			return len(list) == 1 && ok(list[0])
		})
	}
	n.createDisk(t, "data", 1<<20)
	n.wants(t, 0, "", v.add("nas")...)
	end := hang(t, v.store[0])
	n.wants(t, 0, "", "backup", "set", "data", "--to", "nas", "--every", "366d")
	awaitPlan("the backup begins", func(x api.BackupPlan) bool { return x.Sending != "" })
	n.stop()
	n.start(t)
	awaitPlan("the backup fails", func(x api.BackupPlan) bool { return strings.Contains(x.Error, "has not answered") })
	if o := n.petal(t, "status"); !strings.Contains(o.stdout, "has not answered") {
		t.Errorf("the status does not name the cause:\n%s", o.stdout)
	}
	end()
	awaitPlan("the backup succeeds", backedUp)
	n.wants(t, 0, "", "backup", "verify", v.store[0])
}
