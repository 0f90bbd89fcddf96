package cluster

import (
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/placement"
	"petal/tools/testenv"
)

// TestHardDiskFigures measures the figures in docs/internals/speed.md, in virtual time. They vary a little between runs, because
// the order of goroutines does.
func TestHardDiskFigures(t *testing.T) {
	testenv.Soak(t)
	testenv.NoRace(t) // its drives hold gigabytes in memory
	defer debug.SetGCPercent(debug.SetGCPercent(20))
	run := func(name string, measure func(*figures), journals ...journalDrive) {
		for _, journal := range journals {
			t.Run(name+", journal on "+string(journal), func(t *testing.T) {
				virtual(t, func(t *testing.T) { measure(&figures{newMixedCluster(t, journal)}) })
			})
		}
	}
	run("mirror", mirrorFigures, onHardDisk, onSharedSSD)
	run("stripe", stripeFigures, onHardDisk, onSharedSSD)
	run("parity", parityFigures, onHardDisk, onSharedSSD)
	run("long read", longSealedReadFigures, onHardDisk, onSharedSSD)
	run("isolation", isolationFigures, onHardDisk, onSharedSSD, onOwnSSD)
	run("overload", overloadFigures, onHardDisk, onSharedSSD)
	run("small writes", smallWriteFigures, onHardDisk, onSharedSSD)
	run("deep queue of 4k", deepQueueFigures(4<<10), onSharedSSD)
	run("deep queue of 32k", deepQueueFigures(32<<10), onSharedSSD)
}

// figures measures one cluster.
type figures struct{ *mixedCluster }

const (
	figureBytes     = 1 << 30 // size of a disk whose bandwidth is measured
	bandwidthTarget = 70      // percent
)

// floors holds the lowest accepted percentages, with the journal on the hard disk and on the SSD. A floor below
// bandwidthTarget records a miss, and only guards against a regression.
type floors [2]float64

func (f *figures) measure(what string, least floors, drives []*timedDrive, work func() int) {
	f.t.Helper()
	f.rest()
	percent, detail := f.bandwidth(drives, work)
	floor, verdict := least[0], "meets"
	if f.journal != onHardDisk {
		floor = least[1]
	}
	if percent < bandwidthTarget {
		verdict = "MISSES"
	}
	f.t.Logf("%-34s %3.0f %% of the bandwidth, %s the target (%s)", what, percent, verdict, detail)
	if !(percent >= floor && percent <= 100) {
		f.t.Errorf("%s: %.1f %% of the bandwidth, want %.0f to 100", what, percent, floor)
	}
}

func (f *figures) propose(cmd proto.Message) *meta.State {
	f.t.Helper()
	s, err := f.nodes[0].Propose(f.t.Context(), meta.Command(cmd))
	if err != nil {
		f.t.Fatal(err)
	}
	return s
}

// scrub scrubs all links without a limit on the rate, and returns the bytes read.
func (f *figures) scrub() (bytes int) {
	asked := f.propose(&metapb.SetScrub{Now: true, Rate: new(int64(1 << 30))}).Scrub().Asked
	f.until("the scrub", func() bool {
		s := f.nodes[0].State()
		return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return s.Scrubbed(id).Asked < asked })
	})
	s := f.nodes[0].State()
	for _, id := range s.Links() {
		bytes += int(s.Scrubbed(id).Bytes)
	}
	return bytes
}

// rebuild replaces the last node's hard disk by an empty one, and waits until it holds as many bytes as before.
func (f *figures) rebuild(families ...placement.Family) (bytes int) {
	const last = mixedNodes - 1
	s := f.nodes[last]
	stored := func() (bytes int) {
		for _, family := range families {
			bytes += int(localBricks{s.Node}.Usage(family, 0))
		}
		return bytes
	}
	bytes = stored()
	f.kill(last)
	s.more[hddNumber-1], s.opt.Bricks[hddNumber].AcceptLoss = newLargeDisk(), true
	f.start(last)
	f.until("the rebuild", func() bool { return stored() >= bytes && whole(f.nodes[0].State()) })
	return bytes
}

