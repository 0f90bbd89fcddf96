package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/initiator/load"
	"petal/target/iscsi"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// These tests check the cluster's guarantees on four real processes, with a verified load through two of
// them. The constants are the longest stalls that a host may see.
const (
	killStall     = 3 * time.Second        // a node's machine fails
	leaderStall   = 4 * time.Second        // the leader's machine fails
	superviseTook = 500 * time.Millisecond // a supervisor reports the failure
)

// healLimit is how long a cluster that shares two cores with other tests may take to be healthy again.
const healLimit = 5 * time.Minute

// startCluster starts four nodes.
func startCluster(t testing.TB, dir string, args ...string) *demo {
	t.Helper()
	return startDemo(t, dir, append([]string{"--nodes", "4"}, args...)...)
}

// play runs petal demo WHAT on nodes of the demo.
func (d *demo) play(what string, nodes ...int) {
	d.t.Helper()
	args := []string{"demo", what, "--dir", d.dir}
	for _, n := range nodes {
		args = append(args, strconv.Itoa(n))
	}
	if o := run(d.t, runLimit, binary, args...); o.status != 0 {
		d.t.Fatalf("petal demo %s %v: status %d\n%s", what, nodes, o.status, o.stderr)
	}
}

// portal is the address of a node's portal.
func (d *demo) portal(node int) string { return fmt.Sprintf("127.0.0.%d:%d", node, d.port) }

func (d *demo) urlAt(node int) string { return d.urlOf("demo", node) }

func (d *demo) urlOf(disk string, node int) string {
	return "iscsi://" + d.portal(node) + "/iqn.2026-11.petal:" + disk + "/0"
}

func (d *demo) health(node int) api.Health {
	d.t.Helper()
	disk, err := d.clientOf(node).Disk(context.Background(), "demo")
	if err != nil {
		d.t.Fatal(err)
	}
	return disk.Health
}

func (d *demo) awaitHealthy() {
	d.t.Helper()
	d.awaitHealthyAt(1)
}

func (d *demo) awaitHealthyAt(node int) {
	d.t.Helper()
	d.awaitHealth(node, "healthy again", func(h api.Health) bool { return h.State == "healthy" })
}

// awaitHealth waits until a node reports the expected health for the disk.
func (d *demo) awaitHealth(node int, what string, ok func(api.Health) bool) {
	d.t.Helper()
	var last api.Health
	for began := time.Now(); ; backOff(began) {
		if last = d.health(node); ok(last) {
			return
		}
		if time.Since(began) > healLimit {
			d.t.Fatalf("not within %v: %s: %+v", healLimit, what, last)
		}
	}
}

// background is a verified load that runs during a test.
type background struct {
	t        testing.TB
	cmd      *exec.Cmd
	stdout   bytes.Buffer
	progress *progressWriter
	ended    chan struct{}
}

// lightLoad is the option of a load that leaves most of the processors to other work.
const lightLoad = "--rate=100"

// scaledLoad returns the option of a load that is light in the short form of a test, and unlimited in full. It is for
// tests that wait for background work, which yields to hosts.
func scaledLoad() string { return testenv.Scale(lightLoad, "--rate=0") }

// loadOn starts a load with a session through each of two nodes.
func (d *demo) loadOn(a, b int, args ...string) *background {
	d.t.Helper()
	awaitLogin(d.t, d.urlAt(b))
	return startLoad(d.t, d.urlAt(a), append([]string{"--portals", d.portal(b), "--sessions", "2", "--size", "64MiB"}, args...)...)
}

// startLoad starts petal debug bench --verify and waits until commands complete.
func startLoad(t testing.TB, url string, args ...string) *background {
	t.Helper()
	awaitLogin(t, url)
	return loadAtOnce(t, url, args...)
}

// loadAtOnce is like startLoad, for targets with an access list.
func loadAtOnce(t testing.TB, url string, args ...string) *background {
	t.Helper()
	all := append([]string{"bench", url, "--depth", "4", "--read", "50", "--time", "2h", "--progress", "--json", "--verify", "--reconnect", "60s",
		"--overwrite"}, args...)
	l := &background{t: t, cmd: command(t, binary, all...), progress: newProgress(), ended: make(chan struct{})}
	l.cmd.Stdout, l.cmd.Stderr = &l.stdout, l.progress
	if err := l.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { l.cmd.Wait(); close(l.ended) }()
	t.Cleanup(func() { l.cmd.Process.Kill(); <-l.ended })
	l.await(8)
	l.flows()
	return l
}

