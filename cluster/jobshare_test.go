package cluster

import (
	"cmp"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestJobsBesideHosts measures both sides of the drives' schedulers in virtual time: the rate of each job beside several loads, and
// what the hosts get in the same run. docs/internals/speed.md has the figures.
func TestJobsBesideHosts(t *testing.T) {
	testenv.Soak(t)
	testenv.NoRace(t) // its drives hold gigabytes in memory
	defer debug.SetGCPercent(debug.SetGCPercent(20))
	for _, journal := range []journalDrive{onHardDisk, onSharedSSD} {
		for _, j := range sharedJobs {
			t.Run(j.name+", journal on "+string(journal), func(t *testing.T) {
				virtual(t, func(t *testing.T) { newShareRig(t, journal, "hdd").compare(j, false) })
			})
		}
	}
	for _, j := range sharedJobs[:3] {
		t.Run(j.name+" on SSDs", func(t *testing.T) {
			virtual(t, func(t *testing.T) { newShareRig(t, onOwnSSD, "ssd").compare(j, false) })
		})
	}
	t.Run("backup beside writes", func(t *testing.T) {
		virtual(t, func(t *testing.T) { newShareRig(t, onHardDisk, "hdd").compare(sharedJobs[2], true) })
	})
	t.Run("rebuild beside writes", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			x, j := newShareRig(t, onHardDisk, "hdd"), sharedJobs[0]
			x.jobBytes *= 3 // the job must outlast the first seconds, in which the hosts only append to the journals
			// So large a rebuild reuses free rows, and needs a seek for each MiB instead of every second one if they are not adjacent.
			// Its rate therefore varies between 70 and 100 % even without a load. Beside saturating hosts it is 17 to 20 %.
			j.saturated, j.elsewhere = 15, 65
			x.compare(j, true)
		})
	})
}

// sharedJob is a job whose rate is measured. The function begin starts it, and returns a count of its progress, and the final value of that.
type sharedJob struct {
	name  string
	begin func(*shareRig) (progress func() uint64, total uint64)
	// The percentages of its idle rate that it must keep beside a light load, beside saturating hosts, and beside a load on other
	// drives. The targets for the first and the last are 60 and 90. A lower value only guards against a regression.
	light, saturated, elsewhere float64
	// By how much it may raise the 99th percentile of the light load on a hard disk. The target is 100 ms.
	growth time.Duration
	runs   int // the rates are the medians of so many runs
}

var sharedJobs = []sharedJob{
	{"rebuild", (*shareRig).beginRebuild, 60, 25, 90, 100 * time.Millisecond, 1},
	{"scrub", (*shareRig).beginScrub, 60, 15, 90, 100 * time.Millisecond, 1},
	{"backup", (*shareRig).beginBackup, 50, 5, 90, 100 * time.Millisecond, 1},
	{"copy", (*shareRig).beginCopy, 45, 7, 65, 100 * time.Millisecond, 5},      // single runs differ by a factor of two, even without a load
	{"sealing", (*shareRig).beginSealing, 50, 8, 0, 130 * time.Millisecond, 1}, // it reads from the other drives
	{"verification", (*shareRig).beginVerification, 45, 7, 65, 100 * time.Millisecond, 1},
}

// shareRig is a cluster with the disk "data", on which the jobs work. Hosts use a disk on the same drives, or one on the others.
type shareRig struct {
	*figures
	class       placement.Class
	jobBytes    int // the size of the disk "data"
	data        *volume.Volume
	same, other *volume.Volume
}

func newShareRig(t *testing.T, journal journalDrive, class placement.Class) *shareRig {
	x := &shareRig{figures: &figures{newMixedCluster(t, journal)}, class: class, jobBytes: 512 << 20}
	other := map[placement.Class]placement.Class{"hdd": "ssd", "ssd": "hdd"}[class]
	x.same = x.fill(x.create("same", "stripe", hostBytes, placement.OneClass(class)))
	x.other = x.fill(x.create("other", "stripe", hostBytes/4, placement.OneClass(other)))
	return x
}

const hostBytes = 256 << 20

func (x *shareRig) jobChunks() uint64 { return uint64(x.jobBytes / placement.ChunkSize) }

// fill writes all of a disk, in no time.
func (x *shareRig) fill(v *volume.Volume) *volume.Volume {
	x.off.Store(true)
	defer x.off.Store(false)
	hostLoad{write: true, bytes: 1 << 20, depth: 1, span: int(v.Size())}.once(x.t, v)
	x.rest()
	return v
}

func (x *shareRig) needMirror() {
	if x.data == nil {
		x.data = x.fill(x.create("data", "mirror", x.jobBytes, placement.OneClass(x.class)))
	}
}

// written returns a count of the whole chunks that the given nodes have written to their bricks of the rig's class since the call.
func (x *shareRig) written(nodes ...*memMachine) func() uint64 {
	count := func() (n uint64) {
		for _, s := range nodes {
			n += s.brickAt(map[placement.Class]uint32{"ssd": 1, "hdd": hddNumber}[x.class]).Stats().ExtentWrites
		}
		return n
	}
	before := count()
	return func() uint64 { return count() - before }
}

