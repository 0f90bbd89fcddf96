package integration

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
)

// BenchmarkSnapshot logs the snapshot figures for docs/performance.md, without checking them. Its sleeps
// are measurement periods.
func BenchmarkSnapshot(b *testing.B) {
	useShippedCollector(b)
	b.Run("pause-1", func(b *testing.B) { measurePause(startGauged(b), 1) })
	b.Run("pause-32", func(b *testing.B) { measurePause(startGauged(b), 32) })
	b.Run("full-256MiB", func(b *testing.B) { measureFull(startGauged(b), 256<<20) })
	b.Run("full-4GiB", func(b *testing.B) { measureFull(startGauged(b), 4<<30) })
	for _, nodes := range []int{1, 4} {
		b.Run(fmt.Sprint("merge-", nodes), func(b *testing.B) {
			measureMerge(gauged{startDemo(b, b.TempDir(), "--nodes", fmt.Sprint(nodes), "--set", `cache.size="64MiB"`), nodes})
		})
	}
	b.Run("reads", func(b *testing.B) { measureReads(startGauged(b, "--set", `cache.size="64MiB"`)) })
}

// gauged is a cluster that is measured.
type gauged struct {
	*demo
	nodes int
}

func startGauged(t testing.TB, args ...string) gauged {
	return gauged{startCluster(t, t.TempDir(), args...), 4}
}

// timed returns the duration of an operation that must succeed.
func (g gauged) timed(do func() (any, error)) time.Duration {
	g.t.Helper()
	start := time.Now()
	if _, err := do(); err != nil {
		g.t.Fatal(err)
	}
	return time.Since(start)
}

func (g gauged) snapshot(name string, disks ...string) time.Duration {
	return g.timed(func() (any, error) {
		return g.client().CreateSnapshots(g.t.Context(), api.NewSnapshots{Disks: disks, Name: name})
	})
}

func (g gauged) urlOf(disk string) string {
	return "iscsi://" + g.portal(1) + "/iqn.2026-11.petal:" + disk + "/0"
}

// full makes a disk, and writes all of it.
func (g gauged) full(name string, size int) *initiator.Disk {
	g.well("disk", "create", name, "--open", "--size", fmt.Sprint(size, "B"))
	g.well("bench", g.urlOf(name), "--fill", "--read", "100", "--time", "10ms")
	return g.diskNamed(1, name)
}

// scatter writes one of the 16 blocks in each of some chunks.
func (g gauged) scatter(disk *initiator.Disk, chunks []int, block, depth int) {
	var all sync.WaitGroup
	for part := range slices.Chunk(chunks, len(chunks)/depth) {
		all.Go(func() {
			for _, chunk := range part {
				retryTimeouts(g.t, func() error { return disk.Write(g.t.Context(), uint64(chunk*16+block)*8, blockOf("new")) })
			}
		})
	}
	all.Wait()
}

// deviceBytes returns the bytes that all nodes have read from and written to the device, once the counts have
// settled.
func (g gauged) deviceBytes() (sum int) {
	for last := -1 << 20; sum-last > 64<<10; {
		time.Sleep(8 * time.Second)
		last, sum = sum, 0
		for node := 1; node <= g.nodes; node++ {
			text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", g.pidOf(node)))
			_, rest, _ := strings.Cut(string(text), "read_bytes:")
			var read, written int
			if _, err := fmt.Sscanf(rest, "%d\nwrite_bytes: %d", &read, &written); err != nil {
				g.t.Fatal(err)
			}
			sum += read + written
		}
	}
	return sum
}

func spread(times []time.Duration) string {
	slices.Sort(times)
	at := func(percent int) time.Duration {
		return times[(len(times)-1)*percent/100].Round(100 * time.Microsecond)
	}
	return fmt.Sprintf("median %v, nine of ten %v, most %v", at(50), at(90), at(100))
}

