package share

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/times"
)

// Class is the urgency of a step.
type Class uint8

const (
	Routine Class = iota // merges, sealing, scrubs, backups, copies, and moves of data that has all its copies
	Repair               // restores redundancy
)

// guaranteed is the part of a saturated drive's time that jobs get, by the class of their steps.
var guaranteed = [...]float64{Routine: 0.2, Repair: 0.33}

const (
	// repairWeight is the number of chunks of repairs that start for each routine one while both classes wait.
	repairWeight = 3

	// A drive is contended for this long after a request of a host. Otherwise slices are long, and there is no debt.
	contendedFor = 2 * time.Second

	// Jobs rest once their debt exceeds this. Timers cannot measure shorter rests.
	debtQuantum = 12 * time.Millisecond
	// debtMax keeps a drive that has hung for a moment from stopping its jobs for much longer.
	debtMax = time.Second
	// An idle drive repays the debt this many times as fast as one that serves hosts.
	idleFactor = 32

	// These limit a slice on a drive that is not contended. 512 chunks let a hard disk write 16 MiB between two seeks to its journal.
	longSlice, longSliceChunks = 250 * time.Millisecond, 512

	// rowChunks is the multiple to which a slice is rounded. A brick stores that many chunks side by side.
	rowChunks = 16
)

// medium has the constants of a kind of drive.
type medium struct {
	request     int64         // the number of bytes whose transfer costs as much as a further request
	slice       time.Duration // the intended duration of a slice on a contended drive
	least, most int           // limits of that slice, in chunks
	chunk       time.Duration // the time for a chunk until it has been measured
	// The drive counts as idle only this long after a host's request, because the host may be about to send its next one.
	anticipation time.Duration
	usual        time.Duration // the time for a request to an idle drive, until it has been measured
}

var (
	ssd = medium{request: 16 << 10, slice: 3 * time.Millisecond, least: 32, most: 128, chunk: 50 * time.Microsecond,
		anticipation: 500 * time.Microsecond, usual: time.Millisecond}
	hardDisk = medium{request: 1536 << 10, slice: 70 * time.Millisecond, least: 4, most: 192, chunk: 500 * time.Microsecond,
		anticipation: 2 * time.Millisecond, usual: 12 * time.Millisecond}
)

// Scheduler is the scheduler of one drive. Its methods are safe for concurrent use. A nil Scheduler starts every step at once.
type Scheduler struct {
	clock  times.Clock
	seeks  atomic.Bool
	hosts  atomic.Int64 // cost of the hosts' requests in flight
	hostAt atomic.Int64 // the time at which such a request last began or ended; 0 if there was none
	// engaged is false while jobs have no work and no debt. The requests of hosts then need no mutex.
	engaged atomic.Bool

	hostUsers, jobUsers users

	mu      sync.Mutex
	at      time.Duration // the time up to which the accounts are kept
	jobs    int64         // cost of the jobs' requests in flight
	debt    time.Duration
	resting bool
	spent   time.Duration       // recent drive time of jobs
	done    int                 // the chunks that they have finished in that time
	usual   [2][2]time.Duration // the time for a read and a write, each small and large, on the idle drive; 0 until it is measured

	waiting  [Repair + 1][]step
	class    Class // of the step that started last
	lead     int   // chunks of repairs that have started since both classes are waiting, less the weighted routine ones
	running  int   // chunks
	starting bool  // a call of dispatch is starting steps
	started  sync.Cond
	after    []func()    // see AfterStarts
	timer    times.Timer // calls dispatch
	closed   bool
}

// step is the part of a call of Enter that has not started yet.
type step struct {
	from, to int
	start    func(from, to int)
}

// New returns the scheduler of an SSD.
func New(clock times.Clock) *Scheduler {
	s := &Scheduler{clock: clock}
	s.started.L = &s.mu
	return s
}

// SetHardDisk sets whether the drive seeks slowly.
func (s *Scheduler) SetHardDisk(seeks bool) {
	if s != nil {
		s.seeks.Store(seeks)
	}
}

func (s *Scheduler) medium() *medium {
	if s.seeks.Load() {
		return &hardDisk
	}
	return &ssd
}

// Enter asks for the turn of a step that reads or writes a positive number of chunks. The function start is called for
// consecutive ranges [from, to) of these chunks, usually once. It may be called before Enter returns, and must not wait
// for the drive. The caller must hold no locks, and must call Leave when the drive has finished a range.
//
// The steps of a class start in order. The caller must limit their number.
func (s *Scheduler) Enter(c Class, chunks int, start func(from, to int)) {
	if s == nil {
		start(0, chunks)
		return
	}
	s.mu.Lock()
	s.advance()
	s.engaged.Store(true)
	s.waiting[c] = append(s.waiting[c], step{0, chunks, start})
	s.dispatch()
	s.mu.Unlock()
}

