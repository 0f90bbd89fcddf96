package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// TestUpgrade upgrades a cluster of an earlier release node by node, as docs/upgrade.md says, while
// a host uses a disk through all portals. The host sees no error and no long pause, and loses
// nothing. While the cluster is half upgraded, the commands of the earlier release work at every node,
// and a node can return to the last release.
// After the upgrade, the disk gets a home while the host still uses it, and that home is drained.
func TestUpgrade(t *testing.T) {
	testenv.CI(t)
	testenv.Timed(t)
	t.Run("stopped, the leader first", func(t *testing.T) { upgradeAll(t, testenv.Petal04, stopped, true) })
	t.Run("killed, the leader last", func(t *testing.T) {
		testenv.Long(t)
		upgradeAll(t, testenv.Petal04, killed, false)
	})
	t.Run("a release is skipped", func(t *testing.T) { upgradeAll(t, testenv.Petal03, stopped, true) })
	t.Run("two releases are skipped", func(t *testing.T) { upgradeAll(t, testenv.Petal02, killed, false) })
	t.Run("three releases are skipped", func(t *testing.T) { upgradeAll(t, testenv.Petal01, stopped, true) })
}

func upgradeAll(t *testing.T, from testenv.Tool, end func(*demo, int), leaderFirst bool) {
	d := startDemoOf(t, testenv.Need(t, from), t.TempDir(), "--nodes", "4", "--size", "64MiB")
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("a-secret-of-hosts\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const target, host = "iqn.2026-11.petal:locked", "iqn.2026-11.petal.test:one"
	d.want(1, "", "disk", "create", "locked", "--size", testenv.Scale("16MiB", "256MiB"))
	awaitLogin(t, "iscsi://"+d.portal(4)+"/"+target+"/0")
	d.want(1, "", "target", "chap", target, "--user", "host", "--secret-file", secret)
	d.want(1, "", "target", "acl", target, "--add", host)

	leader := d.leader()
	order := append(others(3, leader), leader)
	if leaderFirst {
		order = append([]int{leader}, others(3, leader)...)
	}
	url := "iscsi://" + d.portal(1) + "/" + target + "/0"
	access := []string{"--initiator", host, "--user", "host", "--secret-file", secret}
	state := filepath.Join(t.TempDir(), "state")
	options := []string{"--portals", d.portal(2) + "," + d.portal(3) + "," + d.portal(4), "--sessions", "4", "--state", state}
	if !testenv.Soaking() { // on a busy machine, an unlimited load changes the disk nearly as fast as it is copied to its home
		options = append(options, lightLoad)
	}
	options = append(options, access...)
	l := loadAtOnce(t, url, append(options, "--new")...)
	finish := func(phase string, limit time.Duration) {
		l.flows()
		r := l.finish()
		t.Logf("%s: longest stall %v, %d reconnects", phase, stall(r), r.Disks[0].Reconnects)
		if stall(r) > within(limit) {
			t.Errorf("%s: longest stall %v, want %v at most", phase, stall(r), limit)
		}
	}
	var away time.Duration // the longest time for which a node took no logins
	restart := func(node int) {
		began := time.Now()
		end(d, node)
		d.play("start", node)
		awaitLogin(t, d.urlAt(node))
		away = max(away, time.Since(began))
		eventually(t, healLimit, "petal status --cluster is well", func() bool { return d.at(node, "cluster", "status").status == 0 })
	}
	for i, node := range order {
		restart(node)
		if i != 1 {
			continue
		}
		d.halfUpgraded(order[0], order[3])
		if from == testenv.Petal01 {
			d.refusesRelease3(order[0], order[3])
			continue
		}
		d.halfUpgradedSnapshots(order[0], order[3])
		d.halfUpgradedParity(order[0])
		if from == testenv.Petal02 {
			d.refusesRelease4(order[0], order[3])
			continue
		}
		if from == testenv.Petal04 {
			d.downgrade(node, testenv.Need(t, from))
			restart(node)
			continue
		}
		// The older nodes would give the disk to the host even without CHAP.
		d.want(order[0], "", "host", "add", "early", "--system", "linux", "--initiator", host+"-early")
		d.refuses(order[0], 5, []string{"needs petal 0.4 on all nodes"}, "disk", "create", "for-early", "--size", "1MiB", "--host", "early")
		d.want(order[0], "", "disk", "create", "for-early", "--size", "1MiB", "--no-export") // the refused request has made no disk
	}
	skipped := map[testenv.Tool]int{testenv.Petal01: 3, testenv.Petal02: 2, testenv.Petal03: 1}[from]
	for range skipped { // one more round for each release
		var names string
		eventually(t, healLimit, "the status asks for restarts", func() (asked bool) {
			_, names, asked = strings.Cut(d.at(1, "cluster", "status").stdout, "restart the others once more, one at a time:")
			return asked
		})
		names, _, _ = strings.Cut(names, "\n")
		for _, node := range order {
			if strings.Contains(names, fmt.Sprintf("n%d", node)) {
				restart(node)
			}
		}
	}
	// Every upgrade ends the leader. A session also waits for its own node to return, until it may try another portal.
	t.Logf("the longest restart took %v", away)
	finish("upgrade", max(leaderStall, min(away, initiator.DefaultPathDelay)+superviseTook))
	l = loadAtOnce(t, url, options...)
	d.want(1, "", "disk", "set", "locked", "--home", "n4")
	d.want(1, `"acting_home": "n4"`, "disk", "show", "locked", "--json")
	finish("conversion", killStall)
	if o := d.at(1, "cluster", "status"); strings.Contains(o.stdout, "upgrade") {
		t.Errorf("all nodes are upgraded, and the status says\n%s", o.stdout)
	}
	d.want(1, "", "disk", "create", "many", "--size", "64MiB")
	if o := d.at(1, "link", "list"); strings.Count(o.stdout, " many") != 128 {
		t.Errorf("a new disk has not 128 links:\n%s", o.stdout)
	}
	d.want(1, "is in use", "brick", "add", filepath.Join(d.dir, "n1", "second"), "--force")
	d.want(1, "", "node", "drain", "n4", "--wait")
	d.want(1, "has taken over", "disk", "show", "locked")
	if o := run(t, runLimit, binary, append([]string{"bench", url, "--state", state, "--check", "--quiet"}, access...)...); o.status != 0 {
		t.Errorf("at the end: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}

// downgrade returns an upgraded node to the program of the other nodes.
func (d *demo) downgrade(node int, program string) {
	d.t.Helper()
	stopped(d, node)
	must(d.t, runLimit, program, "demo", "start", "--dir", d.dir, strconv.Itoa(node))
	awaitLogin(d.t, d.urlAt(node))
	eventually(d.t, healLimit, "the cluster is well after the downgrade", func() bool { return d.at(node, "cluster", "status").status == 0 })
	d.want(node, "1 of 4 nodes run", "cluster", "status")
}

// halfUpgraded uses a cluster of two releases through a node of each.
func (d *demo) halfUpgraded(upgraded, older int) {
	d.t.Helper()
	ctx := context.Background()
	for _, n := range []struct{ here, there int }{{upgraded, older}, {older, upgraded}} {
		here, there := d.clientOf(n.here), d.clientOf(n.there)
		name := fmt.Sprintf("at-n%d", n.here)
		if _, err := here.CreateDisk(ctx, api.NewDisk{Name: name, Size: 1 << 20, Open: n.here == upgraded}); err != nil { // older nodes open every disk
			d.t.Fatal(err)
		}
		d.want(n.there, "2MiB", "disk", "resize", name, "2MiB")
		at := func(node int) *initiator.Disk {
			url := "iscsi://" + d.portal(node) + "/iqn.2026-11.petal:" + name + "/0"
			awaitLogin(d.t, url)
			return d.open(url, initiator.Options{Name: fmt.Sprintf("iqn.2026-11.petal.test:n%d", node)})
		}
		reserveFrom(d.t, at(n.here), at(n.there))
		if err := there.DeleteDisk(ctx, name, api.DeleteDisk{Force: true}); err != nil {
			d.t.Fatal(err)
		}
		d.want(n.here, "2 of 4 nodes run petal", "cluster", "status")
	}
}

// halfUpgradedSnapshots makes, clones, copies and deletes snapshots through a node of each release.
func (d *demo) halfUpgradedSnapshots(upgraded, older int) {
	d.t.Helper()
	for _, n := range []struct{ here, there int }{{upgraded, older}, {older, upgraded}} {
		name := fmt.Sprintf("at-n%d", n.here)
		d.want(n.here, "", "snapshot", "create", "locked", "--name", name)
		d.want(n.here, "", "snapshot", "clone", "locked@"+name, name, "--no-export")
		d.want(n.here, "", "disk", "copy", "demo", name+"-copy")
		d.want(n.there, "", "disk", "delete", name)
		d.want(n.there, "", "snapshot", "delete", "locked@"+name)
	}
}

// refusesRelease4 checks that commands that need petal 0.3 on all nodes report that.
func (d *demo) refusesRelease4(upgraded, older int) {
	d.t.Helper()
	d.refuses(upgraded, 5, []string{"upgrade"}, "disk", "set", "locked", "--home", "n4")
	d.refuses(upgraded, 5, []string{"upgrade"}, "disk", "create", "early", "--size", "1MiB", "--home", "auto")
	// A clone inherits an access list. One that would need CHAP is refused, and not left open.
	const host = "iqn.2026-11.petal.test:one"
	d.want(upgraded, "", "disk", "create", "listed", "--size", "1MiB", "--to", host)
	d.want(upgraded, "", "snapshot", "create", "listed,locked", "--name", "half")
	d.want(upgraded, "", "snapshot", "clone", "listed@half", "inherits")
	d.want(older, host, "target", "show", "iqn.2026-11.petal:inherits")
	if o := d.at(upgraded, "snapshot", "clone", "locked@half", "exposed"); o.status == 0 || !strings.Contains(o.stderr, "finish the upgrade") {
		d.t.Errorf("a clone of a disk with CHAP: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}

// halfUpgradedParity seals, scrubs and reads a parity disk whose heads and shards are on nodes of both releases.
func (d *demo) halfUpgradedParity(node int) {
	d.t.Helper()
	d.want(node, "", "disk", "create", "coded", "--open", "--size", testenv.Scale("32MiB", "128MiB"), "--scheme", "parity:2+1")
	url := "iscsi://" + d.portal(node) + "/iqn.2026-11.petal:coded/0"
	awaitLogin(d.t, url)
	state := filepath.Join(d.t.TempDir(), "state")
	bench := func(args ...string) {
		if o := run(d.t, runLimit, binary, append([]string{"bench", url, "--state", state, "--quiet"}, args...)...); o.status != 0 {
			d.t.Fatalf("petal debug bench %v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
	}
	bench("--verify", "--new", "--fill", "--read", "100", "--time", "100ms")
	d.want(node, "", "disk", "seal", "coded")
	// The scrub yields to the host, which never rests.
	must(d.t, 10*runLimit, binary, "scrub", "now", "--wait", "--admin", filepath.Join(d.dir, fmt.Sprintf("n%d", node), "admin.sock"))
	bench("--check")
}

// refusesRelease3 checks that commands that need petal 0.2 on all nodes report that.
func (d *demo) refusesRelease3(upgraded, older int) {
	d.t.Helper()
	second := filepath.Join(d.dir, "second")
	for _, line := range []string{"node drain n1", "node maintenance n1 on", "cluster rebalance off",
		"brick drain n1 0", "brick remove n1 0", "brick add " + second} {
		d.refuses(upgraded, 5, []string{"upgrade"}, strings.Fields(line)...)
		d.refuses(older, 1, []string{"this node runs an older version"}, strings.Fields(line)...)
	}
}

// reserveFrom reserves a disk through one node, and checks that another host's writes are refused on the
// other node.
func reserveFrom(t testing.TB, holder, other *initiator.Disk) {
	t.Helper()
	ctx, block := context.Background(), make([]byte, 4096)
	const register, reserve, clear, writeExclusive = 0, 1, 3, 1
	ask := func(d *initiator.Disk, action, typ uint8, key, next uint64) {
		t.Helper()
		list := initiator.PersistentList(key, next, 0)
		retryTimeouts(t, func() error {
			_, err := d.Command(ctx, initiator.PersistentOut(action, typ, len(list)), list, nil)
			return err
		})
	}
	ask(holder, register, 0, 0, 1)
	ask(holder, reserve, writeExclusive, 1, 0)
	retryTimeouts(t, func() error { return holder.Write(ctx, 0, block) })
	var refused *initiator.StatusError
	if err := other.Write(ctx, 0, block); !errors.As(err, &refused) || refused.Status != scsi.StatusReservationConflict {
		t.Errorf("a write through another node while the disk is reserved: %v", err)
	}
	ask(holder, clear, 0, 1, 0)
	retryTimeouts(t, func() error { return other.Write(ctx, 0, block) })
}

// want is like at, for commands that must succeed and print a given text.
func (d *demo) want(node int, said string, args ...string) {
	d.t.Helper()
	if o := d.at(node, args...); o.status != 0 || !strings.Contains(o.stdout, said) {
		d.t.Fatalf("petal %v at n%d: status %d, want %q\n%s%s", args, node, o.status, said, o.stdout, o.stderr)
	}
}

// TestDowngrade checks that earlier versions refuse the data that this one has written, and leave it
// unharmed.
func TestDowngrade(t *testing.T) {
	testenv.Long(t)
	t.Run("0.4", func(t *testing.T) { refusesDowngrade(t, testenv.Need(t, testenv.Petal04)) })
	t.Run("earlier", func(t *testing.T) {
		refusesDowngrade(t, testenv.Need(t, testenv.Petal01), testenv.Need(t, testenv.Petal02), testenv.Need(t, testenv.Petal03))
	})
}

func refusesDowngrade(t *testing.T, earlier ...string) {
	dir, ctx, data := t.TempDir(), context.Background(), bytes.Repeat([]byte("petal..."), 512)
	d := startDemo(t, dir)
	disk := d.open(d.url, initiator.Options{})
	if err := disk.Write(ctx, 0, data); err != nil {
		t.Fatal(err)
	}
	d.stop()
	file := filepath.Join(dir, "n1", "petal.toml")
	conf, err := os.ReadFile(file)
	if err == nil { // petal 0.1 would reject admin.listen before it looks at the state
		err = os.WriteFile(file, regexp.MustCompile(`(?m)^listen = "127\.0\.2\..*\n`).ReplaceAll(conf, nil), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, petal := range earlier {
		o := run(t, runLimit, petal, "demo", "--dir", dir, "--nodes", "1", "--port", strconv.Itoa(freePort(t)))
		if o.status == 0 || !strings.Contains(o.stderr, "written by a newer release") {
			t.Fatalf("%s: status %d\n%s%s", petal, o.status, o.stdout, o.stderr)
		}
	}
	d = startDemo(t, dir)
	got := make([]byte, len(data))
	if err := d.open(d.url, initiator.Options{}).Read(ctx, 0, got); err != nil || !bytes.Equal(got, data) {
		t.Errorf("after the earlier releases were refused: %v, the same data: %v", err, bytes.Equal(got, data))
	}
}