// await waits for n updates of the progress line, which come four times a second.
func (l *background) await(n int) {
	l.t.Helper()
	l.progress.await(l.t, n, l.ended)
}

// flows waits until commands complete again.
func (l *background) flows() {
	l.t.Helper()
	l.progress.flows(l.t, l.ended)
}

// finish stops the load cleanly and returns its results.
func (l *background) finish() load.Result {
	l.t.Helper()
	l.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-l.ended:
	case <-time.After(2 * time.Minute):
		l.t.Fatal("petal debug bench does not end")
	}
	var r load.Result
	if err := json.Unmarshal(l.stdout.Bytes(), &r); err != nil || len(r.Disks) != 1 || r.Verified == nil {
		l.t.Fatalf("petal debug bench: %v\n%s\n%s", err, l.stdout.Bytes(), ends(l.progress.text.String()))
	}
	if len(r.Verified.Findings) > 0 || r.Disks[0].ErrorCount > 0 || r.Verified.SectorsJudged == 0 {
		l.t.Errorf("findings %+v, I/O errors %+v, %d sectors judged", r.Verified.Findings, r.Disks[0].Errors, r.Verified.SectorsJudged)
	}
	return r
}

func stall(r load.Result) time.Duration {
	return time.Duration(r.Disks[0].LongestStall * float64(time.Millisecond))
}

// leader returns the leader's node number.
func (d *demo) leader() (leader int) {
	d.t.Helper()
	eventually(d.t, healLimit, "a node leads", func() bool {
		for _, n := range d.nodes(1) {
			if n.Leader {
				leader = int(n.ID)
			}
		}
		return leader != 0
	})
	return leader
}

// others returns n of the four nodes, excluding the given ones.
func others(n int, not ...int) (out []int) {
	for i := 1; i <= 4 && len(out) < n; i++ {
		if !slices.Contains(not, i) {
			out = append(out, i)
		}
	}
	return out
}

