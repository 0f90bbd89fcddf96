package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"petal/appliance/api"
)

// TestParity: six nodes seal a filled disk of 4+2 and seal it again, under a verified load. Two are killed,
// two new ones get what they had, and then two more are killed: from there on most stripes can be read only
// by shards that were rebuilt. With PETAL_SOAK nobody says that the first two are gone for good.
func TestParity(t *testing.T) {
	d := startDemo(t, t.TempDir(), "--nodes", "6", "--size", "128MiB", "--scheme", "parity:4+2", "--unsupervised", "--set", `cache.size="64MiB"`)
	run := func(args ...string) string {
		t.Helper()
		o := d.petal(args...)
		if o.status != 0 {
			t.Fatalf("%v: status %d\n%s%s", args, o.status, o.stdout, o.stderr)
		}
		return o.stdout
	}
	cold := []string{"bench", d.urlAt(1), "--quiet", "--offset", "32MiB", "--state", filepath.Join(t.TempDir(), "state")}
	run(append(cold, "--fill", "--read", "100", "--time", "100ms")...)
	l := d.loadOn(1, 2, "--size", "32MiB", "--fill", "--read", "95", "--depth", "1")
	run("disk", "seal", "demo")
	l.flows()
	run("disk", "seal", "demo")
	d.wantMetrics(`petal_disk_parity_bytes{disk="demo",kind="sealed"} [1-9]`, `petal_upkeep_bytes_total{what="sealed"} [1-9]`)
	d.awaitVoters(5)

	d.play("kill", 5, 6)
	run(append(cold, "--check")...)
	d.join(7)
	d.join(8)
	if os.Getenv("PETAL_SOAK") == "" {
		run("node", "drain", "5")
		run("node", "drain", "6")
	}
	eventually(t, goneLimit, "the disk has all its copies and shards again", func() bool {
		return d.node(5).Links+d.node(6).Links == 0
	})
	run("node", "remove", "5")
	run("node", "remove", "6")
	d.awaitVoters(5)
	d.awaitHealthy()
	d.wantMetrics(`petal_degraded_reads_total [1-9]`, `petal_upkeep_bytes_total{what="rebuilt"} [1-9]`)
	run("scrub", "now", "--wait")
	if s, err := d.client().Scrub(t.Context()); err != nil || s.Read < 96<<20*3/2 || s.Mended > 0 || len(s.Findings) > 0 {
		t.Errorf("the scrub: %+v, %v", s, err)
	}

	d.play("kill", 3, 4)
	run(append(cold, "--check")...)
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d sectors judged", stall(r), r.Verified.SectorsJudged)
}

// awaitVoters waits until so many nodes that are up vote.
func (d *demo) awaitVoters(want int) {
	d.t.Helper()
	eventually(d.t, healLimit, fmt.Sprintf("%d nodes vote", want), func() bool {
		return len(slices.DeleteFunc(d.nodes(1), func(n api.Node) bool { return n.Vote != "voter" || n.State != "up" })) == want
	})
}
