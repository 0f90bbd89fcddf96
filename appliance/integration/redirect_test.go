package integration

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// nodeOf returns which of the given nodes an initiator is logged in to, or 0.
func (d *demo) nodeOf(name string, nodes ...int) int {
	for _, node := range nodes {
		sessions, _ := d.clientOf(node).Sessions(context.Background())
		for _, s := range sessions {
			if s.Initiator == name && s.Target != "" {
				return node
			}
		}
	}
	return 0
}

// awaitAt waits until an initiator is logged in at one of the nodes, and returns that.
func (d *demo) awaitAt(name string, nodes ...int) (node int) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("%s is logged in at one of the nodes %v", name, nodes), func() bool {
		node = d.nodeOf(name, nodes...)
		return node != 0
	})
	return node
}

// onePathLoad writes and verifies /dev/demo until /tmp/enough exists. "more N" waits for N further rounds,
// and fails if the load has failed.
const onePathLoad = `
	load() {
		local n
		for ((n = 1; ; n++)); do
			head -c 256K /dev/urandom >/tmp/data &&
				dd if=/tmp/data of=/dev/demo bs=64K seek=$((n % 8 * 4)) oflag=direct status=none &&
				dd if=/dev/demo bs=64K skip=$((n % 8 * 4)) count=4 iflag=direct status=none | cmp - /tmp/data || return
			echo $n >/tmp/next && mv /tmp/next /tmp/rounds
			[ ! -e /tmp/enough ] || return 0
		done
	}
	more() {
		local enough=$(($(cat /tmp/rounds) + $1))
		await eval '[ -e /tmp/failed ] || [ $(cat /tmp/rounds) -ge $enough ]'
		cat /tmp/load; [ ! -e /tmp/failed ]
	}
	echo 0 >/tmp/rounds
	{ load || touch /tmp/failed; } >/tmp/load 2>&1 &
	more 2`

// TestKernelOnePath runs a verified load on a Linux host with one path and a persistent reservation. Its node
// stops, stays down for longer than the host's timeout, and returns; then the node that took over the host
// stops too.
func TestKernelOnePath(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "2")
	d.awaitHealthy()
	g := startGuest(t, root, 1)
	const hostTimeout = 12 // seconds
	g.must(t, fmt.Sprintf(`iscsiadm -m discovery -t sendtargets -p %[1]s && setting node.session.timeo.replacement_timeout %[2]d && login demo %[1]s &&
		sg_persist --out --register --param-sark=abc1 /dev/demo && sg_persist --out --reserve --param-rk=abc1 --prout-type=3 /dev/demo &&
		sg_vpd -p di /dev/demo >/tmp/identity || return`, d.portal(2), hostTimeout)+onePathLoad)

	stopped(d, 2)
	taker := d.awaitAt(g.name, 1, 3)
	g.must(t, fmt.Sprintf("until=$((SECONDS + %d + 2)); await eval '[ $SECONDS -gt $until ]'; more 2 && sg_vpd -p di /dev/demo | cmp - /tmp/identity",
		hostTimeout))
	if out := g.must(t, "sg_rtpg --decode /dev/demo"); strings.Count(out, "(active/optimized)") != 3 {
		t.Errorf("the host's path is in a group that it must not use:\n%s", out)
	}

	d.play("start", 2)
	d.awaitHealthy()
	stopped(d, taker)
	d.awaitAt(g.name, 2)
	g.must(t, "more 2 && touch /tmp/enough && wait $! && sg_persist --out --release --param-rk=abc1 --prout-type=3 /dev/demo")
}

