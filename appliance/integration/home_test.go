package integration

import (
	"bufio"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestHome converts a disk to a home under a verified load, kills the home and starts it again. At each step it
// checks the access states and the paths of a multipath host, and the node that serves a host with one path.
func TestHome(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "16MiB")
	d.awaitHealthy()
	const host, multipath = initiator.DefaultName, "iqn.2026-11.test:multipath"
	first, second := d.path(multipath, 1), d.path(multipath, 4)
	prefers := func(states, home string) {
		t.Helper()
		for _, p := range []path{first, second} {
			eventually(t, healLimit, "the access states are "+states, func() bool { got, _ := p.groups(); return got == states })
		}
		eventually(t, healLimit, "the list shows the home "+home, func() bool { return strings.HasSuffix(strings.TrimSpace(d.well("disk", "list")), home) })
	}

	l := startLoad(t, d.urlAt(1), "--size", "16MiB")
	d.well("disk", "set", "demo", "--home", "n2")
	prefers("1011", "n2")
	l.flows()
	l.finish()

	l = startLoad(t, d.urlAt(1), "--size", "16MiB")
	d.awaitAt(host, 2)
	d.play("kill", 2)
	prefers("1301", "n2 (n3 has taken over)")
	d.awaitAt(host, 3)
	l.flows()

	d.play("start", 2)
	prefers("1011", "n2")
	d.awaitAt(host, 2)
	l.flows()
	l.finish()
	if d.nodeOf(multipath, 1) == 0 || d.nodeOf(multipath, 4) == 0 || d.nodeOf(multipath, 2, 3) != 0 {
		t.Error("the multipath host has not kept its paths")
	}

	d.well("disk", "set", "demo", "--home", "none")
	prefers("0000", "/0")
}

// TestHomeFollows checks that disks get their homes on the machines of their hosts, one of them under a verified load.
func TestHomeFollows(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "16MiB")
	d.awaitHealthy()
	// urlFrom returns a URL at which a host seems to run on the machine of a node.
	urlFrom := func(disk string, node int) string {
		portal, _ := countConnections(t, fmt.Sprint("127.0.0.", node), d.portal(1))
		return strings.Replace(d.urlOf(disk, 1), d.portal(1), portal, 1)
	}
	d.well("disk", "set", "demo", "--home", "follow")
	d.well("disk", "create", "data", "--open", "--size", "16MiB", "--home", "follow")
	l := startLoad(t, urlFrom("demo", 3), "--size", "16MiB")
	at, err := initiator.ParseURL(urlFrom("data", 2))
	if err != nil {
		t.Fatal(err)
	}
	s, err := initiator.Dial(t.Context(), at, initiator.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for disk, home := range map[string]string{"demo": "n3", "data": "n2"} {
		eventually(t, 3*healLimit, disk+" has the home "+home, func() bool {
			x, err := d.client().Disk(t.Context(), disk)
			return err == nil && x.ActingHome == home && x.Follows()
		})
	}
	l.flows()
	l.finish()
}

// TestKernelHome checks that Linux with dm-multipath writes only over the path to the home. The host must follow a
// takeover, the return of the home, maintenance and a change of the home, and must see no error.
func TestKernelHome(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--scale", "2")
	d.awaitHealthy()
	d.well("disk", "set", "demo", "--home", "n2")
	g := startGuest(t, root, 1)
	writeOverAllPaths(t, d, g)
	g.must(t, `
		counts() { # the writes that each path has completed
			local path n
			for path in /dev/disk/by-path/*-lun-0; do
				read -r _ _ _ _ n _ </sys/block/$(basename $(readlink $path))/stat && echo ${path#*/ip-} $n
			done
		}
		only() { # PORTAL has the one path that carries writes
			counts >/tmp/before && more 2 && counts | grep -vxFf /tmp/before >/tmp/used
			cat /tmp/used
			[ "$(</tmp/written)" = failed ] || [ "$(sed 's/-iscsi.*//' /tmp/used)" = "$1" ]
		}`)
	uses := func(node int, after string) {
		t.Helper()
		began := time.Now()
		g.must(t, fmt.Sprintf(`await only %s && [ "$(</tmp/written)" != failed ]`, d.portal(node)))
		t.Logf("%v after %s, the host uses only n%d", time.Since(began).Round(time.Second), after, node)
	}
	uses(2, "the login")
	for node := 1; node <= 4; node++ { // the first login may have been redirected
		d.awaitAt(g.name, node)
	}
	d.play("kill", 2)
	uses(3, "the death of the home")
	d.play("start", 2)
	uses(2, "the start of the home")
	d.awaitHealthy()
	d.well("node", "maintenance", "n2", "on")
	uses(3, "the beginning of maintenance")
	d.well("node", "maintenance", "n2", "off")
	uses(2, "the end of maintenance")
	d.well("disk", "set", "demo", "--home", "n4")
	uses(4, "the change of the home")
	checkWritten(t, g)
}