// TestNodeDeath kills a node under load, once the leader, as if its machine had failed. Hosts on other nodes
// may see only a pause. After a restart the node must copy what it missed, and no acknowledged write may be
// lost.
func TestNodeDeath(t *testing.T) {
	testenv.Timed(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--unsupervised")
	for _, c := range []struct {
		name  string
		whom  func() int
		limit time.Duration
	}{
		{"a node", func() int { return others(1, d.leader())[0] }, killStall},
		{"the leader", d.leader, leaderStall},
	} {
		dead := c.whom()
		seen := others(2, dead)
		l := d.loadOn(seen[0], seen[1])
		d.play("kill", dead)
		d.awaitHealth(seen[0], c.name+" is missed", func(h api.Health) bool { return h.State == "degraded" && h.Served == 100 })
		d.awaitServed(seen[0], 64) // the node is dead and the cluster has stopped waiting for it
		l.flows()
		l.await(8)
		d.play("start", dead)
		l.await(4)
		r := l.finish()
		t.Logf("%s dead: longest stall %v", c.name, stall(r))
		if stall(r) > within(c.limit) {
			t.Errorf("%s dead: longest stall %v, want %v at most", c.name, stall(r), within(c.limit))
		}
		d.awaitHealthy()
	}
	d.wantWhole(1)
}

// TestSupervisedDeath checks that the cluster does not wait for a lease to expire when a supervisor reports
// that a process has exited, even for a restarted process. Leases are long here, so that waiting for one can
// be distinguished from a slow machine.
func TestSupervisedDeath(t *testing.T) {
	testenv.Long(t)
	const lease, limit = 8 * time.Second, 6 * time.Second
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--scale", fmt.Sprint(lease.Seconds()/2))
	dead := 0
	for range 2 {
		if dead != 0 {
			d.play("start", dead)
			d.awaitHealthy()
		}
		dead = others(1, d.leader())[0]
		seen := others(2, dead)
		l := d.loadOn(seen[0], seen[1])
		d.play("kill", dead)
		l.await(4)
		l.flows()
		r := l.finish()
		t.Logf("n%d dead: longest stall %v", dead, stall(r))
		if stall(r) > limit {
			t.Errorf("n%d dead: longest stall %v, want %v at most: a lease lasts %v", dead, stall(r), limit, lease)
		}
	}
}

// TestPausedNode suspends a node for three lease periods. Its hosts must find another path, other hosts may
// see a pause, and reads from the node afterwards must return current data. The load verifies reads on both
// sides.
func TestPausedNode(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--unsupervised")
	l := d.loadOn(1, 2) // a reader on each side
	d.play("pause", 2)
	l.await(24)
	d.play("resume", 2)
	l.await(8)
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d reconnects", stall(r), r.Disks[0].Reconnects)
	d.awaitHealthy()
	d.wantWhole(2)
}

// TestCutNode partitions a node from the other nodes but not from its hosts. It must drop their sessions, so
// that they continue on other nodes.
func TestCutNode(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB")
	l := d.loadOn(1, 3)
	d.play("cut", 3)
	eventually(t, healLimit, "the node that is cut off drops its hosts", func() bool {
		st, err := d.clientOf(3).Status(context.Background())
		return err == nil && st.State == "suspended" && !st.Cluster.Lease && st.Portals[0].State == "closed"
	})
	d.awaitServed(1, 64)
	l.flows()
	l.await(8)
	d.play("heal", 3)
	l.await(8)
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d reconnects", stall(r), r.Disks[0].Reconnects)
	d.awaitHealthy()
	d.wantWhole(3)
}

// TestPowerLoss repeatedly kills all nodes at the same time, under load.
func TestPowerLoss(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB")
	state := filepath.Join(t.TempDir(), "state")
	for round := range 3 {
		args := []string{"--state", state, "--block", []string{"4KiB", "64KiB", "4KiB"}[round]}
		if round == 0 {
			args = append(args, "--new")
		}
		l := d.loadOn(1, 3, args...)
		d.play("kill", 1, 2, 3, 4)
		l.finish()
		d.play("start", 1, 2, 3, 4)
		d.awaitHealthy()
		if o := d.petal("bench", d.urlAt(round+2), "--state", state, "--check", "--quiet"); o.status != 0 {
			t.Fatalf("round %d: status %d\n%s%s", round, o.status, o.stdout, o.stderr)
		}
	}
}

// TestNeighboursDown stops two nodes that are adjacent in the ring. A quarter of the data must be reported as
// unavailable, and the rest served. All data must be back when they return.
func TestNeighboursDown(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--unsupervised")
	state := filepath.Join(t.TempDir(), "state")
	if o := d.petal("bench", d.url, "--new", "--state", state, "--time", "2s", "--quiet", "--size", "64MiB"); o.status != 0 {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	// Three of the four nodes vote, so a majority remains if the non-voter and one of its neighbours are
	// down.
	learner, _ := d.votes()
	first := int(learner[1] - '0')
	second := others(1, 1, first, (first+1)%4+1)[0] // the one opposite is no neighbour
	d.play("kill", first)
	d.awaitHealth(1, "one of four is down", func(h api.Health) bool {
		return h.State == "degraded" && h.Served == 100 && len(h.Risks) == 2 && h.Risks[0].Lost && h.Risks[1].Lost && len(h.Fix) > 0
	})
	d.play("kill", second)
	d.awaitHealth(1, "two neighbours are down", func(h api.Health) bool { return h.State == "unavailable" && h.Served == 75 })
	d.awaitServed(1, 48)
	d.play("start", first, second)
	d.awaitHealthy()
	d.awaitServed(2, 64)
	if o := d.petal("bench", d.urlAt(second), "--state", state, "--check", "--quiet"); o.status != 0 {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}

// awaitServed waits until served returns the expected count.
func (d *demo) awaitServed(node, want int) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("n%d serves %d MiB of 64", node, want), func() bool { return d.served(node) == want })
}

// served counts how many of the first 64 MiB have a readable first block through a node.
func (d *demo) served(node int) int {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	s, err := initiator.Dial(ctx, initiator.URL{Host: d.portal(node), Target: "iqn.2026-11.petal:demo"}, initiator.Options{})
	if err != nil {
		return 0
	}
	defer s.Close()
	disk, err := initiator.OpenDisk(ctx, s)
	if err != nil {
		return 0
	}
	var good atomic.Int32
	var all sync.WaitGroup
	for mib := range uint64(64) {
		all.Go(func() {
			if disk.Read(ctx, mib*stride, make([]byte, 64<<10)) == nil {
				good.Add(1)
			}
		})
	}
	all.Wait()
	return int(good.Load())
}

// wantWhole reads the whole disk through a node, with a short load before.
func (d *demo) wantWhole(node int) {
	d.t.Helper()
	if o := d.petal("bench", d.urlAt(node), "--verify", "--time", "500ms", "--quiet", "--size", "64MiB"); o.status != 0 {
		d.t.Errorf("through node %d: status %d\n%s%s", node, o.status, o.stdout, o.stderr)
	}
}

// TestPaths checks that discovery through any node lists all nodes, that all nodes return the same pages
// except for ports, that libiscsi's multipath tests pass over two nodes, and that a reset through one node is
// reported to sessions on another.
func TestPaths(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Libiscsi)
	d := startCluster(t, t.TempDir(), "--size", "256MiB", "--scale", "3") // libiscsi would not survive an expired lease
	for node := 1; node <= 4; node++ {
		out := must(t, runLimit, "iscsi-ls", "iscsi://"+d.portal(node))
		for other := 1; other <= 4; other++ {
			if want := fmt.Sprintf("%s,%d", d.portal(other), other); !strings.Contains(out, want) {
				t.Errorf("node %d does not list %s:\n%s", node, want, out)
			}
		}
	}
	for _, page := range []string{"0", "128", "176", "177", "178"} {
		first := must(t, runLimit, "iscsi-inq", "-e", "1", "-c", page, d.urlAt(1))
		if other := must(t, runLimit, "iscsi-inq", "-e", "1", "-c", page, d.urlAt(3)); other != first {
			t.Errorf("page %s differs:\n%s\n%s", page, first, other)
		}
	}
	for _, suite := range []string{"MultipathIO.Simple", "MultipathIO.CompareAndWrite", "MultipathIO.CompareAndWriteAsync", "CompareAndWrite", "ProutPreempt"} {
		out := must(t, runLimit, "iscsi-test-cu", "--dataloss", "--normal", "--test=ALL."+suite, d.urlAt(2), d.urlAt(3))
		if m := summary.FindStringSubmatch(out); m == nil || m[1] != m[2] || m[1] == "0" {
			t.Errorf("%s:\n%s", suite, out)
		}
	}
	a, b, ctx := d.disk(2), d.disk(3), context.Background()
	if code, err := a.Session.Manage(ctx, iscsi.LogicalUnitReset, a.LUN); err != nil || code != iscsi.TaskFunctionComplete {
		t.Errorf("reset: %v, %v", code, err)
	}
	eventually(t, healLimit, "who is logged in at n3 hears of the reset at n2", func() bool {
		probe := initiator.Task{LUN: b.LUN, CDB: initiator.TestUnitReady()}
		b.Session.Do(ctx, &probe)
		sense, ok := scsi.ParseSense(probe.Sense)
		return ok && sense.Key == scsi.KeyUnitAttention && sense.Code == scsi.CodeBusDeviceReset
	})
	reserveOverTwo(t, a, b)
	if _, err := a.Command(ctx, initiator.Reserve6(), nil, nil); err != nil {
		t.Fatal(err)
	}
	d.play("kill", 2)
	eventually(t, healLimit, "what a dead node's initiator has reserved is free again", func() bool {
		_, err := b.Command(ctx, initiator.Reserve6(), nil, nil)
		return err == nil
	})
}

