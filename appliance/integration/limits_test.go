package integration

import (
	"encoding/json"
	"sync"
	"testing"

	"petal/target/initiator/load"
	"petal/tools/testenv"
)

// iops returns what petal debug bench measures with one job.
func (d *demo) iops(url string, args ...string) float64 {
	var r load.Result
	o := d.petal(append([]string{"bench", url, "--json", "--quiet"}, args...)...)
	if err := json.Unmarshal([]byte(o.stdout), &r); err != nil || o.status != 0 {
		d.t.Errorf("bench: status %d, %v\n%s", o.status, err, o.stderr)
		return 0
	}
	return r.Jobs[0].Disks[0].IOPS
}

// TestLimits checks that one limit covers a host's paths to three nodes. That the host reaches the limit can
// be checked only on an idle machine.
func TestLimits(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d := startCluster(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "3")
	for _, c := range []struct {
		limits []string
		block  string
	}{{[]string{"--iops", "200"}, "4KiB"}, {[]string{"--iops", "1000", "--bandwidth", "12800KiB"}, "64KiB"}} {
		d.well(append([]string{"disk", "set", "demo"}, c.limits...)...)
		got := d.iops(d.urlAt(1), "--portals", d.portal(2)+","+d.portal(3), "--sessions", "3", "--depth", "4", "--block", c.block, "--time", "3s")
		t.Logf("%v: %.0f commands a second", c.limits, got)
		if got > 250 || got == 0 || got < 190 && testenv.Soaking() {
			t.Errorf("%v allow 200 commands of %s a second, and %.0f have ended", c.limits, c.block, got)
		}
	}
	d.wantMetrics(`petal_disk_limit{disk="demo",kind="iops"} 1000`, `petal_disk_held_seconds_total{disk="demo"} `)
}

// BenchmarkShare logs the performance of a disk next to a disk under maximum load.
func BenchmarkShare(b *testing.B) {
	useShippedCollector(b)
	g := startGauged(b)
	g.full("loud", 256<<20)
	g.full("other", 256<<20)
	for _, depth := range []string{"1", "32"} {
		var loud float64
		var all sync.WaitGroup
		all.Go(func() {
			loud = g.iops(g.urlOf("loud"), "--read", "0", "--sessions", "4", "--depth", "128", "--time", "5s")
		})
		other := g.iops(g.urlOf("other"), "--read", "0", "--depth", depth, "--time", "5s")
		all.Wait()
		b.Logf("4k writes a second: %.0f at depth %s beside %.0f at depth 512", other, depth, loud)
	}
}
