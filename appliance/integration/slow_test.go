package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator/load"
	"petal/tools/testenv"
)

// slowDown uses strace to block each submission of asynchronous I/O, like a failing drive whose queue is full. That
// delays the journal of the node's brick, but not that of its cluster state. The returned function removes the delay.
func (d *demo) slowDown(node int, by time.Duration) (well func()) {
	d.t.Helper()
	return inject(d.t, d.pidOf(node), "io_submit", fmt.Sprint("delay_exit=", by.Microseconds()))
}

// TestSlowDisk slows the drive of one of four nodes so that each mirrored write to it takes seconds. The brick must
// leave its links while the node keeps its lease and its hosts, and must not return before the drive has recovered. It
// must then copy what it missed, with no data lost.
func TestSlowDisk(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	const delay = 1300 * time.Millisecond // a write then waits for up to two of them, which is more than [time] complain
	slow := others(1, d.leader())[0]
	name, seen := fmt.Sprintf("n%d", slow), others(2, slow)
	l := d.loadOn(seen[0], seen[1])
	well := d.slowDown(slow, delay)
	began := time.Now()
	d.told(seen[0], name, "far slower than the others")
	t.Logf("the brick of %s is out of service %v after its drive became slow", name, time.Since(began))
	st, err := d.clientOf(slow).Status(context.Background())
	if err != nil || !st.Cluster.Lease || !slices.ContainsFunc(st.Conditions, func(c api.Condition) bool {
		return c.Code == "brick-failed" && strings.Contains(c.Message, st.Bricks[0].Path) &&
			slices.ContainsFunc(c.Fixes, func(f api.Fix) bool { return strings.HasPrefix(f.Command, "petal drive replace") })
	}) {
		t.Errorf("the node with the slow drive: %v, %+v", err, st)
	}
	if h := d.health(seen[0]); h.State != "degraded" || h.Served != 100 ||
		!slices.ContainsFunc(h.Why, func(why string) bool { return strings.Contains(why, name) }) {
		t.Errorf("without the slow drive: %+v", h)
	}
	if r := l.finish(); stall(r) > leaderStall {
		t.Errorf("longest stall %v, want %v at most", stall(r), leaderStall)
	}
	d.fastWithout(slow, delay, "15s")
	well()
	d.told(seen[0], name, "back in service")
	d.awaitHealthyAt(seen[0])
	d.wantWhole(slow)
}

// fastWithout writes for a while, and checks that no write is as slow as with the slow drive.
func (d *demo) fastWithout(node int, delay time.Duration, length string) {
	d.t.Helper()
	o := d.petal("bench", d.urlAt(node), "--verify", "--time", length, "--read", "0", "--size", "4MiB", "--quiet", "--json")
	var r load.Result
	if err := json.Unmarshal([]byte(o.stdout), &r); o.status != 0 || err != nil {
		d.t.Fatalf("without the slow disk: status %d, %v\n%s%s", o.status, err, o.stdout, o.stderr)
	}
	d.t.Logf("without the slow disk, for %s: longest stall %v", length, stall(r))
	if stall(r) >= delay {
		d.t.Errorf("without the slow disk a write took %v: as long as with it", stall(r))
	}
}