func stream(write bool) hostLoad {
	return hostLoad{write: write, bytes: 1 << 20, depth: 32, span: figureBytes}
}

func mirrorFigures(f *figures) {
	v := f.create("data", "mirror", figureBytes, placement.OneClass("hdd"))
	write := func() int { stream(true).once(f.t, v); return 2 * figureBytes }
	f.measure("sequential write", floors{66, bandwidthTarget}, f.hdds, write)
	f.measure("sequential read", floors{bandwidthTarget, bandwidthTarget}, f.hdds, func() int { stream(false).once(f.t, v); return figureBytes })
	f.measure("scrub of copies", floors{65, 65}, f.hdds, f.scrub)
	f.measure("sequential overwrite", floors{66, bandwidthTarget}, f.hdds, write)
	f.measure("rebuild of copies", floors{66, 60}, f.hdds[mixedNodes-1:], func() int { return f.rebuild(f.nodes[0].State().Disk("data").Family) })
	f.measure("sequential read after the rebuild", floors{20, 20}, f.hdds, func() int { stream(false).once(f.t, v); return figureBytes })
}

func stripeFigures(f *figures) {
	v := f.create("data", "stripe", figureBytes, placement.OneClass("hdd"))
	stream(true).once(f.t, v)
	f.measure("sequential read of a stripe", floors{bandwidthTarget, bandwidthTarget}, f.hdds, func() int { stream(false).once(f.t, v); return figureBytes })
}

func parityFigures(f *figures) {
	v := f.create("data", "parity:2+1", figureBytes, placement.Classes{Copies: "ssd", Shards: "hdd"})
	stream(true).once(f.t, v)
	disk := f.nodes[0].State().Disk("data")
	f.measure("sealing", floors{bandwidthTarget, bandwidthTarget}, f.hdds, func() int {
		f.propose(&metapb.Freeze{Family: uint32(disk.Family)})
		f.until("the sealing", func() bool {
			return !slices.ContainsFunc(f.nodes, func(s *memMachine) bool { return localBricks{s.Node}.Usage(disk.Family, 0) > 0 })
		})
		return figureBytes * 3 / 2
	})
	f.measure("sequential read of sealed data", floors{20, 20}, f.hdds, func() int { stream(false).once(f.t, v); return figureBytes })
	f.measure("scrub of shards", floors{bandwidthTarget, bandwidthTarget}, f.hdds, f.scrub)
	f.measure("rebuild of shards", floors{65, bandwidthTarget}, f.hdds[mixedNodes-1:], func() int {
		return f.rebuild(disk.Family.DataShards(), disk.Family.ParityShards())
	})
}

func p99(sorted []time.Duration) time.Duration { return sorted[len(sorted)*99/100] }

func mean(all []time.Duration) (sum time.Duration) {
	for _, d := range all {
		sum += d
	}
	return sum / time.Duration(len(all))
}

func (f *figures) ratio(what string, got, base time.Duration, most float64) {
	f.t.Helper()
	ratio := float64(got) / float64(base)
	f.t.Logf("%-44s %v against %v, %.2f times", what, got, base, ratio)
	if ratio > most {
		f.t.Errorf("%s: %.2f times as long, want at most %.2f", what, ratio, most)
	}
}

const latencyBytes = 512 << 20 // size of a disk whose latency is measured

// filled creates a mirror in a class, and writes all of it.
func (f *figures) filled(class placement.Class) *volume.Volume {
	v := f.create(string(class), "mirror", latencyBytes, placement.OneClass(class))
	hostLoad{write: true, bytes: 1 << 20, depth: 32, span: latencyBytes}.once(f.t, v)
	return v
}

func smallCommands(write bool, depth int) hostLoad {
	return hostLoad{write: write, random: true, bytes: placement.BlockSize, depth: depth, span: latencyBytes}
}

func during(d time.Duration) func(int) bool {
	end := time.Now().Add(d)
	return func(int) bool { return time.Now().Before(end) }
}

// overload is far more work than the hard disks can do.
var overload = []hostLoad{{write: true, bytes: 1 << 20, depth: 32, span: latencyBytes}, smallCommands(false, 32), smallCommands(true, 16)}

