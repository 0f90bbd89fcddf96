package integration

import (
	"os"
	"strings"
	"testing"

	"petal/target/initiator"
)

// TestHome converts a disk to a home under a verified load, kills the home and starts it again. At each step it
// checks the access states and the paths of a multipath host, and the node that serves a host with one path.
//
// It takes half a minute and runs only in make soak.
func TestHome(t *testing.T) {
	if os.Getenv("PETAL_SOAK") == "" {
		t.Skip("takes half a minute: make soak")
	}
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

// TestHomeUsage checks that a node which holds no part of a disk with a home reports the space of the disk and its snapshot.
func TestHomeUsage(t *testing.T) {
	if os.Getenv("PETAL_SOAK") == "" {
		t.Skip("waits for the journal to be destaged: make soak")
	}
	d := startCluster(t, t.TempDir(), "--size", "16MiB")
	d.awaitHealthy()
	d.well("disk", "create", "data", "--size", "16MiB", "--home", "n2")
	d.well("bench", strings.Replace(d.urlAt(1), ":demo/", ":data/", 1), "--fill", "--read", "100", "--time", "10ms")
	d.well("snapshot", "create", "data")
	eventually(t, healLimit, "n1 reports the space of the disk and the snapshot", func() bool {
		return strings.Contains(d.well("disk", "show", "data", "--json"), `"used": 16777216`) &&
			strings.Contains(d.well("snapshot", "list", "data", "--json"), `"own": 16777216`)
	})
}