// reserveOverTwo checks that RESERVE is in effect on all nodes once it returns, and that the nodes share one
// set of mode pages. a and b are the same disk through two nodes.
func reserveOverTwo(t *testing.T, a, b *initiator.Disk) {
	t.Helper()
	ctx, block := context.Background(), make([]byte, 4096)
	conflict := func(what string, err error) {
		t.Helper()
		if e := (*initiator.StatusError)(nil); !errors.As(err, &e) || e.Status != scsi.StatusReservationConflict {
			t.Errorf("%s while another host has reserved the disk: %v", what, err)
		}
	}
	good := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	for range 20 {
		for _, d := range []struct{ has, other *initiator.Disk }{{a, b}, {b, a}} {
			_, err := d.has.Command(ctx, initiator.Reserve6(), nil, nil)
			good("RESERVE after the other's RELEASE", err)
			conflict("WRITE", d.other.Write(ctx, 0, block))
			_, err = d.other.Command(ctx, initiator.Reserve6(), nil, nil)
			conflict("RESERVE", err)
			good("WRITE by the reservation holder", d.has.Write(ctx, 0, block))
			_, err = d.has.Command(ctx, initiator.Release6(), nil, nil)
			good("RELEASE", err)
			good("WRITE after the other's RELEASE", d.other.Write(ctx, 0, block))
		}
	}
	page, err := a.ModePage(ctx, scsi.ModeControl)
	if err != nil {
		t.Fatal("MODE SENSE: ", err)
	}
	page[4] |= 0x08 // SWP
	_, err = a.Command(ctx, initiator.ModeSelect6(uint8(4+len(page))), append(make([]byte, 4), page...), nil)
	good("MODE SELECT", err)
	if err := b.Write(ctx, 0, block); err == nil {
		t.Error("a disk is written through one node that is write-protected through another")
	}
	page[4] &^= 0x08
	_, err = b.Command(ctx, initiator.ModeSelect6(uint8(4+len(page))), append(make([]byte, 4), page...), nil)
	good("MODE SELECT", err)
}

