package integration

import (
	"bytes"
	"cmp"
	endian "encoding/binary"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

const (
	manyClones    = 2000
	snapshotsEach = 24
	templateSize  = 1 << 30
)

// TestManyClones runs three nodes with 2,000 clones of a full template, each with 24 snapshots, and logs the
// figures for docs/performance.md. Its limits hold only on an idle machine. With PETAL_MANY=DIR the cluster is
// kept in DIR, for the next run and for `petal demo --dir DIR`.
func TestManyClones(t *testing.T) {
	testenv.Timed(t)
	testenv.Long(t)
	useShippedCollector(t)
	dir := cmp.Or(os.Getenv("PETAL_MANY"), t.TempDir())
	g := gauged{nodes: 3, demo: startDemo(t, dir, "--nodes", "3", "--size", "64MiB", "--scale", "3", "--set", `cache.size="64MiB"`)}
	if g.status().Disks == 1 {
		g.populate()
	}
	g.awaitHealthy()
	g.wantQuickCommands()
	limit := g.listLimit(time.Second)
	for _, args := range []string{"status", "cluster status", "disk list", "disk show vm-1000", "target list", "link list",
		"snapshot list vm-1000", "snapshot show vm-1000@s12", "snapshot show template@gold"} {
		g.wantWithin(limit, "petal "+args, 3, func(int) { g.well(strings.Fields(args)...) })
	}
	if testenv.Soaking() { // on a busy machine this list can take longer than the client waits, which no slack can make up for
		g.wantWithin(limit, "petal snapshot list", 3, func(int) { g.well("snapshot", "list") })
	}
	g.wantWithin(limit, "GET /metrics", 3, func(int) { g.fetch("/metrics") })
	g.wantFastReads()

	const idle = 6 * time.Second // the measurement period
	before := g.processorTime()
	time.Sleep(idle)
	t.Logf("an idle node takes %.1f %% of a processor", 100*float64(g.processorTime()-before)/float64(idle)/3)
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", g.pidOf(2)))
	t.Logf("memory of a node with a cache of 64 MiB: %s", regexp.MustCompile(`VmRSS:.*`).Find(status))

	g.play("kill", 3)
	began := time.Now()
	g.play("start", 3)
	awaitLogin(t, g.urlAt(3))
	t.Logf("a node takes logins %v after its start", time.Since(began).Round(time.Millisecond))
	t.Logf("the cluster state with %d snapshots takes %.1f MiB", g.status().Snapshots, float64(g.stateSize(3))/(1<<20))
	g.awaitHealthy()
	for i := 0; i < manyClones; i += 111 {
		got := make([]byte, 4096)
		disk := g.diskNamed(3, manyName(i))
		if retryTimeouts(t, func() error { return disk.Read(t.Context(), 0, got) }); !bytes.Equal(got, blockOf(manyName(i))) {
			t.Errorf("%s begins with %q", manyName(i), got[:16])
		}
	}
}

// populate creates the disk plain, the template, its clones and their snapshots. Every clone writes its first
// block, as a booting system would. The clone vm-1000 also writes 256 scattered blocks before each snapshot.
func (g gauged) populate() {
	ctx, c, began := g.t.Context(), g.client(), time.Now()
	g.full("plain", templateSize)
	g.full("template", templateSize)
	g.snapshot("gold", "template")
	g.t.Logf("two disks filled after %v", time.Since(began).Round(time.Second))
	cost := g.inParallel(manyClones, func(i int) error {
		_, err := c.CreateDisk(ctx, api.NewDisk{Name: manyName(i), From: "template@gold", Open: true})
		return cmp.Or(err, g.writeName(i))
	})
	g.t.Logf("cloned after %v; all nodes use %v of processor time to create a clone and write to it", time.Since(began).Round(time.Second), cost)
	const together = 250
	active := g.diskNamed(1, manyName(1000))
	for round := range snapshotsEach {
		g.scatter(active, rand.Perm(templateSize >> 16)[:256], 1+round%15, 16)
		cost = g.inParallel(manyClones/together, func(part int) error {
			s := api.NewSnapshots{Name: fmt.Sprint("s", round+1)}
			for i := range together {
				s.Disks = append(s.Disks, manyName(part*together+i))
			}
			return snapshotPatiently(ctx, c, s)
		})
	}
	g.t.Logf("snapshots taken after %v; all nodes use %v of processor time for one of %d disks", time.Since(began).Round(time.Second), cost, together)
}

// writeName writes the name of a clone to its first block. The clones use the three nodes in turn.
func (g gauged) writeName(i int) error {
	ctx := g.t.Context()
	at, err := initiator.ParseURL(strings.Replace(g.urlOf(manyName(i)), g.portal(1), g.portal(1+i%3), 1))
	if err != nil {
		return err
	}
	s, err := initiator.Dial(ctx, at, initiator.Options{})
	if err != nil {
		return err
	}
	defer s.Close()
	disk, err := initiator.OpenDisk(ctx, s)
	if err != nil {
		return err
	}
	return disk.Write(ctx, 0, blockOf(manyName(i)))
}

// wantWithin calls f n times, and checks the median duration.
func (g gauged) wantWithin(limit time.Duration, what string, n int, f func(i int)) {
	g.t.Helper()
	times, before := make([]time.Duration, n), g.processorTime()
	for i := range times {
		times[i] = g.timed(func() (any, error) { f(i); return nil, nil })
	}
	g.t.Logf("%-34s %s; processor time of all nodes %v", what, spread(times), (g.processorTime()-before)/time.Duration(n))
	if times[n/2] > within(limit) { // spread has sorted them
		g.t.Errorf("%s takes more than %v", what, limit)
	}
}

// wantQuickCommands creates and deletes clones and snapshots, while a host verifies another clone.
func (g gauged) wantQuickCommands() {
	const n, limit = 21, 100 * time.Millisecond
	ctx, c := g.t.Context(), g.client()
	must := func(_ any, err error) {
		if err != nil {
			g.t.Fatal(err)
		}
	}
	g.wantWithin(limit, "clone", n, func(i int) {
		must(c.CreateDisk(ctx, api.NewDisk{Name: fmt.Sprint("extra", i), From: "template@gold", Open: true}))
	})
	g.wantWithin(limit, "snapshot", n, func(i int) { g.snapshot("extra", manyName(i)) })
	g.wantWithin(limit, "delete a snapshot", n, func(i int) { must(nil, c.DeleteSnapshot(ctx, manyName(i), "extra")) })
	g.wantWithin(limit, "delete a clone", n-1, func(i int) { must(nil, c.DeleteDisk(ctx, fmt.Sprint("extra", i+1), api.DeleteDisk{Permanently: true})) })

	// In a cluster that is kept between runs, the new disk does not get the LUN of its deleted namesake.
	extra, err := c.Disk(ctx, "extra0")
	must(nil, err)
	load := startLoad(g.t, extra.URLs[0], "--size", "32MiB")
	for i := range 6 {
		g.snapshot(fmt.Sprint("s", i), "extra0")
		if load.flows(); i%2 == 1 {
			must(nil, c.DeleteSnapshot(ctx, "extra0", fmt.Sprint("s", i-1)))
		}
	}
	g.t.Logf("the longest command of a verified load during snapshots and merges took %v", stall(load.finish()))
	g.well("disk", "delete", "extra0", "--snapshots", "--force", "--permanently")
}

// wantFastReads compares the plain disk with a clone, in alternating rounds.
func (g gauged) wantFastReads() {
	const rounds = 21 // single rounds differ by a factor of two on a shared drive
	for _, job := range []string{"--block 4KiB --depth 1", "--block 4KiB --depth 32", "--block 1MiB --depth 4 --sequential"} {
		args := strings.Fields(job + " --read 100 --time 400ms --warmup 100ms")
		var ratios []float64
		var plain, clone float64
		for range rounds {
			plain, clone = g.iops(g.urlOf("plain"), args...), g.iops(g.urlOf(manyName(1000)), args...)
			ratios = append(ratios, plain/clone)
		}
		slices.Sort(ratios)
		g.t.Logf("reads with %s: a clone takes %.2f times as long as a plain disk (%.2f to %.2f; last round %.0f and %.0f IOPS)",
			job, ratios[rounds/2], ratios[0], ratios[rounds-1], clone, plain)
		if ratios[rounds/2] > 1.2 && testenv.Soaking() {
			g.t.Errorf("reads with %s are too slow", job)
		}
	}
}

// stateSize returns the bytes of the cluster state that a node has written to its brick at its start.
func (g gauged) stateSize(node int) (size uint64) {
	filepath.WalkDir(filepath.Join(g.dir, fmt.Sprint("n", node)), func(path string, e fs.DirEntry, err error) error {
		if err == nil && (e.Name() == "state.0" || e.Name() == "state.1") {
			if file, _ := os.ReadFile(path); len(file) >= 40 {
				size = max(size, endian.LittleEndian.Uint64(file[32:])) // see docs/internals/storage.md
			}
		}
		return err
	})
	if size == 0 {
		g.t.Error("the brick has no copy of the cluster state")
	}
	return size
}
