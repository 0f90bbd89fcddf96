package loop

import (
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Phase is the part of a turn in which a task runs.
type Phase uint8

// These are the phases, in the order of a turn.
const (
	Receive Phase = iota // read sockets, and execute the requests and replies that have arrived
	Read                 // complete and start reads of drives
	Send                 // write sockets
	Store                // write journals
	phases
)

const (
	watchInterval = 10 * time.Millisecond // interval of the watchdog
	calmIntervals = 20                    // how long steps run in separate goroutines after a stalled step has ended
)

// ErrClosed means that the loop has been closed.
var ErrClosed = errors.New("loop: closed")

// Loop is an event loop. Its methods are safe for concurrent use. A nil *Loop is valid: its tasks run as ordinary
// goroutines, and it watches no descriptors.
type Loop struct {
	poller *poller

	mu       sync.Mutex
	watchers map[int32]func(events uint32) // by descriptor; called with mu held
	users    int                           // watchers, calls of Task.Run, and one until Close
	closed   bool

	ready [phases]taskList
	phase Phase // of the current turn
	left  int   // tasks that the current phase has yet to run

	current  *Task // the task that the leader is running
	vacant   bool  // there is no leader, because the last one is in Task.Block
	sleeping bool  // only an event of the poller starts the next turn

	watchdog watchdog
}

// watchdog is the state with which a Loop detects a stalled leader. It is guarded by Loop.mu.
type watchdog struct {
	timer    *time.Timer
	interval time.Duration
	armed    bool
	steps    uint64 // steps that leaders have begun
	seen     uint64 // the value of steps at the previous check
	stalled  *Task  // the task whose step has stalled a leader, until that step ends
	calm     int    // checks that must pass before leaders run tasks again
}

// New starts a loop. It fails if the process has no file descriptors left.
func New() (*Loop, error) { return newLoop(watchInterval) }

func newLoop(interval time.Duration) (*Loop, error) {
	p, err := newPoller()
	if err != nil {
		return nil, err
	}
	l := &Loop{poller: p, watchers: map[int32]func(uint32){}, users: 1}
	l.watchdog.interval = interval
	go p.standBy(l.fillVacancy)
	go l.work(nil)
	return l, nil
}

// Close ends the loop as soon as its last task has returned and its last descriptor has been released. It does not
// wait for that, because a task may be blocked by a drive that hangs.
func (l *Loop) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.closed = true
		l.release()
	}
}

// release removes a user. The caller holds mu.
func (l *Loop) release() {
	if l.users--; l.users == 0 {
		l.interrupt()
	}
}

// interrupt makes a sleeping loop take a turn. The caller holds mu.
func (l *Loop) interrupt() {
	if l.sleeping {
		l.sleeping = false
		l.poller.interrupt()
	}
}

// work runs one step of t without the lead or, if t is nil, takes the lead. It continues for as long as its goroutine
// is the leader.
func (l *Loop) work(t *Task) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t != nil && !l.step(t) {
		return
	}
	for l.users > 0 {
		switch t := l.next(); {
		case t == nil:
			l.poll()
		case l.watchdog.calm > 0:
			go l.work(t)
		default:
			l.lead(t)
			if !l.step(t) {
				return
			}
		}
	}
	l.poller.close()
}

// next returns the next task of the turn, or nil at the end of the turn. A task that becomes ready during or after its
// phase waits for the next turn, so that tasks which wake each other cannot keep the loop from polling.
func (l *Loop) next() *Task {
	for l.left == 0 {
		if l.phase == phases-1 {
			return nil
		}
		l.phase++
		l.left = l.ready[l.phase].len
	}
	l.left--
	return l.ready[l.phase].pop()
}

// pending reports whether any task is ready.
func (l *Loop) pending() bool {
	for i := range l.ready {
		if l.ready[i].len > 0 {
			return true
		}
	}
	return false
}

// poll collects events and begins a turn. It sleeps if no task is ready. It releases mu meanwhile.
func (l *Loop) poll() {
	sleep := !l.pending()
	l.sleeping = sleep
	l.mu.Unlock()
	events := l.poller.wait(sleep)
	l.mu.Lock()
	l.sleeping = false
	for _, e := range events {
		if notify := l.watchers[e.Fd]; notify != nil {
			notify(e.Events)
		}
	}
	l.phase, l.left = Receive, l.ready[Receive].len
}

// step resumes t until it suspends itself or returns, and reports whether the calling goroutine is the leader
// afterwards. It releases mu meanwhile.
func (l *Loop) step(t *Task) (leads bool) {
	if t.waiting {
		t.waiting, t.woken = false, false
	}
	l.mu.Unlock()
	exiting := true // stays set if the task calls runtime.Goexit, which ends this goroutine too
	defer func() {
		l.mu.Lock()
		if l.watchdog.stalled == t {
			l.watchdog.stalled = nil
		}
		if leads = l.current == t; leads {
			l.current = nil
		}
		if leads && exiting {
			go l.work(nil)
		}
		t.suspended()
	}()
	t.resume()
	exiting = false
	return
}

// lead records that the leader is running t. The caller holds mu.
func (l *Loop) lead(t *Task) {
	l.current = t
	w := &l.watchdog
	if w.steps++; w.armed {
		return
	}
	w.armed, w.seen = true, w.steps
	if w.timer == nil {
		w.timer = time.AfterFunc(w.interval, l.check)
	} else {
		w.timer.Reset(w.interval)
	}
}

// check is the watchdog. It replaces a leader that has been in the same step since the previous check. It stops while
// the loop is idle.
func (l *Loop) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.watchdog
	progress := w.steps != w.seen
	w.seen = w.steps
	switch {
	case l.current != nil && !progress:
		w.stalled, w.calm, l.current = l.current, calmIntervals, nil
		go l.work(nil)
	case w.stalled == nil && w.calm > 0:
		w.calm--
	}
	if w.armed = progress || w.calm > 0; w.armed {
		w.timer.Reset(w.interval)
	}
}

// vacate gives up the lead. The caller holds mu.
func (l *Loop) vacate() {
	l.current = nil
	if l.pending() {
		go l.work(nil)
		return
	}
	l.vacant, l.sleeping = true, true
	l.poller.alarm(true)
}

// claim takes the lead if it is vacant, and reports whether it was. The caller holds mu.
func (l *Loop) claim() bool {
	if !l.vacant {
		return false
	}
	l.vacant, l.sleeping = false, false
	l.poller.alarm(false)
	return true
}

// fillVacancy starts a leader if there is none.
func (l *Loop) fillVacancy() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.claim() {
		go l.work(nil)
	}
}

// watch calls notify, with mu held, after each of the given epoll events of a descriptor.
func (l *Loop) watch(fd int, events uint32, notify func(events uint32)) error {
	if l == nil {
		return errors.ErrUnsupported
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return ErrClosed
	}
	if err := l.poller.control(unix.EPOLL_CTL_ADD, fd, events); err != nil {
		return os.NewSyscallError("epoll_ctl", err)
	}
	l.watchers[int32(fd)] = notify
	l.users++
	return nil
}

// forget undoes watch. The descriptor must still be open.
func (l *Loop) forget(fd int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.poller.control(unix.EPOLL_CTL_DEL, fd, 0) // cannot fail for a watched descriptor
	delete(l.watchers, int32(fd))
	l.release()
}