// TestMembership checks wrong and used join tokens, the removal of a node, and the messages of a node that
// has lost contact with the others.
func TestMembership(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d := startCluster(t, t.TempDir(), "--size", "256MiB")
	ctx := context.Background()
	token, err := d.client().CreateToken(ctx, api.NewToken{})
	if err != nil {
		t.Fatal(err)
	}
	join := func(token string, node int) outcome {
		return run(t, runLimit, binary, "node", "join", "--dir", filepath.Join(t.TempDir(), "n"), "--name", fmt.Sprintf("n%d", node),
			"--listen", fmt.Sprintf("127.0.1.%d:%d", node, d.port), "--token", token)
	}
	if o := join("nonsense", 5); o.status == 0 || !strings.Contains(o.stderr, "hint: ") {
		t.Errorf("a token that is none: status %d\n%s", o.status, o.stderr)
	}
	if o := join(token.Token, 5); o.status != 0 {
		t.Fatalf("join: status %d\n%s", o.status, o.stderr)
	}
	if o := join(token.Token, 6); o.status == 0 || !strings.Contains(o.stderr, "used") {
		t.Errorf("a token for one, used twice: status %d\n%s", o.status, o.stderr)
	}
	if o := d.petal("node", "remove", "n9"); o.status != 5 {
		t.Errorf("removing what is not there: status %d\n%s", o.status, o.stderr)
	}
	// Without the other nodes, the missing quorum must be reported within 2 s, and nothing may change.
	d.play("kill", 2, 3, 4)
	eventually(t, healLimit, "the node misses the others", func() bool { return !d.status().Cluster.Quorum })
	began := time.Now()
	o := d.petal("disk", "create", "late", "--open", "--size", "1GiB")
	if took := time.Since(began); o.status != 7 || took > within(2*time.Second) || !strings.Contains(o.stderr, "no quorum") {
		t.Errorf("without quorum: status %d after %v\n%s", o.status, took, o.stderr)
	}
	d.play("start", 2, 3, 4)
	d.awaitHealthy()
	if o := d.petal("disk", "list"); strings.Contains(o.stdout, "late") {
		t.Errorf("the disk that was refused is there:\n%s", o.stdout)
	}
	if o := d.petal("events"); o.status != 0 || len(strings.Split(o.stdout, "\n")) < 8 {
		t.Errorf("events: status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
}