// beginRebuild lets a node return that has missed all of the disk. Unlike an empty drive, its drive serves hosts meanwhile.
func (x *shareRig) beginRebuild() (func() uint64, uint64) {
	const last = mixedNodes - 1
	x.needMirror()
	x.kill(last)
	x.fill(x.data)
	x.start(last)
	return x.written(x.nodes[last]), 2 * x.jobChunks() / mixedNodes
}

// scrubbed returns a count of the bytes that scrubs and verifications have read since the call.
func (x *shareRig) scrubbed() func() uint64 {
	count := func() (n uint64) {
		for _, s := range x.nodes {
			n += s.Upkeep().Scrubbed
		}
		return n
	}
	before := count()
	return func() uint64 { return count() - before }
}

func (x *shareRig) beginScrub() (func() uint64, uint64) {
	x.needMirror()
	progress := x.scrubbed()
	x.propose(&metapb.SetScrub{Now: true, Rate: new(int64(1 << 34))})
	return progress, uint64(2*x.jobBytes + hostBytes)
}

// beginVerification converts the disk. The first pass takes no time.
func (x *shareRig) beginVerification() (func() uint64, uint64) {
	size := x.jobBytes / 4
	if x.data == nil {
		x.data = x.fill(x.create("data", "mirror", size, placement.OneClass(x.class)))
	}
	x.until("the end of the previous conversion", func() bool { return x.nodes[0].State().Disk("copy") == nil })
	progress := x.scrubbed()
	x.off.Store(true)
	defer x.off.Store(false)
	_, err := x.nodes[0].CreateDisk(x.t.Context(), DiskSpec{Name: "copy", FromDisk: "data", Copy: true, Replaces: true})
	x.must(err)
	x.until("the end of the first pass", func() bool { return x.nodes[0].State().Disk("copy").Copy.Pass > 1 })
	return progress, uint64(2 * size)
}

// beginBackup reads the disk as a stream does.
func (x *shareRig) beginBackup() (func() uint64, uint64) {
	x.needMirror()
	var started atomic.Uint64
	v := x.data.ForJob("backup")
	go hostLoad{bytes: 1 << 20, depth: 4, span: x.jobBytes}.run(x.t, v, func(n int) bool { started.Store(uint64(n)); return n < x.jobBytes>>20 })
	return started.Load, uint64(x.jobBytes >> 20)
}

func (x *shareRig) beginCopy() (func() uint64, uint64) {
	size := x.jobBytes / 8
	if x.data == nil {
		x.data = x.fill(x.create("data", "mirror", size, placement.OneClass(x.class)))
	}
	if x.nodes[0].State().Disk("copy") != nil {
		eventually(x.t, x.nodes[0].Node, func(s *meta.State) bool { return s.Disk("copy").Copy == nil })
		x.must(x.nodes[0].DeleteDisk(x.t.Context(), "copy", false, true))
		x.rest()
	}
	progress := x.written(x.nodes...)
	_, err := x.nodes[0].CreateDisk(x.t.Context(), DiskSpec{Name: "copy", FromDisk: "data", Copy: true})
	x.must(err)
	return progress, 2 * x.jobChunks() / 8
}

func (x *shareRig) beginSealing() (func() uint64, uint64) {
	if x.data == nil {
		x.data = x.create("data", "parity:2+1", x.jobBytes, placement.Classes{Copies: "ssd", Shards: x.class})
	}
	x.fill(x.data)
	progress := x.written(x.nodes...)
	x.propose(&metapb.Freeze{Family: uint32(x.nodes[0].State().Disk("data").Family)})
	return progress, x.jobChunks() * 3 / 2
}

// hostCommands are random reads or writes of 4 KiB, either at a fixed rate or at a fixed depth.
type hostCommands struct {
	v         *volume.Volume
	perSecond int
	depth     int
	write     bool
}

// start4k starts the commands. The function stop ends them, and returns the sorted latencies of those that began in a span of time.
func (x *shareRig) start4k(l hostCommands) (stop func(from, to time.Time) []time.Duration) {
	type sample struct {
		began time.Time
		took  time.Duration
	}
	var mu sync.Mutex
	var all []sample
	var stopped atomic.Bool
	var wg sync.WaitGroup
	rng := rand.New(rand.NewPCG(1, 2))
	data := volumetest.Pattern(2, placement.BlockSize)
	transfer := func(off uint64) error {
		if l.write {
			return <-volumetest.Write(l.v, off, data, false)
		}
		return (<-volumetest.Read(l.v, off, placement.BlockSize)).Err
	}
	command := func() {
		mu.Lock()
		off, began := uint64(rng.IntN(int(l.v.Size()/placement.BlockSize)))*placement.BlockSize, time.Now()
		mu.Unlock()
		if err := transfer(off); err != nil && !stopped.Swap(true) {
			x.t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, sample{began, time.Since(began)})
	}
	for range l.depth {
		wg.Go(func() {
			for !stopped.Load() {
				command()
			}
		})
	}
	wg.Go(func() {
		for l.perSecond > 0 && !stopped.Load() {
			wg.Go(command)
			<-time.After(time.Second / time.Duration(l.perSecond))
		}
	})
	return func(from, to time.Time) (took []time.Duration) {
		stopped.Store(true)
		wg.Wait()
		for _, s := range all {
			if !s.began.Before(from) && s.began.Before(to) {
				took = append(took, s.took)
			}
		}
		slices.Sort(took)
		return took
	}
}

