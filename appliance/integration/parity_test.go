package integration

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestParity seals a full 4+2 disk on six nodes twice, under verified load. Two nodes are killed and replaced
// by new ones, and then two more are killed, so that most stripes can be read only from rebuilt shards. In
// full, the first two are not declared lost by a command.
func TestParity(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "6", "--size", "128MiB", "--scheme", "parity:4+2", "--unsupervised", "--set", `cache.size="64MiB"`,
		"--scale", testenv.Scale("3", "1")) // the full form waits for a timeout that grows with the scale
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
	l := d.loadOn(1, 2, "--size", "32MiB", "--fill", "--read", "95", "--depth", "1", lightLoad)
	run("disk", "seal", "demo")
	l.flows()
	run("disk", "seal", "demo")
	d.wantMetrics(`petal_disk_parity_bytes{disk="demo",kind="sealed"} [1-9]`, `petal_upkeep_bytes_total{what="sealed"} [1-9]`)
	d.awaitVoters(5)

	d.killTwo(5, 6)
	run(append(cold, "--check")...)
	d.join(7)
	d.join(8)
	if !testenv.Full() {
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

	d.killTwo(3, 4)
	run(append(cold, "--check")...)
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d sectors judged", stall(r), r.Verified.SectorsJudged)
}

// killTwo kills two nodes as soon as the disk is healthy. On an overloaded machine any node can miss its lease for a moment. While
// it is catching up, the two may have the only current copies of a link, and the disk would then wait for them for ever.
func (d *demo) killTwo(a, b int) {
	d.t.Helper()
	d.awaitHealthy()
	d.play("kill", a, b)
}

// awaitVoters waits until the given number of voters are up, and the first three nodes know that the change of voters is
// complete. Before that, the loss of the first node stops the cluster.
func (d *demo) awaitVoters(want int) {
	d.t.Helper()
	for node := 1; node <= 3; node++ {
		eventually(d.t, healLimit, fmt.Sprintf("n%d knows %d voters", node, want), func() bool {
			return len(slices.DeleteFunc(d.nodes(node), func(n api.Node) bool { return n.Vote != "voter" || n.State != "up" || n.Needed })) == want
		})
	}
}
