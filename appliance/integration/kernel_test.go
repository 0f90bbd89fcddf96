package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestKernel uses a real Linux kernel with open-iscsi as the host of one node.
func TestKernel(t *testing.T) {
	testenv.CI(t)
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--size", "512MiB")
	g := startGuest(t, root, 1)
	discover := "iscsiadm -m discovery -t sendtargets -p " + d.portal(1)
	for _, c := range []struct {
		name string
		test func(*testing.T, *demo, *guest)
	}{
		{"login", kernelLogin},
		{"CHAP", kernelCHAP},
		{"digests", kernelDigests},
		{"requests", kernelRequests},
		{"ext4", func(t *testing.T, d *demo, g *guest) { kernelFiles(t, d, g, "mkfs.ext4 -q -F -E nodiscard") }},
		{"xfs", func(t *testing.T, d *demo, g *guest) { kernelFiles(t, d, g, "mkfs.xfs -q -f -K") }},
		{"resize", kernelResize},
	} {
		t.Run(c.name, func(t *testing.T) {
			g.must(t, discover)
			t.Cleanup(func() { g.run(t, "cd /; umount /run/fs; logout") })
			c.test(t, d, g)
		})
	}
}

func kernelLogin(t *testing.T, d *demo, g *guest) {
	out := g.must(t, "login demo "+d.portal(1)+" && blockdev --getsize64 /dev/demo && "+
		"dd if=/dev/demo of=/dev/null iflag=direct bs=4k count=1 skip=$((512 * 256 - 1)) && "+
		"iscsiadm -m session --rescan && logout && ! test -e /sys/block/sda")
	if !strings.Contains(out, "\n536870912\n") {
		t.Errorf("not a disk of 512 MiB:\n%s", out)
	}
}

