package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// csiHost is a guest in which petal-csi serves the controller and the node, for a cluster of three.
// The tests that drive it are in appliance/csi/guest_test.go, since they need gRPC.
type csiHost struct {
	*guest
	cluster *demo
}

const csiLimit = 3 * time.Hour // for one run of those tests

// csiDriver is the command of the driver in a guest. The chart gives it a secret too.
const csiDriver = "/run/csi/petal-csi --chap-file /run/chap"

func startCSI(t *testing.T) csiHost {
	t.Helper()
	root := needGuests(t)
	h := newCSIHost(t, startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "5"), root, 1)
	h.startDriver(t, csiDriver)
	return h
}

// startDriver leaves the driver's process ID in the guest's variable $driver.
func (h csiHost) startDriver(t *testing.T, command string) {
	t.Helper()
	h.must(t, fmt.Sprintf(`%s --socket /run/csi.sock --nodes %s --token-file /run/csi/token --topology \
			--state /run/notes --host-root /proc/1/root --site rack-1 >>/run/csi.log 2>&1 & driver=$!
		await test -S /run/csi.sock`, command, h.cluster.apiAddresses()))
}

func newCSIHost(t *testing.T, d *demo, root string, number int) csiHost {
	t.Helper()
	dir := t.TempDir()
	testenv.Need(t, testenv.CSIModules)
	must(t, csiLimit, "go", "-C", "../csi", "build", "-trimpath", "-o", dir, "./cmd/petal-csi")
	must(t, csiLimit, "go", "-C", "../csi", "test", "-trimpath", "-vet=off", "-tags", "guest", "-c", "-o", dir)
	access, err := d.clientOf(1).CreateAccess(context.Background(), api.NewAccess{Name: "kubernetes", Role: api.Operator})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "token"), []byte(access.Token), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	h := csiHost{startGuest(t, root, number), d}
	h.startMultipath(t)
	h.must(t, "mkdir /run/csi && mount -t hostfs -o ro,"+dir+" none /run/csi && echo secret-of-chart >/run/chap")
	t.Cleanup(func() {
		if t.Failed() {
			_, out, _ := h.do("grep -v 'msg=done' /run/csi.log | tail -30; multipath -ll; iscsiadm -m session", time.Minute)
			t.Log(out)
		}
	})
	return h
}

var csiSummary = regexp.MustCompile(`(?m)^(--- |SUCCESS!).*`)

// passes runs tests in the guest, and checks that they leave nothing behind there or in the cluster.
func (h csiHost) passes(t *testing.T, tests, args string) {
	t.Helper()
	status, out, err := h.do(fmt.Sprintf("/run/csi/csi.test -test.v -ginkgo.no-color -test.run '^TestGuest(%s)$' %s", tests, args), csiLimit)
	summary := csiSummary.FindAllString(out, -1)
	if err != nil || status != 0 || len(summary) <= strings.Count(tests, "|") {
		t.Fatalf("%s %s: status %d, %v\n%s", tests, args, status, err, out)
	}
	t.Log(args, "\n", strings.Join(summary, "\n"))
	if _, left := h.run(t, `
		shopt -s nullglob
		echo /sys/class/iscsi_session/* /sys/block/{sd,dm-}* /etc/iscsi/nodes/* /var/lib/iscsi/nodes/* /run/notes/* /run/kubelet/*
		shopt -u nullglob
		grep -e kubelet -e csi- /proc/mounts; grep ^/ /etc/multipath/wwids`); left != "" {
		t.Errorf("left in the host: %s", left)
	}
	ctx, c := context.Background(), h.cluster.clientOf(3)
	if err := c.Sync(ctx); err != nil {
		t.Fatal(err)
	}
	if st, err := c.Status(ctx); err != nil || st.Disks != 1 || st.Targets != 1 || st.Snapshots != 0 {
		t.Errorf("%d disks, %d targets and %d snapshots, where the demo has one disk with its target (%v)", st.Disks, st.Targets, st.Snapshots, err)
	}
}

// TestCSI checks that the Kubernetes driver passes csi-sanity on a real kernel, preserves data, and survives
// the failure of the node that it uses.
func TestCSI(t *testing.T) {
	testenv.Long(t)
	h := startCSI(t)
	h.passes(t, "Sanity", "-repeats 1")
	h.passes(t, "KeepsData|Outage|Reader", "-test.parallel 5")
	eventually(t, healLimit, "all three nodes vote", func() bool {
		st, err := h.cluster.clientOf(3).Status(context.Background())
		return err == nil && len(st.Cluster.Voters) == 3
	})
	h.cluster.play("kill", 1)
	h.cluster.awaitHealth(3, "n1 is missed", func(h api.Health) bool { return h.State == "degraded" && h.Served == 100 })
	h.passes(t, "Cycles", "-cycles 2 -paths 2")
}

// TestCSISoak runs csi-sanity with file systems and raw volumes, and the slower guest tests.
func TestCSISoak(t *testing.T) {
	testenv.Long(t)
	h := startCSI(t)
	h.passes(t, "Sanity", "-access mount")
	h.passes(t, "Sanity", "-access block")
	h.passes(t, "Grow|LatePath|ReadOnly", "-test.parallel 5")
	h.passes(t, "ShutOut", "")
	h.passes(t, "Outage", "-full-outage -test.skip /ext4")
	h.passes(t, "Outage", "-full-outage -test.skip /xfs")
}

// TestCSISoakCycles creates, attaches, writes, snapshots, restores, clones and deletes volumes, ten at a time.
func TestCSISoakCycles(t *testing.T) {
	testenv.Long(t)
	h := startCSI(t)
	for until, again := testenv.Search(t, 20), true; again; again = time.Now().Before(until) {
		h.passes(t, "Cycles", "-cycles 20")
	}
}
