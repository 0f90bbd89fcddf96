package share

import (
	"slices"
	"sort"
	"testing"
	"time"

	"petal/cluster/times"
	"petal/cluster/waits"
	"petal/tools/testenv"
)

// world is a clock, and a drive that serves one request at a time, in order.
type world struct {
	*Scheduler
	now, idleAt time.Duration
	events      []event // sorted by time
	seek, chunk time.Duration

	chunks [Repair + 1]int // that jobs have finished
	reads  []time.Duration // the latencies of hosts
}

type event struct {
	at time.Duration
	f  func()
}

func (w *world) Now() time.Duration { return w.now }

func (w *world) AfterFunc(d time.Duration, f func()) times.Timer {
	i := sort.Search(len(w.events), func(i int) bool { return w.events[i].at > w.now+d })
	w.events = slices.Insert(w.events, i, event{w.now + d, f})
	return time.NewTimer(0)
}

func (w *world) run(d time.Duration) {
	for end := w.now + d; len(w.events) > 0 && w.events[0].at <= end; {
		e := w.events[0]
		w.now, w.events = e.at, w.events[1:]
		e.f()
	}
}

func newWorld(hardDisk bool) *world {
	w := &world{seek: 20 * time.Microsecond, chunk: 60 * time.Microsecond}
	if w.Scheduler = New(w); hardDisk {
		w.seek, w.chunk = 8*time.Millisecond, 330*time.Microsecond
	}
	w.SetHardDisk(hardDisk)
	return w
}

func (w *world) request(job bool, requests, bytes int, done func()) {
	use := w.Begin(map[bool]waits.User{true: {Work: waits.OtherJob}}[job], requests, bytes)
	w.idleAt = max(w.idleAt, w.now) + time.Duration(requests)*w.seek + w.chunk*time.Duration(bytes)/chunkBytes
	w.AfterFunc(w.idleAt-w.now, func() { w.End(use); done() })
}

// job keeps two long steps waiting. If scattered is set, each chunk needs its own request.
func (w *world) job(c Class, scattered bool) {
	var next func()
	next = func() {
		w.Enter(c, 512, func(from, to int) {
			requests := 1
			if scattered {
				requests = to - from
			}
			w.request(true, requests, (to-from)*chunkBytes, func() {
				w.chunks[c] += to - from
				if w.Leave(to - from); to == 512 {
					next()
				}
			})
		})
	}
	next()
	next()
}

func (w *world) read(then func()) {
	began := w.now
	w.request(false, 1, 4096, func() { w.reads = append(w.reads, w.now-began); then() })
}

// closedLoop starts a host that keeps some reads in flight, with a round trip between two of them.
func (w *world) closedLoop(depth int) {
	var next func()
	next = func() { w.read(func() { w.AfterFunc(w.seek/4, next) }) }
	for range depth {
		next()
	}
}

// light starts a host that keeps the drive busy for a tenth of the time, with at most 1000 reads a second.
func (w *world) light() {
	w.read(func() {})
	w.AfterFunc(max(10*w.seek, time.Millisecond), w.light)
}

// measure returns the chunks of jobs and the sorted latencies of hosts, once the scheduler has settled.
func measure(hardDisk bool, begin func(*world)) (chunks float64, reads []time.Duration) {
	w, span := newWorld(hardDisk), 200*time.Millisecond
	if hardDisk {
		span = time.Minute
	}
	begin(w)
	w.run(span)
	w.chunks, w.reads = [2]int{}, nil
	w.run(span)
	slices.Sort(w.reads)
	return float64(w.chunks[Routine] + w.chunks[Repair]), w.reads
}

