package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// These tests take something away from a node's machine. The status must name it, and the node must recover when it is back.

// said returns all conditions of a status with their fixes.
func (n *node) said(t *testing.T) string {
	st := n.status(t)
	return fmt.Sprint(st.Conditions, st.Unhealthy)
}

// awaitCause waits until the status contains all the texts. It must then not advise a loss.
func (n *node) awaitCause(t *testing.T, texts ...string) {
	t.Helper()
	var said string
	eventually(t, healLimit, fmt.Sprintf("the status says %q", texts), func() bool {
		said = n.said(t)
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(said, text) })
	})
	if strings.Contains(said, "accept-loss") || strings.Contains(said, "majority") || strings.Contains(said, "slow") {
		t.Errorf("the status also says: %s", said)
	}
}

func (n *node) awaitOK(t *testing.T) {
	t.Helper()
	eventually(t, healLimit, "the node is well", func() bool {
		st := n.status(t)
		return st.State == api.StatusOK && len(st.Unhealthy) == 0 && !slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.State != "ok" })
	})
}

// writeData creates the disk data and writes to it. The result checks what it has written.
func (n *node) writeData(t *testing.T) (check func()) {
	n.createDisk(t, "data", 4<<20)
	bench := []string{"bench", n.url("data"), "--quiet", "--state", filepath.Join(t.TempDir(), "state")}
	must(t, runLimit, binary, append(bench, "--time", "100ms")...)
	return func() {
		t.Helper()
		awaitLogin(t, n.url("data"))
		must(t, runLimit, binary, append(bench, "--check")...)
	}
}

func smallBrick(path string) string {
	return fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"\n", path)
}

// TestLateAddresses starts a node whose second cable is dead, and one of whose ports is in use.
func TestLateAddresses(t *testing.T) {
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "adding an address needs a network namespace (root, and CAP_SYS_ADMIN)")
	}
	testenv.Need(t, testenv.TrafficControl)
	ip := func(args string) { must(t, runLimit, "ip", strings.Fields(args)...) }
	ip("link add late type veth peer name switch")
	defer ip("link delete late")
	ip("link set late up")
	ip("address add 2001:db8::1/64 dev late") // tentative while the link has no carrier
	at := func(host string) string { return fmt.Sprintf("%s:%d", host, freePort(t)) }
	portal, tentative, everywhere, metrics, admin := at("198.51.100.1"), at("[2001:db8::1]"), at("0.0.0.0"), at("198.51.100.1"), at("127.0.0.1")
	taken, err := net.Listen("tcp", admin)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()

	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, fmt.Sprintf("metrics = %q\nlisten = %q\n[[portal]]\nlisten = %q\n[[portal]]\nlisten = %q\n[[portal]]\nlisten = %q\n%s",
		metrics, admin, portal, tentative, everywhere, smallBrick(n.dir+"/brick")))
	n.start(t)
	n.createDisk(t, "data", 1<<20)
	n.awaitCause(t, portal, tentative, metrics, admin, "no address 198.51.100.1", "another process")
	if err := n.client().Reload(t.Context()); err != nil {
		t.Errorf("a reload: %v", err)
	}

	ip("link set switch up")
	ip("address add 198.51.100.1/24 dev late")
	taken.Close()
	n.awaitOK(t)
	for _, address := range []string{portal, tentative} {
		awaitLogin(t, "iscsi://"+address+"/iqn.2026-11.petal:data/0")
	}
	for _, address := range []string{metrics, admin} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	}
	eventually(t, healLimit, "the cluster knows the new address of the portal at all addresses", func() bool {
		nodes, _ := n.client().Nodes(t.Context())
		return strings.Contains(fmt.Sprint(nodes), strings.Replace(everywhere, "0.0.0.0", "198.51.100.1", 1))
	})
}