// TestOnePath checks that a verified load with one path is redirected on maintenance, when the node that took
// it over ends, and on a stop. In full, that node is killed, and the host has to wait.
func TestOnePath(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Libiscsi)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--scale", "2")
	d.awaitHealthy()
	const host = initiator.DefaultName
	l := startLoad(t, d.urlAt(2), "--size", "16MiB")

	d.well("node", "maintenance", "n2", "on")
	taker := d.awaitAt(host, 1, 3, 4)
	l.flows()
	const other = "iqn.2026-11.test:libiscsi"
	if must(t, runLimit, "iscsi-inq", "-i", other, d.urlAt(2)); !strings.Contains(d.logOf(2), `"login sent to another node" initiator=`+other) {
		t.Error("a node in maintenance has served a new login")
	}
	d.well("node", "maintenance", "n2", "off")

	if testenv.Full() {
		d.play("kill", taker)
	} else {
		stopped(d, taker)
	}
	d.awaitAt(host, 2)
	l.flows()
	d.play("start", taker)
	d.awaitHealthy()

	began := time.Now()
	stopped(d, 2)
	t.Logf("the stop took %v", time.Since(began))
	d.awaitAt(host, 1, 3, 4)
	l.flows()
	l.finish()
}

// path is a session of a host at a node.
type path struct {
	t testing.TB
	*initiator.Disk
}

func (d *demo) path(host string, node int) path {
	d.t.Helper()
	awaitLogin(d.t, d.urlAt(node))
	s, err := initiator.Dial(d.t.Context(), initiator.URL{Host: d.portal(node), Target: "iqn.2026-11.petal:demo"}, initiator.Options{Name: host})
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(s.Close)
	disk, err := initiator.OpenDisk(d.t.Context(), s)
	if err != nil {
		d.t.Fatal(err)
	}
	return path{d.t, disk}
}

// groups returns the access state of each target port group, a digit each: 0 active/optimized, 1
// active/non-optimized, 3 unavailable. transition is in seconds.
func (p path) groups() (states string, transition byte) {
	p.t.Helper()
	cdb, data := initiator.ReportPortGroups(256), make([]byte, 256)
	cdb[1] |= 0x20 // with the extended header
	n, err := p.Command(p.t.Context(), cdb, nil, data)
	if err != nil {
		p.t.Fatal(err)
	}
	for at := 8; at < n; at += 8 + 4*int(data[at+7]) {
		states += fmt.Sprint(data[at] & 0xf)
	}
	return states, data[5]
}

// reloadWith adds keys to a table of a node's configuration, and reloads it.
func (d *demo) reloadWith(node int, table, keys string) {
	d.t.Helper()
	file := filepath.Join(d.dir, fmt.Sprintf("n%d", node), "petal.toml")
	text, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, []byte(strings.Replace(string(text), table+"\n", table+"\n"+keys+"\n", 1)), 0o600)
	}
	if err != nil {
		d.t.Fatal(err)
	}
	syscall.Kill(d.pidOf(node), syscall.SIGHUP)
}

// TestSites checks that hosts prefer the nodes of their site, and get the same states through every path.
func TestSites(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--set", longLeases)
	d.awaitHealthy()
	paths := map[string][]path{}
	for _, host := range []string{"east-1", "west", "elsewhere"} {
		paths[host] = []path{d.path("iqn.2026-11.test:"+host, 1), d.path("iqn.2026-11.test:"+host, 3)}
	}
	want := func(host, states string) {
		t.Helper()
		for _, p := range paths[host] {
			eventually(t, healLimit, host+" is told "+states, func() bool { got, _ := p.groups(); return got == states })
		}
	}
	want("east-1", "000")
	if _, transition := paths["west"][0].groups(); transition != 30 {
		t.Errorf("with times five times as long, a transition takes %d s", transition)
	}

	for node, keys := range map[int]string{1: `site = "east"`, 2: "site = \"east\"\nhosts = [\"iqn.2026-11.test:EAST-*\"]",
		3: "site = \"west\"\nhosts = [\"iqn.2026-11.test:west\"]"} {
		d.reloadWith(node, "[cluster]", keys)
	}
	want("east-1", "001")
	want("west", "110")
	want("elsewhere", "000")

	d.well("node", "maintenance", "n1", "on")
	p, ready := paths["east-1"][1], &initiator.Task{CDB: initiator.TestUnitReady()}
	if err := p.Session.Do(t.Context(), ready); !ready.UnitAttention() || ready.Sense[12] != 0x2a || ready.Sense[13] != 6 {
		t.Errorf("after a change of the access states: %v", err)
	}
	want("east-1", "101")
	want("elsewhere", "100")
	stopped(d, 2)
	want("east-1", "130")
}