func kernelCHAP(t *testing.T, d *demo, g *guest) {
	secrets := t.TempDir()
	for user, secret := range map[string]string{"host": "a-secret-of-hosts", "petal": "a-secret-of-petal"} {
		if err := os.WriteFile(filepath.Join(secrets, user), []byte(secret+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const target = "iqn.2026-11.petal:demo"
	login := "iscsiadm -m node -T " + target + " -p " + d.portal(1) + " --login"
	refused := func(what string) {
		t.Helper()
		if status, out := g.run(t, login); status != 24 { // ISCSI_ERR_LOGIN_AUTH_FAILED
			t.Errorf("%s: iscsiadm ends with %d, not with 24:\n%s", what, status, out)
		}
	}
	chap := func(args ...string) {
		t.Helper()
		if o := d.petal(append([]string{"target", "chap", target}, args...)...); o.status != 0 {
			t.Fatalf("petal target chap: %s", o.stderr)
		}
	}
	t.Cleanup(func() { chap("--off") })

	chap("--user", "host", "--secret-file", filepath.Join(secrets, "host"))
	refused("without CHAP")
	g.must(t, "setting node.session.auth.authmethod CHAP && setting node.session.auth.username host && setting node.session.auth.password not-the-secret")
	refused("with a wrong secret")
	g.must(t, "setting node.session.auth.password a-secret-of-hosts && "+login+" && logout")

	chap("--user", "host", "--secret-file", filepath.Join(secrets, "host"),
		"--mutual-user", "petal", "--mutual-secret-file", filepath.Join(secrets, "petal"))
	g.must(t, "setting node.session.auth.username_in petal && setting node.session.auth.password_in not-the-secret")
	if status, out := g.run(t, login); status == 0 {
		t.Errorf("the host trusts a target with a wrong secret:\n%s", out)
	}
	g.must(t, "setting node.session.auth.password_in a-secret-of-petal && "+login+" && logout")
}

func kernelDigests(t *testing.T, d *demo, g *guest) {
	out := g.must(t, "setting node.conn[0].iscsi.HeaderDigest CRC32C && setting node.conn[0].iscsi.DataDigest CRC32C && "+
		"login demo "+d.portal(1)+" && iscsiadm -m session -P 2 && "+
		"head -c 8M /dev/urandom >/tmp/data && dd if=/tmp/data of=/dev/demo bs=1M oflag=direct && "+
		"dd if=/dev/demo bs=1M count=8 iflag=direct | cmp - /tmp/data")
	for _, want := range []string{"HeaderDigest: CRC32C", "DataDigest: CRC32C"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q:\n%s", want, out)
		}
	}
}

// kernelRequests checks that the kernel sends a large request as a single command.
func kernelRequests(t *testing.T, d *demo, g *guest) {
	out := g.must(t, "login demo "+d.portal(1)+` && disk=/sys/block/$(basename $(readlink /dev/demo)) && grep . $disk/queue/*_kb $disk/queue/*_size &&
		read -r _ _ _ _ before _ <$disk/stat &&
		dd if=/dev/zero of=/dev/demo bs=1M count=4 oflag=direct &&
		read -r _ _ _ _ after _ <$disk/stat && echo "4 writes are $((after - before)) commands"`)
	if !strings.Contains(out, "4 writes are 4 commands") {
		t.Errorf("writes of 1 MiB are cut:\n%s", out)
	}
}

// kernelFiles checks that files survive a remount, and that the space of deleted files is freed.
func kernelFiles(t *testing.T, d *demo, g *guest, mkfs string) {
	used := func() uint64 {
		t.Helper()
		disk, err := d.client().Disk(context.Background(), "demo")
		if err != nil {
			t.Fatal(err)
		}
		return disk.Used
	}
	g.must(t, "login demo "+d.portal(1)+" && blkdiscard -f /dev/demo && "+mkfs+" /dev/demo && mkdir -p /run/fs && mount /dev/demo /run/fs && cd /run/fs && "+
		"head -c 64M /dev/urandom >large && cp -r /usr/lib/udev small && find . -type f -exec sha256sum {} + >/tmp/sums && cd / && umount /run/fs")
	eventually(t, healLimit, "64 MiB of data are in the brick", func() bool { return used() >= 64<<20 })
	g.must(t, "mount /dev/demo /run/fs && cd /run/fs && echo 3 >/proc/sys/vm/drop_caches && sha256sum --quiet -c /tmp/sums && "+
		"rm large && sync && fstrim . && cd / && umount /run/fs")
	eventually(t, healLimit, "the space of what was deleted and trimmed is free", func() bool { return used() < 32<<20 })
}

// kernelResize grows a disk under a mounted file system.
func kernelResize(t *testing.T, d *demo, g *guest) {
	disk := func(args ...string) {
		t.Helper()
		if o := d.petal(append([]string{"disk"}, args...)...); o.status != 0 {
			t.Fatalf("petal disk %v: %s", args, o.stderr)
		}
	}
	disk("create", "growing", "--open", "--size", "64MiB")
	g.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login growing "+d.portal(1)+
		" && mkfs.ext4 -q /dev/growing && mkdir -p /run/fs && mount /dev/growing /run/fs && echo here >/run/fs/file")
	disk("resize", "growing", "256MiB")
	g.must(t, "iscsiadm -m session --rescan && await eval '[ $(blockdev --getsize64 /dev/growing) = $((256 << 20)) ]' && "+
		"resize2fs /dev/growing && head -c 96M /dev/zero >/run/fs/zeroes && sync /run/fs/zeroes && [ $(cat /run/fs/file) = here ]")
}

// TestKernelCluster connects two hosts with real kernels to several nodes.
func TestKernelCluster(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--scale", "3") // an expired lease would end reservations and cause unit attentions
	d.awaitHealthy()
	a, b := startGuest(t, root, 1), startGuest(t, root, 2)
	t.Run("reservations", func(t *testing.T) { kernelReservations(t, d, a, b) })
	t.Run("sg3-utils", func(t *testing.T) { kernelSG(t, d, a, b) })
	t.Run("snapshots", func(t *testing.T) { kernelSnapshots(t, d, a, b) })
	t.Run("multipath", func(t *testing.T) { kernelMultipath(t, d, a) })
	t.Run("manual", func(t *testing.T) { kernelManual(t, d, a) })
	t.Run("attach", func(t *testing.T) { kernelAttach(t, d, a, b) })
}

// kernelManual follows docs/hosts.md on a host where multipathd is already running.
func kernelManual(t *testing.T, d *demo, g *guest) {
	testenv.Need(t, testenv.QEMU)
	r := newReaderAt(t, d)
	r.at["the host"] = &g.shell
	g.installClient(t, d, 1, api.NewAccess{Name: "installer", Role: api.Viewer})
	r.words["192.0.2.11,192.0.2.12"] = d.dashboard(1) + "," + d.dashboard(2)
	g.must(t, `cd /tmp && cp /etc/multipath/conf.d/petal.conf . && mkdir /run/srv && unset PETAL_NODE PETAL_ACCESS_TOKEN &&
		await multipath -F && logout && await multipath -F && iscsiadm -m node -o delete && multipath -W || return
		systemctl() { [ "$*" = "enable --now multipathd" ] && multipathd reconfigure && await eval '[ -b /dev/mapper/3* ]'; }`)
	r.words["iqn.2026-11.com.example:"] = "iqn.2026-11.petal.test:"
	page := readPage(t, "hosts.md")
	for _, heading := range []string{"libvirt", "Share a disk", "OCFS2", "Fencing", "sanlock and lvmlockd"} { // see TestLibvirt and startSharing
		_, page = cutSection(t, page, heading)
	}
	r.follow(page)
	d.well("host", "remove", "host1", "--force") // kernelAttach needs a guest that is no host
	g.installClient(t, d, 1, api.NewAccess{Name: "operator", Role: api.Operator})
}

// kernelSnapshots snapshots two disks atomically while their file systems are being written. On another host,
// both file systems must be consistent after log replay, and a chain of writes that alternates between them
// must have no gap.
func kernelSnapshots(t *testing.T, d *demo, a, b *guest) {
	petal := func(args ...string) {
		t.Helper()
		if o := d.petal(args...); o.status != 0 {
			t.Fatalf("petal %v: %s", args, o.stderr)
		}
	}
	for _, name := range []string{"ext", "xfs"} {
		petal("disk", "create", name, "--open", "--size", "512MiB")
	}
	a.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login ext "+d.portal(1)+" && login xfs "+d.portal(3)+`&&
		mkfs.ext4 -q -E nodiscard /dev/ext && mkfs.xfs -q -K /dev/xfs && mkdir -p /run/ext /run/xfs &&
			mount /dev/ext /run/ext && mount /dev/xfs /run/xfs || return
		rm -f /tmp/enough
		chain() {
			local n
			for ((n = 1; ; n++)); do
				for fs in ext xfs; do
					echo $n >/run/$fs/next && sync /run/$fs/next && mv /run/$fs/next /run/$fs/last && sync /run/$fs || return
				done
				[ ! -e /tmp/enough ] || return 0
			done
		}
		churn() { while [ ! -e /tmp/enough ]; do cp -r /usr/lib/udev /run/$1/$2 && rm -r /run/$1/$2 || return; done; }
		churn ext a & churn xfs a & chain & await eval '[ "$(cat /run/xfs/last 2>/dev/null)" -gt 1 ]'`)
	petal("snapshot", "create", "ext,xfs", "--name", "s")
	for _, name := range []string{"ext", "xfs"} {
		petal("snapshot", "clone", name+"@s", name+"-s", "--open")
	}
	out := b.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(2)+" && login ext-s "+
		d.portal(2)+" && login xfs-s "+d.portal(4)+" && mkdir -p /run/fs && "+
		"mount /dev/ext-s /run/fs && e=$(cat /run/fs/last) && umount /run/fs && e2fsck -fn /dev/ext-s && "+
		"mount /dev/xfs-s /run/fs && x=$(cat /run/fs/last) && umount /run/fs && xfs_repair -n /dev/xfs-s && logout && echo chain $e $x")
	var e, x int
	if _, err := fmt.Sscanf(out[strings.LastIndex(out, "chain "):], "chain %d %d", &e, &x); err != nil || e != x && e != x+1 {
		t.Errorf("the first disk has write %d and the second %d (%v)", e, x, err)
	}
	a.must(t, "touch /tmp/enough; wait; umount /run/ext /run/xfs && logout; rm /tmp/enough")
	for _, name := range []string{"ext", "xfs"} {
		petal("disk", "delete", name+"-s", "--force") // a session may outlast the answer to its logout
		petal("disk", "delete", name, "--snapshots", "--force")
	}
}

// kernelReservations checks that a reservation made through one node applies on the others.
func kernelReservations(t *testing.T, d *demo, a, b *guest) {
	a.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login demo "+d.portal(1))
	b.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(2)+" && login demo "+d.portal(2))
	t.Cleanup(func() { a.run(t, "logout"); b.run(t, "logout") })
	const write = "dd if=/dev/zero of=/dev/demo bs=4k count=1 oflag=direct"
	for _, c := range []struct{ name, reserve, release string }{
		{"persistent",
			"sg_persist --out --register --param-sark=abc1 /dev/demo && sg_persist --out --reserve --param-rk=abc1 --prout-type=1 /dev/demo",
			"sg_persist --out --clear --param-rk=abc1 /dev/demo"},
		{"SPC-2", "sg_raw /dev/demo 16 0 0 0 0 0", "sg_raw /dev/demo 17 0 0 0 0 0"},
	} {
		a.must(t, c.reserve)
		a.must(t, write)
		if status, out := b.run(t, write); status == 0 {
			t.Errorf("%s reservation: another host writes through another node:\n%s", c.name, out)
		}
		a.must(t, c.release)
		b.must(t, write)
	}
}

// kernelMultipath kills a node while a host writes over paths to all nodes. The host must see no error and
// read back what it wrote.
func kernelMultipath(t *testing.T, d *demo, g *guest) {
	writeOverAllPaths(t, d, g)
	d.play("kill", 2)
	g.must(t, "await paths 3 && more 8")
	d.play("start", 2)
	g.must(t, "await paths 4 && more 2")
	checkWritten(t, g)
}

// writeOverAllPaths logs a host in at four nodes, and starts to write to the multipath device. It defines the
// shell functions "paths N", which tests for N active paths, and "more N", which waits for N further writes.
func writeOverAllPaths(t *testing.T, d *demo, g *guest) {
	g.startMultipath(t)
	t.Cleanup(func() {
		if t.Failed() {
			_, out := g.run(t, "multipath -ll; multipathd show paths; cat /tmp/writer")
			t.Log(out)
		}
	})
	g.must(t, `
		iscsiadm -m discovery -t sendtargets -p `+d.portal(1)+` && iscsiadm -m node --login || return
		await eval 'disk=$(echo /dev/mapper/3*); [ -b "$disk" ]' && await paths 4
		head -c 8M /dev/urandom >/tmp/data
		part() { echo $(($1 % 8 * 8)); } # of the disk, in MiB
		writer() {
			local n
			for ((n = 0; ; n++)); do
				dd if=/tmp/data of=$disk bs=1M seek=$(part $n) oflag=direct || break
				echo $((n + 1)) >/tmp/next && mv /tmp/next /tmp/written
				[ ! -e /tmp/enough ] || return 0
			done
			echo failed >/tmp/written
			return 1
		}
		more() { # writes from now on
			local from=$(cat /tmp/written)
			await eval '[ "$(</tmp/written)" = failed ] || [ "$(</tmp/written)" -ge $(('$from' + '$1')) ]'
		}
		echo 0 >/tmp/written
		writer >/tmp/writer 2>&1 &
		more 2`)
}

// checkWritten ends the writes of writeOverAllPaths, and checks that none has failed and that the disk has the data.
func checkWritten(t *testing.T, g *guest) {
	g.must(t, "touch /tmp/enough; wait $!")
	g.must(t, "echo 3 >/proc/sys/vm/drop_caches; for n in {0..7}; do dd if=$disk bs=1M count=8 skip=$(part $n) iflag=direct | cmp - /tmp/data || return; done")
}