// EnterWithin is Enter for one routine chunk of a command that would time out. If its turn has not come after the given time,
// it starts all the same, and adds to the debt. The caller must therefore keep few such chunks in flight. The function start
// receives the scheduler whose Leave it must call, which is nil in that case.
func (s *Scheduler) EnterWithin(limit time.Duration, start func(turn *Scheduler)) {
	var begun atomic.Bool
	s.Enter(Routine, 1, func(int, int) {
		if !begun.Swap(true) {
			start(s)
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running--
	})
	if !begun.Load() {
		s.clock.AfterFunc(limit, func() {
			if !begun.Swap(true) {
				start(nil)
			}
		})
	}
}

// Leave reports that the drive has finished some chunks that have started. It does not block, and starts no step itself.
func (s *Scheduler) Leave(chunks int) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advance()
	s.running, s.done = s.running-chunks, s.done+chunks
	for s.done > 2*longSliceChunks || s.spent > 2*longSlice && s.done > 1 { // the estimate follows the work
		s.spent, s.done = s.spent/2, s.done/2
	}
	if _, ok := s.nextClass(); ok && s.hasRoom() {
		s.wakeIn(0)
	}
}

// AfterStarts calls f when the steps that are starting together have all started, or at once if none is starting. That lets
// them share their requests to the drive. f must not block.
func (s *Scheduler) AfterStarts(f func()) {
	s.mu.Lock()
	later := s.starting
	if later {
		s.after = append(s.after, f)
	}
	if s.mu.Unlock(); !later {
		f()
	}
}

// Close starts the waiting steps, and lets later ones start at once. It must not be called by a step.
func (s *Scheduler) Close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.closed = true; s.starting; {
		s.started.Wait()
	}
	s.dispatch()
}

// dispatch starts the steps whose turn has come. The mutex is held, and is released during each start.
func (s *Scheduler) dispatch() {
	if s.starting {
		return
	}
	s.starting = true
	s.advance()
	for begin := s.closed || s.hasRoom(); begin; s.advance() {
		c, ok := s.nextClass()
		if !ok {
			break
		}
		x := s.waiting[c][0]
		slice, limit := s.limits()
		n := min(x.to-x.from, slice)
		if !s.closed && (s.resting || s.running > 0 && s.running+n > limit) {
			break
		}
		s.take(c, n)
		s.mu.Unlock()
		x.start(x.from, x.from+n)
		s.mu.Lock()
	}
	for len(s.after) > 0 {
		f := s.after[0]
		s.after = s.after[1:]
		s.mu.Unlock()
		f()
		s.mu.Lock()
	}
	s.starting = false
	s.started.Broadcast()
	if _, ok := s.nextClass(); ok && s.resting {
		s.wakeIn(max(s.debt/idleFactor, s.medium().anticipation))
	} else if ok && s.running == 0 { // a step has entered during those calls
		s.wakeIn(0)
	}
}

// nextClass returns the class whose step starts next. The result is false if no step waits.
func (s *Scheduler) nextClass() (Class, bool) {
	repairs, routine := len(s.waiting[Repair]) > 0, len(s.waiting[Routine]) > 0
	if repairs && (!routine || s.lead <= 0) {
		return Repair, true
	}
	return Routine, routine
}

// take moves the next n chunks of a class from waiting to running.
func (s *Scheduler) take(c Class, n int) {
	switch q := &s.waiting; {
	case len(q[Repair]) == 0 || len(q[Routine]) == 0:
		s.lead = 0
	case c == Repair:
		s.lead += n
	default:
		s.lead -= repairWeight * n
	}
	s.class, s.running = c, s.running+n
	x := &s.waiting[c][0]
	if x.from += n; x.from == x.to {
		*x, s.waiting[c] = step{}, s.waiting[c][1:]
	}
}

// limits returns the number of chunks in a slice, and the number that may be running together.
//
// A drive serves its queue in order, so a single slice would get only a small share behind a long queue of hosts' requests. The
// limit therefore grows with that queue.
func (s *Scheduler) limits() (slice, limit int) {
	m := s.medium()
	chunk := max((s.spent+m.chunk)/time.Duration(s.done+1), 1)
	if slice = min(max(int(longSlice/chunk), m.least), longSliceChunks); s.contended() {
		slice = min(max(int(m.slice/chunk), m.least), m.most)
	}
	if slice > rowChunks {
		slice -= slice % rowChunks
	}
	queue := float64(s.hosts.Load()) / chunkBytes * float64(m.chunk) // as a time
	return slice, min(slice+int(queue/s.repayment()/float64(chunk)), longSliceChunks)
}

// hasRoom reports whether further steps may begin to start. On a contended drive they wait for half a slice of room. They would
// otherwise start one by one, each between two requests of hosts, and each would cost a seek.
func (s *Scheduler) hasRoom() bool {
	slice, limit := s.limits()
	return s.running < limit && (!s.contended() || s.running+slice/2 <= limit)
}

// wakeIn arranges for a call of dispatch. The mutex is held.
func (s *Scheduler) wakeIn(d time.Duration) {
	if s.timer != nil {
		return
	}
	s.timer = s.clock.AfterFunc(d, func() {
		s.mu.Lock()
		s.timer = nil
		s.dispatch()
		s.mu.Unlock()
	})
}
