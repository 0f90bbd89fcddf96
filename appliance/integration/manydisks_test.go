package integration

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// inParallel calls f for 0 to n-1, eight at a time, and returns the nodes' CPU time per call. Unlike elapsed
// time, CPU time depends little on other load.
func (d *demo) inParallel(n int, f func(i int) error) time.Duration {
	d.t.Helper()
	var next atomic.Int64
	var wg sync.WaitGroup
	before := d.processorTime()
	for range 8 {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && !d.t.Failed(); i = int(next.Add(1)) - 1 {
				if err := f(i); err != nil {
					d.t.Errorf("number %d: %v", i, err)
				}
			}
		})
	}
	if wg.Wait(); d.t.Failed() {
		d.t.FailNow()
	}
	return (d.processorTime() - before) / time.Duration(n)
}

// processorTime returns the CPU time that the running nodes have used so far.
func (d *demo) processorTime() (sum time.Duration) {
	for node := 1; d.logOf(node) != ""; node++ {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", d.pidOf(node)))
		if os.IsNotExist(err) {
			continue
		} else if err != nil {
			d.t.Fatal(err)
		}
		for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[11:13] { // utime, stime
			ticks, _ := strconv.Atoi(string(field))
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}

// snapshotPatiently repeats a request for snapshots for as long as the nodes are too slow for it. It may run on any goroutine.
func snapshotPatiently(ctx context.Context, c *api.Client, s api.NewSnapshots) error {
	_, err := c.CreateSnapshots(ctx, s)
	for began := time.Now(); api.IsKind(err, api.Unavailable) && time.Since(began) < runLimit; backOff(began) {
		if _, err = c.CreateSnapshots(ctx, s); api.IsKind(err, api.Exists) {
			return nil // an earlier attempt has taken effect
		}
	}
	return err
}

func manyName(i int) string { return fmt.Sprintf("vm-%04d", i) }

// fillCluster creates disks, each with a target and the given number of snapshots (at least two). disks must
// be a multiple of 50. The test fails if the last disks cost twice as much as the first.
func (d *demo) fillCluster(disks, snapshots int) {
	d.t.Helper()
	const group = 50
	ctx, c := d.t.Context(), d.client()
	compare := func(what string, first, last time.Duration) {
		d.t.Logf("processor time of all nodes for one of the first %s %v, for one of the last %v", what, first, last)
		if last > 2*first {
			d.t.Errorf("%s cost more the more there are", what)
		}
	}
	var costs []time.Duration
	for fifth := range 5 {
		costs = append(costs, d.inParallel(disks/5, func(i int) error {
			_, err := c.CreateDisk(ctx, api.NewDisk{Name: manyName(fifth*disks/5 + i), Size: 1 << 30, Open: true})
			return err
		}))
	}
	round := func(number, together int) time.Duration {
		return d.inParallel(disks/together, func(i int) error {
			s := api.NewSnapshots{Name: fmt.Sprint("daily-", number)}
			for k := range together {
				s.Disks = append(s.Disks, manyName(i*together+k))
			}
			return snapshotPatiently(ctx, c, s)
		})
	}
	first := round(1, 1)
	for number := 2; number < snapshots; number++ {
		round(number, group)
	}
	last := round(snapshots, 1)
	compare("disks", costs[0], costs[4])
	compare("snapshots", first, last)
}

// useDisks logs in to each disk of fillCluster, on the three nodes in turn, and reads from it. The sessions
// last until the test ends or their node stops.
func (d *demo) useDisks(disks int) {
	d.t.Helper()
	ctx := d.t.Context()
	d.inParallel(disks, func(i int) error {
		at, err := initiator.ParseURL(fmt.Sprintf("iscsi://%s/iqn.2026-11.petal:%s/0", d.portal(1+i%3), manyName(i)))
		if err != nil {
			return err
		}
		s, err := initiator.Dial(ctx, at, initiator.Options{})
		if err != nil {
			return err
		}
		d.t.Cleanup(func() { s.Close() })
		disk, err := initiator.OpenDisk(ctx, s)
		if err != nil {
			return err
		}
		return disk.Read(ctx, 0, make([]byte, 4096))
	})
}

// TestManyDisks runs three nodes with 1,000 disks in use and 10,000 snapshots. Every list must stay within
// listLimit, idle nodes must use little CPU, and a node must restart quickly. With PETAL_MANY=DIR the cluster is
// kept in DIR, for the next run and for `petal demo --dir DIR`.
func TestManyDisks(t *testing.T) {
	testenv.Timed(t)
	testenv.Soak(t)
	useShippedCollector(t)
	const disks, snapshots = 1000, 10
	d := startDemo(t, cmp.Or(os.Getenv("PETAL_MANY"), t.TempDir()), "--nodes", "3", "--size", "256MiB", "--scale", "3")
	if d.status().Disks == 1 {
		began := time.Now()
		d.fillCluster(disks, snapshots)
		t.Logf("filled in %v", time.Since(began).Round(time.Second))
	}
	if st := d.status(); st.Disks <= disks || st.Targets <= disks || st.Snapshots < disks*snapshots {
		t.Fatalf("%d disks, %d targets, %d snapshots", st.Disks, st.Targets, st.Snapshots)
	}
	d.awaitHealthy()
	d.useDisks(disks)
	limit := d.listLimit(200 * time.Millisecond)
	for _, path := range []string{"/v1/status", "/v1/disks", "/v1/disks/vm-0500", "/v1/snapshots", "/v1/targets", "/v1/nodes", "/v1/links", "/v1/events",
		"/v1/sessions", "/v1/cluster/sessions", "/v1/space", "/v1/moves", "/v1/activity", "/metrics"} {
		d.wantQuick(limit, "GET "+path, func() int { return d.fetch(path) })
	}
	for _, args := range [][]string{{"status"}, {"cluster", "status"}, {"disk", "list"},
		{"snapshot", "list"}, {"target", "list"},
		{"node", "list"}, {"link", "list"}, {"events"}, {"session", "list", "--all"}, {"top"}} {
		d.wantQuick(limit, "petal "+strings.Join(args, " "), func() int { return len(d.well(args...)) })
	}
	// This command encodes the list a second time.
	d.wantQuick(limit*3/2, "petal snapshot list --json", func() int { return len(d.well("snapshot", "list", "--json")) })
	t.Run("dashboard", d.wantQuickPages)

	const idle = 10 * time.Second // the measurement period
	before := d.processorTime()
	time.Sleep(idle)
	share := float64(d.processorTime()-before) / float64(idle) / 3
	if t.Logf("an idle node takes %.1f %% of a processor", 100*share); share > 0.1 || share > 0.05 && testenv.Soaking() {
		t.Error("that is not idle")
	}

	d.play("kill", 3)
	began := time.Now()
	d.play("start", 3)
	awaitLogin(t, d.urlAt(3))
	took := time.Since(began) // mostly processor time, so no slack is enough beside other tests
	if t.Logf("a node takes logins %v after its start", took.Round(time.Millisecond)); testenv.Soaking() && took > 10*time.Second {
		t.Error("that is not soon")
	}
}

// listLimit returns the time limit for the lists of a large cluster. These times are mostly processor time, so on a slow processor the
// limit grows from "least" to four times what it takes to encode and decode the list of all snapshots. Only make soak measures that.
func (d *demo) listLimit(least time.Duration) time.Duration {
	if !testenv.Soaking() {
		return least
	}
	list, err := d.client().Snapshots(d.t.Context(), "")
	if err != nil {
		d.t.Fatal(err)
	}
	var times []time.Duration
	for range 5 {
		began := time.Now()
		text, err := json.Marshal(list)
		if err := cmp.Or(err, json.Unmarshal(text, new([]api.Snapshot))); err != nil {
			d.t.Fatal(err)
		}
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	d.t.Logf("encoding and decoding the list of all snapshots takes %v", times[2])
	return max(least, 4*times[2])
}

// wantQuick checks the median time of f, which returns the number of bytes that it received.
func (d *demo) wantQuick(limit time.Duration, what string, f func() int) {
	d.t.Helper()
	var times []time.Duration
	length := 0
	for range 9 {
		began := time.Now()
		length = f()
		times = append(times, time.Since(began).Round(100*time.Microsecond))
	}
	slices.Sort(times)
	d.t.Logf("%-32s median %8v, best %8v, %7d bytes", what, times[4], times[0], length)
	if times[4] > within(limit) {
		d.t.Errorf("%s takes more than %v", what, limit)
	}
}

// fetch reads an answer of the first node, and returns its length.
func (d *demo) fetch(path string) int {
	d.t.Helper()
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(d.dir, "n1", "admin.sock"))
	}}}
	answer, err := c.Get("http://petal" + path)
	if err != nil {
		d.t.Fatal(err)
	}
	defer answer.Body.Close()
	n, err := io.Copy(io.Discard, answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		d.t.Fatalf("GET %s: %s, %v", path, answer.Status, err)
	}
	return int(n)
}