func TestBothSidesGetTheirShare(t *testing.T) {
	testenv.SlowRace(t)
	for _, hardDisk := range []bool{false, true} {
		for _, scattered := range []bool{false, true} {
			for c, least := range []float64{Routine: 0.14, Repair: 0.25} {
				job := func(w *world) { w.job(Class(c), scattered) }
				idle, _ := measure(hardDisk, job)
				chunks, reads := measure(hardDisk, func(w *world) { job(w); w.light() })
				most := map[bool]time.Duration{false: 5 * time.Millisecond, true: 100 * time.Millisecond}[hardDisk]
				if longest := reads[len(reads)-1]; chunks < 0.6*idle || longest > most {
					t.Errorf("hard disk %t, scattered %t, class %d: beside a light load the job has %.2f of its rate, and a read takes up to %v",
						hardDisk, scattered, c, chunks/idle, longest)
				}
				for _, depth := range []int{1, 4, 32} {
					_, alone := measure(hardDisk, func(w *world) { w.closedLoop(depth) })
					chunks, reads := measure(hardDisk, func(w *world) { job(w); w.closedLoop(depth) })
					if hosts := float64(len(reads)) / float64(len(alone)); chunks < least*idle || hosts < 0.6 {
						t.Errorf("hard disk %t, scattered %t, class %d, depth %d: the job has %.2f of its rate, and hosts have %.2f",
							hardDisk, scattered, c, depth, chunks/idle, hosts)
					}
				}
			}
		}
	}
}

func TestRepairsGoFirstButStarveNothing(t *testing.T) {
	w := newWorld(true)
	w.job(Routine, false)
	w.job(Repair, false)
	w.closedLoop(4)
	w.run(time.Minute)
	if ratio := float64(w.chunks[Repair]) / float64(w.chunks[Routine]); ratio < repairWeight-0.5 || ratio > repairWeight+0.5 {
		t.Errorf("repairs have %d chunks, and routine work has %d", w.chunks[Repair], w.chunks[Routine])
	}
}

// TestDriveThatHangs checks that jobs resume soon after a request has taken a minute, and that a closed scheduler holds no step.
func TestDriveThatHangs(t *testing.T) {
	w := newWorld(true)
	w.closedLoop(1)
	w.job(Repair, false)
	w.run(time.Second)
	w.idleAt += time.Minute
	w.run(time.Minute + time.Second)
	before := w.chunks[Repair]
	if w.run(3 * time.Second); w.chunks[Repair] < before+512 {
		t.Errorf("the job has finished %d chunks since the drive responds again", w.chunks[Repair]-before)
	}
	started := 0
	w.Enter(Routine, 10_000, func(from, to int) { started += to - from })
	if w.Close(); started != 10_000 {
		t.Errorf("%d chunks have started", started)
	}
}

func TestHostsNeedNoMutexWithoutJobs(t *testing.T) {
	w := newWorld(false)
	w.closedLoop(1)
	w.Enter(Routine, 32, func(_, to int) { w.request(true, 1, to*chunkBytes, func() { w.Leave(to) }) })
	if w.run(time.Second); w.engaged.Load() {
		t.Error("the scheduler is still engaged")
	}
}

// TestCommandStartsInTime checks that a command does not wait for all the steps before it, and is counted once.
func TestCommandStartsInTime(t *testing.T) {
	w := newWorld(true)
	w.closedLoop(4)
	w.Enter(Routine, 1000, func(from, to int) { w.request(true, to-from, 0, func() { w.Leave(to - from) }) })
	var starts []time.Duration
	w.EnterWithin(time.Second, func(turn *Scheduler) {
		starts = append(starts, w.now)
		w.request(true, 1, chunkBytes, func() { turn.Leave(1) })
	})
	if w.run(time.Minute); !slices.Equal(starts, []time.Duration{time.Second}) || w.running != 0 || w.engaged.Load() {
		t.Errorf("the command started at %v, and %d chunks are still running", starts, w.running)
	}
}

// TestRepairBesideUnscheduledWork checks that the writes of another head's job, which do not wait here, cannot starve a repair.
func TestRepairBesideUnscheduledWork(t *testing.T) {
	idle, _ := measure(true, func(w *world) { w.job(Repair, false) })
	chunks, _ := measure(true, func(w *world) {
		w.job(Repair, false)
		w.closedLoop(2)
		var next func()
		next = func() { w.request(true, 4, 4*chunkBytes, next) }
		next()
	})
	if chunks < 0.15*idle {
		t.Errorf("the repair has %.2f of its rate", chunks/idle)
	}
}
