package integration

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// release is an earlier version of petal.
type release struct {
	program string
	tree    string // the source of its Proxmox plugin and its Kubernetes driver
}

// TestUpgradeOfHosts lets petal attach, the Proxmox plugin and the Kubernetes driver of 0.4 each use a disk. It then upgrades
// the cluster, and afterwards each host. The disks stay in use throughout, and get CHAP when they are next attached.
func TestUpgradeOfHosts(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Perl)
	root := needGuests(t)
	old := release{testenv.Need(t, testenv.Petal04), t.TempDir()}
	must(t, runLimit, "bash", "-o", "pipefail", "-c", `git -C ../.. archive 02d70c5a | tar -x -C "$0"`, old.tree)
	d := startDemoOf(t, old.program, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "5")
	eventually(t, healLimit, "all three nodes vote", func() bool { return len(d.status().Cluster.Voters) == 3 })

	attach, proxmox, kubernetes := useOldAttach(t, d, root, old), useOldPlugin(t, d, root, old), useOldDriver(t, d, root, old)
	for node := 1; node <= 3; node++ {
		stopped(d, node)
		d.play("start", node)
		awaitLogin(t, d.urlAt(node))
		d.want(node, "", "cluster", "wait")
	}
	t.Run("attach", attach)
	t.Run("Proxmox", proxmox)
	t.Run("Kubernetes", kubernetes)
}

func (d *demo) wantCHAP(t *testing.T, name string, want bool) {
	t.Helper()
	if err := d.client().Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if disk, err := d.client().Disk(t.Context(), name); err != nil || disk.CHAP != want {
		t.Fatalf("disk %s has CHAP: %v (%v)", name, disk.CHAP, err)
	}
}

// mountOld is a script that makes the release available in a guest: the program as $old_petal, and the source in /run/old.
func (r release) mountOld() string {
	return fmt.Sprintf(`mkdir /run/old /run/oldbin && mount -t hostfs -o ro,%s none /run/old && mount -t hostfs -o ro,%s none /run/oldbin &&
		old_petal=/run/oldbin/%s`, r.tree, filepath.Dir(r.program), filepath.Base(r.program))
}

// useOldAttach returns the steps that follow the upgrade of the cluster, and so do the other functions useOld….
func useOldAttach(t *testing.T, d *demo, root string, old release) func(*testing.T) {
	g := startGuest(t, root, 1)
	g.startMultipath(t)
	g.installClient(t, d, 2, api.NewAccess{Name: "web1", Role: api.Operator})
	g.must(t, old.mountOld()+` && $old_petal disk create data --size 16MiB --no-export && $old_petal attach data --persistent &&
		mkfs.ext4 -q /dev/disk/petal/data && mkdir /run/fs && mount /dev/disk/petal/data /run/fs && echo one >/run/fs/file && sync`)
	return func(t *testing.T) {
		g.must(t, "echo two >>/run/fs/file && sync && $old_petal attach --restore && petal attach --restore && echo three >>/run/fs/file && sync")

		// These are the steps of the changelog.
		d.well("host", "add", "web1", "--system", "linux", "--initiator", g.name, "--disk", "data")
		token := strings.TrimSpace(d.well("auth", "token", "create", "own", "--host", "web1"))
		d.wantCHAP(t, "data", true)
		g.must(t, "export PETAL_ACCESS_TOKEN="+token+" && petal attach data && echo four >>/run/fs/file && umount /run/fs")

		got := g.must(t, `unset PETAL_NODE PETAL_ACCESS_TOKEN && petal detach --shutdown >/dev/null 2>&1 && petal attach --restore >/dev/null 2>&1 &&
			mount /dev/disk/petal/data /run/fs && echo $(cat /run/fs/file; cat /sys/class/iscsi_session/*/username)`)
		if got != "one two three four web1 web1 web1" {
			t.Errorf("after a restart, the file and the users of the sessions are %q", got)
		}
	}
}

func useOldPlugin(t *testing.T, d *demo, root string, old release) func(*testing.T) {
	const disk = "pve-fast.vm-100-disk-0"
	token := strings.TrimSpace(d.well("auth", "token", "create", "proxmox", "--role", "operator", "--prefix", "pve-"))
	h := startProxmoxHost(t, root, 2)
	h.must(t, old.mountOld()+" && mount --bind /run/old/packaging/proxmox /run/tree/packaging/proxmox && ln -sf $old_petal /run/pve/petal.real")
	h.task(fmt.Sprintf(`add_storage('fast', 'petal-nodes' => '%s', 'petal-token' => '%s');
		activate_volumes([vdisk_alloc('fast', 100, 'raw', undef, 4096)]); fill($disk, 'a')`, d.apiAddresses(), token))
	h.must(t, "exec 7<>/dev/disk/petal/"+disk+" && mkdir -p /run/pve/host/etc/pve/local/qemu-server && : >/run/pve/host/etc/pve/local/qemu-server/100.conf")
	return func(t *testing.T) {
		h.t = t
		h.task(`fill($disk, '.b'); volume_snapshot($disk, 'old'); vdisk_free(vdisk_alloc('fast', 101, 'raw', undef, 1024))`)
		h.must(t, "umount /run/tree/packaging/proxmox && ln -sf /run/bin/${binary##*/} /run/pve/petal.real")
		h.task(`activate_volumes([$disk]); fill($disk, '..c'); volume_snapshot($disk, 'new')`)
		d.wantCHAP(t, disk, false)
		h.must(t, "exec 7<&-")
		h.task(`deactivate_volumes([$disk]); activate_volumes([$disk]); is(contents($disk), 'abc.');
			activate_volumes([$disk], 'old'); is(contents($disk, 'old'), 'ab..')`)
		d.wantCHAP(t, disk, true)
	}
}

func useOldDriver(t *testing.T, d *demo, root string, old release) func(*testing.T) {
	h := newCSIHost(t, d, root, 3)
	must(t, csiLimit, "go", "-C", old.tree+"/appliance/csi", "build", "-trimpath", "-o", old.tree, "./cmd/petal-csi")
	h.must(t, old.mountOld())
	h.startDriver(t, "/run/old/petal-csi")
	h.must(t, `mkfifo /run/turn
		{ /run/csi/csi.test -test.v -test.run '^TestGuestUpgrade$' -turn /run/turn >/run/test.log 2>&1; status=$?; : >/run/turn; exit $status; } & test=$!
		cat /run/turn`)
	return func(t *testing.T) {
		h.must(t, "kill $driver; wait $driver; rm -f /run/csi.sock")
		h.startDriver(t, csiDriver)
		h.must(t, "kill -0 $test && : >/run/turn && cat /run/turn; wait $test && grep -e '--- PASS' /run/test.log || { cat /run/test.log; false; }")
	}
}
