package integration

import (
	"path/filepath"
	"regexp"
	"testing"

	"petal/tools/testenv"
)

// dataConnections returns the numbers of data connections with which a node has connected to others, by its log.
func (d *demo) dataConnections(node int) map[string]bool {
	seen := map[string]bool{}
	for _, m := range regexp.MustCompile(`bundle=data .*connections=(\d+)`).FindAllStringSubmatch(d.logOf(node), -1) {
		seen[m[1]] = true
	}
	return seen
}

// TestLargeMachines runs nodes that behave as on machines with 16 cores, under a verified load through all portals.
// The nodes start as petal 0.2, and are killed one by one and restarted with this version. Upgraded nodes must have nine
// data connections to each other, and three to the others. Finally one node is partitioned, and all are killed at once.
func TestLargeMachines(t *testing.T) {
	testenv.Long(t)
	t.Setenv("GOMAXPROCS", "16")
	d := startDemoOf(t, testenv.Need(t, testenv.Petal02), t.TempDir(), "--nodes", "4", "--size", "256MiB")
	state := filepath.Join(t.TempDir(), "state")
	l := startLoad(t, d.urlAt(1), "--portals", d.portal(2)+","+d.portal(3)+","+d.portal(4), "--sessions", "4", "--depth", "32", "--state", state)
	for _, node := range []int{2, 3, 1, 4} { // nodes of each version dial nodes of the other
		d.play("kill", node)
		d.play("start", node)
		d.awaitHealthyAt(node)
		l.flows()
	}
	for _, node := range []int{2, 3} {
		if seen := d.dataConnections(node); len(seen) != 2 || !seen["3"] || !seen["9"] {
			t.Errorf("n%d has connected with these numbers of data connections: %v", node, seen)
		}
	}
	d.play("cut", 2)
	eventually(t, healLimit, "n2 is missed", func() bool { return d.health(1).State == "degraded" })
	l.flows()
	d.play("heal", 2)
	d.awaitHealthy()
	l.flows()
	l.finish()
	d.play("kill", 1, 2, 3, 4)
	d.play("start", 1, 2, 3, 4)
	d.awaitHealthy()
	d.well("bench", d.urlAt(3), "--state", state, "--check", "--quiet")
}