// outcome is what both sides got in one run.
type outcome struct {
	lead time.Duration   // from the start of the commands to that of the span
	span time.Duration   // the time that the job took from 30 to 90 % of its work
	took []time.Duration // the commands in that time
}

func (o outcome) iops() float64 { return float64(len(o.took)) / o.span.Seconds() }

func (x *shareRig) beside(j sharedJob, l hostCommands) outcome {
	progress, total := j.begin(x)
	reach := func(percent uint64) time.Time {
		for began := time.Now(); progress()*100 < total*percent; <-time.After(5 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				x.t.Fatalf("the job has stopped at %d of %d", progress(), total)
			}
		}
		return time.Now()
	}
	reach(1)
	stop, began := x.start4k(l), time.Now()
	from := reach(30)
	to := reach(90)
	o := outcome{from.Sub(began), to.Sub(from), stop(from, to)}
	for last := uint64(0); last != progress(); <-time.After(3 * time.Second) { // until the job has ended
		last = progress()
	}
	x.whole(0)
	x.rest()
	return o
}

// typical is like beside, but returns the run with the median duration.
func (x *shareRig) typical(j sharedJob, l hostCommands) outcome {
	all := make([]outcome, j.runs)
	for i := range all {
		all[i] = x.beside(j, l)
	}
	slices.SortFunc(all, func(a, b outcome) int { return cmp.Compare(a.span, b.span) })
	return all[len(all)/2]
}

func (x *shareRig) alone(l hostCommands, lead, span time.Duration) outcome {
	stop, from := x.start4k(l), time.Now().Add(lead)
	<-time.After(lead + span)
	defer x.rest()
	return outcome{lead, span, stop(from, time.Now())}
}

// compare runs a job alone, and beside each load. The hosts either read or write.
func (x *shareRig) compare(j sharedJob, write bool) {
	// A read takes 8 ms on a hard disk and 0.1 ms on an SSD, so the light loads keep each drive busy for a tenth of the time.
	light, heavy, elsewhere := hostCommands{v: x.same, perSecond: 50}, hostCommands{v: x.same, depth: 32}, hostCommands{v: x.other, perSecond: 200}
	growth, span := j.growth, 5*time.Second
	if x.class == "ssd" {
		light.perSecond, growth, span = 4000, 5*time.Millisecond, 100*time.Millisecond
	}
	if light.write, heavy.write, elsewhere.write = write, write, write; write {
		light.perSecond /= 2 // a write takes one seek for the journal, and one for the data
	}
	idle := x.typical(j, hostCommands{}).span
	x.t.Logf("alone: %v", idle)
	check := func(what string, got, least float64) {
		x.t.Helper()
		if x.t.Logf("%-50s %3.0f %%", what, 100*got); 100*got < least {
			x.t.Errorf("%s: %.0f %%, want at least %.0f", what, 100*got, least)
		}
	}
	rate := func(o outcome) float64 { return idle.Seconds() / o.span.Seconds() }

	before, o := x.alone(light, 0, span), x.typical(j, light)
	check("the job's rate beside a light load", rate(o), j.light)
	usual, sample := p99(before.took), o.took
	if o = x.typical(j, heavy); write { // writes slow down by themselves as the journal fills, so the same seconds are compared
		before = x.alone(heavy, o.lead, o.span)
	} else {
		before = x.alone(heavy, 0, span)
	}
	x.t.Logf("saturating hosts complete %.0f commands a second alone, and %.0f beside the job, for %v from %v on", before.iops(), o.iops(), o.span, o.lead)
	check("the job's rate beside saturating hosts", rate(o), j.saturated)
	check("the rate of these hosts", o.iops()/before.iops(), 60)
	if j.elsewhere > 0 {
		check("the job's rate beside a load on other drives", rate(x.typical(j, elsewhere)), j.elsewhere)
	}
	if p99(sample) > usual+growth { // a run on hard disks has about 60 commands, so this is only their maximum
		for len(sample) < 500 {
			sample = append(sample, x.beside(j, light).took...)
		}
		slices.Sort(sample)
	}
	if x.t.Logf("the 99th percentile of the light load grows from %v to %v, in %d commands", usual, p99(sample), len(sample)); p99(sample) > usual+growth {
		x.t.Errorf("the 99th percentile grows by more than %v", growth)
	}
}
