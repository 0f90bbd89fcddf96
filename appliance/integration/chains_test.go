package integration

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// A chain writes 1, 2, 3 and so on, each number after the previous one is acknowledged. It cycles through
// chainPlaces chunks, alternating between disks and links.
const (
	chains      = 8
	chainPlaces = 16
)

// chainPlace returns the disk (of two) and the sector at which a chain writes a number.
func chainPlace(chain int, n uint64) (disk int, lba uint64) {
	return int(n % 2), n%chainPlaces*3/2*stride + uint64(chain)*128
}

// TestChains takes snapshots and kills nodes, the leader first, while chains are written through all four
// nodes. Each snapshot must hold a gapless prefix of each chain, with every write acknowledged before the
// snapshot and none sent after it.
func TestChains(t *testing.T) {
	testenv.Long(t)
	kills := testenv.Scale(2, 15) // their snapshots and clones nearly fill a family
	d, names := startCluster(t, t.TempDir(), "--size", "64MiB"), []string{"demo", "log"}
	d.well("disk", "create", "log", "--open", "--size", "64MiB")
	acknowledged, stop := d.writeChains(names)
	type bounds struct{ before, after [chains]uint64 }
	var cuts []bounds
	snapshots := func(node int) {
		for range 4 {
			before, name := acknowledged(), fmt.Sprint("s", len(cuts))
			eventually(t, healLimit, "snapshot "+name, func() bool {
				d.clientOf(node).CreateSnapshots(t.Context(), api.NewSnapshots{Disks: names, Name: name}) // the answer may be lost with the leader
				_, err := d.clientOf(node).Snapshot(t.Context(), "demo", name)
				return err == nil
			})
			cuts = append(cuts, bounds{before, acknowledged()})
		}
	}
	victim := d.leader()
	for range kills {
		for chain, n := range acknowledged() {
			eventually(t, healLimit, "a chain goes round", func() bool { return acknowledged()[chain] >= n+chainPlaces })
		}
		next := victim%4 + 1
		snapshots(victim)
		var killed sync.WaitGroup
		killed.Go(func() { d.play("kill", victim) })
		snapshots(next)
		killed.Wait()
		snapshots(next)
		d.play("start", victim)
		snapshots(next)
		d.awaitHealthyAt(next)
		victim = next
	}
	stop()

	for i, cut := range cuts {
		var clones []*initiator.Disk
		for _, name := range names {
			d.well("snapshot", "clone", fmt.Sprint(name, "@s", i), fmt.Sprint(name, i), "--open")
			clones = append(clones, d.diskNamed(1+i%4, fmt.Sprint(name, i)))
		}
		for chain := range chains {
			has := readChain(t, clones, chain)
			if last := slices.Max(has); last-slices.Min(has) != chainPlaces-1 || last < cut.before[chain] || last > cut.after[chain]+1 {
				t.Errorf("snapshot %d has %v of chain %d, which was at %d before it and at %d after it", i, has, chain, cut.before[chain], cut.after[chain])
			}
		}
	}
}

// writeChains writes chains on two disks until stop is called. acknowledged reports their progress.
func (d *demo) writeChains(names []string) (acknowledged func() [chains]uint64, stop func()) {
	var at [chains]atomic.Uint64
	var stopped atomic.Bool
	var all sync.WaitGroup
	stop = func() { stopped.Store(true); all.Wait() }
	for chain := range chains {
		disks := []*initiator.Disk{d.diskNamed(1+chain%4, names[0]), d.diskNamed(1+(chain+1)%4, names[1])}
		all.Go(func() {
			for n := uint64(1); !stopped.Load(); n++ {
				disk, lba := chainPlace(chain, n)
				retryTimeouts(d.t, func() error { return disks[disk].Write(d.t.Context(), lba, blockOf(fmt.Sprintln(n))) })
				at[chain].Store(n)
			}
		})
	}
	d.t.Cleanup(stop)
	return func() (now [chains]uint64) {
		for chain := range now {
			now[chain] = at[chain].Load()
		}
		return now
	}, stop
}

// readChain returns the numbers at a chain's places.
func readChain(t *testing.T, disks []*initiator.Disk, chain int) []uint64 {
	t.Helper()
	has, block := make([]uint64, chainPlaces), make([]byte, 4096)
	for place := range uint64(chainPlaces) {
		disk, lba := chainPlace(chain, place)
		retryTimeouts(t, func() error { return disks[disk].Read(t.Context(), lba, block) })
		if _, err := fmt.Sscan(string(block), &has[place]); err != nil || has[place]%chainPlaces != place {
			t.Fatalf("chain %d has %q at place %d", chain, block[:16], place)
		}
	}
	return has
}