// measurePause runs 32 writers on four nodes, and compares the slowest write during each snapshot with the
// slowest in an equal period without one.
func measurePause(g gauged, disks int) {
	type span struct{ from, to time.Time }
	size, names := 256<<20/disks, []string{}
	for i := range disks {
		names = append(names, fmt.Sprint("d", i))
		g.full(names[i], size)
	}
	var sessions []*initiator.Disk
	for i := range max(disks, 4) {
		sessions = append(sessions, g.diskNamed(1+i%4, names[i%disks]))
	}
	var writes [32][]span
	var stop atomic.Bool
	var all sync.WaitGroup
	for i := range writes {
		all.Go(func() {
			for disk, block := sessions[i%len(sessions)], blockOf("new"); !stop.Load(); {
				start := time.Now()
				retryTimeouts(g.t, func() error { return disk.Write(g.t.Context(), uint64(rand.IntN(size/4096))*8, block) })
				writes[i] = append(writes[i], span{start, time.Now()})
			}
		})
	}
	const apart = 400 * time.Millisecond
	var made []time.Time
	var took []time.Duration
	time.Sleep(10 * apart)
	for i := range 50 {
		time.Sleep(apart)
		made = append(made, time.Now())
		took = append(took, g.snapshot(fmt.Sprint("s", i), names...))
	}
	stop.Store(true)
	all.Wait()
	every := slices.Concat(writes[:]...)
	longest := func(shift time.Duration) string {
		most := make([]time.Duration, len(made))
		for i, at := range made {
			for _, w := range every {
				if w.to.After(at.Add(shift)) && w.from.Before(at.Add(shift+took[i])) {
					most[i] = max(most[i], w.to.Sub(w.from))
				}
			}
		}
		return spread(most)
	}
	g.t.Logf("%d writes; the longest with a snapshot: %s; without: %s", len(every), longest(0), longest(-apart/2))
	g.t.Log("create:", spread(took))
}

// measureFull finds what writes, diff, delete, create and clone cost on a full disk.
func measureFull(g gauged, size int) {
	ctx, disk, chunks := g.t.Context(), g.full("full", size), rand.Perm(size>>16)
	last := g.deviceBytes()
	bytesSince := func() int {
		before := last
		last = g.deviceBytes()
		return last - before
	}
	g.scatter(disk, chunks[:4096], 0, 1)
	g.t.Logf("a write without a snapshot: %d bytes", bytesSince()/4096)
	g.snapshot("s0", "full")
	for i, changed := range []int{4096, 256} {
		before, after := fmt.Sprint("s", i), fmt.Sprint("s", i+1)
		g.scatter(disk, chunks[:changed], 1, 1)
		g.snapshot(after, "full")
		g.t.Logf("%d first writes after a snapshot: %d bytes each", changed, bytesSince()/changed)
		var diff []time.Duration
		for range 5 {
			diff = append(diff, g.timed(func() (any, error) {
				return nil, g.client().Changes(ctx, "full", api.Contents{Snapshot: after, Since: before}, func(api.Range) error { return nil })
			}))
		}
		took := g.timed(func() (any, error) { return nil, g.client().DeleteSnapshot(ctx, "full", before) })
		g.t.Logf("diff: %s; delete: %v, and %d bytes in the background", spread(diff), took, bytesSince())
	}
	var create, clone []time.Duration
	for i := range 20 {
		name := fmt.Sprint("c", i)
		create = append(create, g.snapshot(name, "full"))
		clone = append(clone, g.timed(func() (any, error) { return g.client().CreateDisk(ctx, api.NewDisk{Name: name, From: "full@" + name}) }))
	}
	g.t.Logf("create: %s; clone: %s", spread(create), spread(clone))
}

// measureMerge finds the I/O that follows the deletion of a snapshot, after scattered writes and after whole chunks.
func measureMerge(g gauged) {
	const size = 1 << 30
	disk, chunks := g.full("full", size), rand.Perm(size>>16)
	merge := func(what, before, after string) {
		g.snapshot(after, "full")
		last := g.deviceBytes()
		g.timed(func() (any, error) { return nil, g.client().DeleteSnapshot(g.t.Context(), "full", before) })
		g.t.Logf("%s: %d bytes in the background", what, g.deviceBytes()-last)
	}
	g.snapshot("s0", "full")
	g.scatter(disk, chunks[:4096], 1, 32)
	merge("4,096 scattered blocks", "s0", "s1")
	for _, chunk := range chunks[:1024] {
		retryTimeouts(g.t, func() error { return disk.Write(g.t.Context(), uint64(chunk)*128, bytes.Repeat(blockOf("new"), 16)) })
	}
	merge("1,024 whole chunks", "s1", "s2")
}

// measureReads compares a disk without snapshots with two that have 8. After each snapshot one block
// was written in every 16th chunk of "some", and in every chunk of "all".
func measureReads(g gauged) {
	const size, chunks = 1 << 30, 1 << 14
	g.full("plain", size)
	some, all := g.full("some", size), g.full("all", size)
	for i := range 8 {
		g.snapshot(fmt.Sprint("s", i), "some", "all")
		g.scatter(some, rand.Perm(chunks)[:chunks/16], 2*i, 32)
		g.scatter(all, rand.Perm(chunks), 2*i, 32)
	}
	g.deviceBytes()
	for _, job := range []string{"--block 4KiB --depth 1,32", "--block 64KiB --depth 8", "--block 1MiB --depth 4 --sequential"} {
		args := []string{"bench", g.urlOf("plain"), g.urlOf("some"), g.urlOf("all"), "--read", "100", "--time", "1s", "--rounds", "7"}
		g.t.Log(g.well(append(args, strings.Fields(job)...)...))
	}
}