// TestLateClusterAddress starts a node while its address in the cluster is taken, as it would be for a copy of the node.
func TestLateClusterAddress(t *testing.T) {
	testenv.Long(t)
	m := startMovable(t, 3)
	late := m.nodes[2]
	late.stop()
	taken, err := net.Listen("tcp", m.address(3))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	late.start(t)
	eventually(t, healLimit, "the node has tried to start", func() bool { return strings.Count(late.log.String(), "keeps trying") > 0 })
	if st := late.status(t); st.Cluster.Quorum || !strings.Contains(fmt.Sprint(st.Problems), "cluster.listen: cannot listen on "+m.address(3)) ||
		strings.Contains(fmt.Sprint(st.Problems), "cluster recover") {
		t.Errorf("the status has the quorum %t and the problems %q", st.Cluster.Quorum, st.Problems)
	}
	taken.Close()
	m.awaitRecorded()
}

// TestLateMount starts a node before the drives of its brick and of that brick's journal are mounted.
func TestLateMount(t *testing.T) {
	testenv.Long(t)
	drive, journalDrive, point, journal := tmpfs(t, "1g"), tmpfs(t, "1g"), t.TempDir(), t.TempDir()
	mount := func(drive, point string) {
		if err := syscall.Mount(drive, point, "", syscall.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { syscall.Unmount(point, syscall.MNT_DETACH) })
	}
	mount(drive, point)
	mount(journalDrive, journal)
	n := startNode(t, smallBrick(point)+fmt.Sprintf("journal_path = %q", journal))
	check := n.writeData(t)
	n.stop()
	if err := errors.Join(syscall.Unmount(point, 0), syscall.Unmount(journal, 0)); err != nil {
		t.Fatal(err)
	}
	n.start(t)
	eventually(t, healLimit, "the brick has failed", func() bool { return strings.Contains(n.said(t), "mount the drive") })
	mount(drive, point)
	eventually(t, healLimit, "the journal is missing", func() bool { return n.status(t).Bricks[0].JournalFailed })
	mount(journalDrive, journal)
	n.awaitOK(t)
	check()
}