// TestQEMUCannotReachTheOtherNodes covers QEMU's initiator, which uses a new ISID for each login. If it
// cannot reach the node that maintenance redirects it to, its original node must still recognize and serve
// it.
func TestQEMUCannotReachTheOtherNodes(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "2")
	d.awaitHealthy()
	closed := fmt.Sprintf(":%d", freePort(t))
	for node := 2; node <= 3; node++ {
		d.reloadWith(node, "[[portal]]", fmt.Sprintf(`advertise = "127.0.0.%d%s"`, node, closed))
	}
	eventually(t, healLimit, "discovery names the closed port for both other nodes", func() bool {
		portals, _ := initiator.Discover(t.Context(), d.portal(1), initiator.Options{})
		return strings.Count(fmt.Sprint(portals), closed) == 2
	})

	commands, out := startQEMU(t, d.urlAt(1))
	sent := func() int { return strings.Count(d.logOf(1), "login sent to another node") }
	fmt.Fprintln(commands, "write -P 7 0 4k")
	eventually(t, healLimit, "QEMU writes", func() bool { return strings.Contains(out.String(), "wrote 4096/4096") })
	d.well("node", "maintenance", "n1", "on")
	eventually(t, healLimit, "QEMU is sent away", func() bool { return sent() > 0 })
	fmt.Fprintln(commands, "read -P 7 0 4k")
	eventually(t, healLimit, "QEMU reads", func() bool { return sent() > 2 || strings.Contains(out.String(), "read 4096/4096") })
	if sent() > 1 || strings.Contains(out.String(), "verification failed") {
		t.Errorf("QEMU was sent away %d times:\n%s", sent(), out)
	}
}

// startQEMU runs qemu-io until the test ends.
func startQEMU(t *testing.T, url string) (commands io.Writer, out *syncBuffer) {
	out = new(syncBuffer)
	qemu := command(t, "qemu-io", "-f", "raw", url)
	qemu.Stdout, qemu.Stderr = out, out
	commands, err := qemu.StdinPipe()
	if err == nil {
		err = qemu.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { qemu.Process.Kill(); qemu.Wait() })
	return commands, out
}

// TestQEMUWithCHAP checks that QEMU starts at a node that would redirect other hosts, and that it moves when its node steps back or stops.
func TestQEMUWithCHAP(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	const target, qemu, secret = "iqn.2026-11.petal:data", "iqn.2008-11.org.linux-kvm", "a-secret-of-hosts"
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "3")
	d.awaitHealthy()
	d.well("disk", "create", "data", "--open", "--size", "16MiB", "--home", "n2")
	url := d.urlOf("data", 1)
	d.awaitRedirection(url, 2)
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	d.well("target", "chap", target, "--user", "host", "--secret-file", file)
	url = strings.Replace(url, "//", "//host%"+secret+"@", 1)
	must(t, runLimit, "qemu-io", "-f", "raw", "-c", "write -P 7 0 4k", url)

	for _, leave := range []func(){func() { d.well("node", "maintenance", "n1", "on") }, func() { stopped(d, 1) }} {
		commands, out := startQEMU(t, url)
		read := func(n int) {
			fmt.Fprintln(commands, "read -P 7 0 4k")
			eventually(t, healLimit, "QEMU reads", func() bool { return strings.Count(out.String(), "read 4096/4096") == n })
		}
		if read(1); d.nodeOf(qemu, 1) == 0 {
			t.Fatal("a login was redirected before anybody had authenticated")
		}
		leave()
		eventually(t, healLimit, "QEMU is at another node", func() bool { return d.nodeOf(qemu, 2, 3) != 0 })
		if read(2); strings.Contains(out.String(), "verification failed") {
			t.Error(out)
		}
		fmt.Fprintln(commands, "quit")
		eventually(t, healLimit, "QEMU has left", func() bool { return d.nodeOf(qemu, 2, 3) == 0 })
	}
}