// overloadFigures measures the longest commands during 20 s of overload. None of them may time out. A longer run needs
// too much memory, because the drives are in memory and the bricks keep overwritten extents until they have caught up.
func overloadFigures(f *figures) {
	slow := f.filled("hdd")
	f.rest()
	var wg sync.WaitGroup
	for _, l := range overload {
		wg.Go(func() {
			took := l.run(f.t, slow, during(20*time.Second))
			f.t.Logf("the longest of %d commands took %v: %+v", len(took), took[len(took)-1], l)
		})
	}
	wg.Wait()
}

// isolationFigures compares the latency of a disk on SSDs while the hard disks are idle and while they are overloaded.
func isolationFigures(f *figures) {
	fast, slow := f.filled("ssd"), f.filled("hdd")
	beside := func(write bool, others ...hostLoad) time.Duration {
		f.rest()
		var stop atomic.Bool
		var wg sync.WaitGroup
		for _, l := range others {
			wg.Go(func() { l.run(f.t, slow, func(int) bool { return !stop.Load() }) })
		}
		defer wg.Wait()
		defer stop.Store(true)
		<-time.After(time.Second)
		return p99(smallCommands(write, 1).run(f.t, fast, during(4*time.Second)))
	}
	const target = 1.1
	writes, reads := beside(true), beside(false)
	f.ratio("p99 of SSD writes beside busy hard disks", beside(true, overload...), writes, target)
	f.ratio("p99 of SSD reads beside busy hard disks", beside(false, overload...), reads, target)
}

// smallWriteFigures compares random writes at depth 1 in the two classes, until a journal is full.
func smallWriteFigures(f *figures) {
	fast, slow, load := f.filled("ssd"), f.filled("hdd"), smallCommands(true, 1)
	f.rest()
	base := load.run(f.t, fast, during(4*time.Second))
	if f.journal == onHardDisk { // there is no target for this
		f.t.Logf("mean of 4k writes to hard disks: %v against %v", mean(load.run(f.t, slow, during(10*time.Second))), mean(base))
		return
	}
	full := func(s *memMachine) bool {
		used, capacity := s.brickAt(hddNumber).JournalFill()
		return used > capacity-mixedSegment // the last segment is in use
	}
	took := load.run(f.t, slow, func(int) bool { return !slices.ContainsFunc(f.nodes, full) })
	f.t.Logf("a journal was full after %d writes; the longest took %v", len(took), took[len(took)-1])
	f.ratio("mean of 4k writes to hard disks", mean(took), mean(base), 1.5)
	f.ratio("p99 of 4k writes to hard disks", p99(took), p99(base), 1.5)

	for _, load.depth = range []int{1, 32} { // no write may time out
		took = load.run(f.t, slow, during(time.Minute))
		f.t.Logf("in the next minute there were %d writes at depth %d; the longest took %v", len(took), load.depth, took[len(took)-1])
	}
}

// deepQueueFigures keeps 256 small writes in flight for each hard disk, for two minutes. A write that failed would close its session.
func deepQueueFigures(bytes int) func(*figures) {
	return func(f *figures) {
		slow, load := f.filled("hdd"), smallCommands(true, 256*mixedNodes/2)
		f.rest()
		versions := func() (all []uint64) {
			s := f.nodes[0].State()
			for _, id := range s.Links() {
				all = append(all, s.Link(id).Ver)
			}
			return all
		}
		before := versions()
		load.bytes = bytes
		filling := load.run(f.t, slow, during(30*time.Second))
		took := load.run(f.t, slow, during(90*time.Second))
		longest := max(filling[len(filling)-1], took[len(took)-1])
		perDrive := float64(2*len(took)) / mixedNodes / 90
		f.t.Logf("with full journals each drive took %.0f writes a second; the mean was %v, and the longest %v", perDrive, mean(took), longest)
		if longest > 16*time.Second || perDrive < 50 { // a drive seeks 125 times a second, but frees the first segments more slowly
			f.t.Error("want at least 50 writes a second, and none that takes over 16 s")
		}
		if !slices.Equal(versions(), before) {
			f.t.Error("a brick has left its links")
		}
	}
}