// TestHomeUsage checks that a node which holds no part of a disk with a home reports the space of the disk and its snapshot.
func TestHomeUsage(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "16MiB", "--set", longLeases)
	d.awaitHealthy()
	d.well("disk", "create", "data", "--open", "--size", "16MiB", "--home", "n2")
	d.well("bench", d.urlOf("data", 1), "--fill", "--read", "100", "--time", "10ms")
	d.well("snapshot", "create", "data")
	eventually(t, healLimit, "n1 reports the space of the disk and the snapshot", func() bool {
		return strings.Contains(d.well("disk", "show", "data", "--json"), `"used": 16777216`) &&
			strings.Contains(d.well("snapshot", "list", "data", "--json"), `"own": 16777216`)
	})
}

// TestHomeIsDownDuringConversion checks a conversion to a home that is down. The command warns, can be repeated, and
// refuses another home. The conversion completes when the home returns.
func TestHomeIsDownDuringConversion(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "16MiB")
	d.awaitHealthy()
	state := filepath.Join(t.TempDir(), "state")
	startLoad(t, d.url, "--state", state, "--new").finish()
	d.play("kill", 3)
	d.awaitHealth(1, "degraded", func(h api.Health) bool { return h.State == api.DiskDegraded })
	convert := []string{"disk", "set", "demo", "--scheme", "stripe", "--home", "n3"}
	if o := d.petal(append(convert, "--no-wait")...); o.status != 0 || !strings.Contains(o.stderr, "the home n3 is down") {
		t.Fatalf("a conversion to a home that is down: status %d\n%s", o.status, o.stderr)
	}
	d.well(append(convert, "--no-wait")...)
	for _, other := range []string{"--home=n2", "--home=none", "--scheme=mirror"} {
		d.refuses(1, 5, []string{"to the scheme stripe and the home n3", "petal disk delete demo.copy-"}, "disk", "set", "demo", other, "--no-wait")
	}
	d.play("start", 3)
	d.want(1, `"acting_home": "n3"`, append(convert, "--json")...)
	d.well("bench", d.url, "--state", state, "--check", "--quiet")
}

// TestQEMUStartsAfterRestart cuts the power of a cluster while QEMU is redirected to the home of its disk. At a large time scale,
// the home cannot confirm for long after its start that the old session has ended. QEMU does not repeat its first login.
func TestQEMUStartsAfterRestart(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "3", "--unsupervised")
	d.awaitHealthy()
	d.well("disk", "create", "data", "--open", "--size", "16MiB", "--home", "n2")
	url := d.urlOf("data", 1)
	d.awaitRedirection(url, 2)
	qemu := command(t, "qemu-io", "-f", "raw", url)
	input, _ := qemu.StdinPipe()
	output, _ := qemu.StdoutPipe()
	if err := qemu.Start(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(input, "write -P 7 0 4k")
	bufio.NewReader(output).ReadString('\n')
	d.awaitAt("iqn.2008-11.org.linux-kvm", 2)
	qemu.Process.Signal(syscall.SIGSTOP)
	d.play("kill", 1, 2, 3)
	qemu.Process.Kill()
	qemu.Wait()
	d.play("start", 1, 2, 3)
	eventually(t, healLimit, "n1 opens its portal", func() bool {
		st, err := d.clientOf(1).Status(t.Context())
		return err == nil && st.Portals[0].State == "listening"
	})
	must(t, runLimit, "qemu-io", "-f", "raw", "-c", "read -P 7 0 4k", url)
}

// awaitRedirection waits until a login is redirected to the home of its disk.
func (d *demo) awaitRedirection(url string, home int) {
	t := d.t
	at, err := initiator.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the node redirects logins, which it does not do soon after its start", func() bool {
		s, err := initiator.Dial(t.Context(), at, initiator.Options{})
		if err != nil {
			return false
		}
		defer s.Close()
		return d.nodeOf(initiator.DefaultName, home) != 0
	})
}