// TestMountBeforeQuorum mounts a drive while its node waits for the others, as after a power cut. The brick must open at the first attempt.
func TestMountBeforeQuorum(t *testing.T) {
	testenv.Long(t)
	if os.Geteuid() != 0 || exec.Command("unshare", "--mount", "true").Run() != nil {
		testenv.Lacks(t, "an fstab for one node needs a mount namespace (root, and CAP_SYS_ADMIN)")
	}
	m := startMovable(t, 3)
	first := m.nodes[2]
	point := first.status(t).Bricks[0].Path
	for _, n := range m.nodes {
		n.kill()
	}
	drive, fstab := filepath.Join(t.TempDir(), "drive"), filepath.Join(t.TempDir(), "fstab")
	if err := errors.Join(os.Rename(point, drive), os.Mkdir(point, 0o700), os.WriteFile(fstab, []byte(drive+" "+point+" none bind\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
	serve := command(t, "unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/fstab && exec "$@"`, fstab, binary, "serve", "--config", first.file())
	first.run(t, serve)
	must(t, runLimit, "nsenter", "--mount", "--target", fmt.Sprint(serve.Process.Pid), "mount", point)
	m.nodes[0].start(t)
	m.nodes[1].start(t)
	var b api.Brick
	eventually(t, healLimit, "the node has tried its brick", func() bool {
		if bricks := first.status(t).Bricks; len(bricks) > 0 { // there are none before the quorum
			b = bricks[0]
		}
		return b.State == "ok" || strings.Contains(first.log.String(), "could not be opened")
	})
	if strings.Contains(first.log.String(), "could not be opened") {
		t.Fatalf("the brick is %+v", b)
	}
	m.awaitRecorded()
}

// fillSpace uses up the space of a file system. The result frees it.
func fillSpace(t *testing.T, dir string) (free func()) {
	t.Helper()
	return hog(t, dir, func(dir string) {
		f, err := os.Create(dir + "/space")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		for end, size := int64(0), int64(1<<30); size >= 1024; size /= 2 {
			for syscall.Fallocate(int(f.Fd()), 0, end, size) == nil {
				end += size
			}
		}
		for i := 0; os.WriteFile(fmt.Sprint(dir, "/", i), []byte{1}, 0o600) == nil; i++ { // XFS refuses fallocate before it is full
		}
	})
}

// fillInodes is like fillSpace for the inodes.
func fillInodes(t *testing.T, dir string) (free func()) {
	return hog(t, dir, func(dir string) {
		for i := 0; os.WriteFile(fmt.Sprint(dir, "/", i), nil, 0o600) == nil; i++ {
		}
	})
}

func hog(t *testing.T, dir string, fill func(dir string)) (free func()) {
	dir, err := os.MkdirTemp(dir, "hog")
	if err != nil {
		t.Fatal(err)
	}
	fill(dir)
	return func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

// TestFullSystemDrive starts a node on a full system drive, and changes the cluster state until it cannot be saved.
func TestFullSystemDrive(t *testing.T) {
	testenv.Long(t)
	system := tmpfs(t, "64m")
	n := &node{dir: system, log: &syncBuffer{}}
	n.writeConfig(t, smallBrick(t.TempDir()))
	n.edit(t, "scale = 5", "scale = 1")
	n.start(t)
	check := n.writeData(t)
	n.stop()
	free := fillSpace(t, system)
	n.start(t)
	check()
	change := func(i int) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n.client().ChangeDisk(ctx, "data", api.DiskChange{Labels: &api.LabelsChange{Set: map[string]string{"count": fmt.Sprint(i)}}})
		return err
	}
	for i := 0; change(i) == nil || n.status(t).Cluster.Lease; i++ {
		if i > 20000 {
			t.Fatal("the log does not fill")
		}
	}
	n.awaitCause(t, "cannot save the cluster state", "no space left", "free some space")
	free()
	eventually(t, healLimit, "the node saves a change", func() bool { return change(0) == nil })
	check()
	if said := n.said(t); strings.Contains(said, "cannot save") {
		t.Errorf("the status still says: %s", said)
	}
}

// TestFullDriveAtStart starts a node whose brick is on a file system without space or without inodes.
func TestFullDriveAtStart(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Losetup)
	testenv.Need(t, testenv.Mkfs)
	for _, mkfs := range []string{"mkfs.xfs -q -i maxpct=1", "mkfs.ext4 -q -N 512"} {
		t.Run(strings.Fields(mkfs)[0], func(t *testing.T) {
			image, drive := filepath.Join(t.TempDir(), "image"), t.TempDir()
			must(t, runLimit, "sh", "-ec", `truncate -s 640M "$0"; `+mkfs+` "$0"`, image)
			if o := run(t, runLimit, "mount", "-o", "loop", image, drive); o.status != 0 {
				testenv.Lacks(t, "cannot mount an image: %s", o.stderr)
			}
			t.Cleanup(func() { syscall.Unmount(drive, syscall.MNT_DETACH) })
			n := startNode(t, smallBrick(drive+"/brick"))
			check := n.writeData(t)

			n.stop()
			free := fillSpace(t, drive)
			n.start(t)
			if b := n.status(t).Bricks[0]; b.State != "ok" || !b.Direct {
				t.Fatalf("without space, the brick is %+v", b)
			}
			check()

			n.kill()
			free()
			os.Remove(drive + "/brick/ballast") // it would give up its inode
			free = fillInodes(t, drive)
			n.start(t)
			if n.status(t).Bricks[0].State != "ok" || strings.Contains(mkfs, "ext4") { // XFS enforces its limit only roughly
				n.awaitCause(t, "is full", "free some space or inodes")
			}
			free()
			n.awaitOK(t)
			check()
		})
	}
}
