package loop

import (
	"fmt"
	"iter"
	"runtime"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// Task is an activity that can wait without blocking its loop. Any goroutine may call Wake. Only the task's owner may
// call the other methods. During Run, the owner is the function passed to Run. At other times any one goroutine may be
// the owner, and Wait blocks that goroutine.
type Task struct {
	loop  *Loop
	phase Phase
	token chan struct{} // holds a pending Wake outside Run; capacity 1

	// These fields belong to the owner, and to the loop while the coroutine is suspended.
	resume   func() (struct{}, bool)
	suspend  func(struct{}) bool // nil outside Run
	waiting  bool                // the coroutine is suspended in Wait
	finished bool                // the coroutine has ended

	// These fields are guarded by Loop.mu.
	done   chan struct{} // closed at the end of Run; nil outside Run
	woken  bool          // a Wake is pending
	parked bool          // the task is waiting, and is not in a list of ready tasks
	next   *Task         // link of a taskList
}

// NewTask returns a task that runs in the given phase of each turn.
func (l *Loop) NewTask(phase Phase) *Task {
	return &Task{loop: l, phase: phase, token: make(chan struct{}, 1)}
}

// Run calls f on the loop, and returns when f has returned. If f panics or calls runtime.Goexit, Run does the same. If
// the loop is nil or closed, Run calls f directly. Run blocks its goroutine, so a task must not call it.
func (t *Task) Run(f func()) {
	var (
		returned bool
		failure  any
	)
	done := t.start(func() {
		defer func() {
			if r := recover(); r != nil {
				failure = fmt.Sprintf("%v\n\n%s", r, debug.Stack())
			}
		}()
		f()
		returned = true
	})
	if done == nil {
		f()
		return
	}
	if <-done; failure != nil {
		panic(failure)
	}
	if !returned {
		runtime.Goexit()
	}
}

// start schedules f as a coroutine, and returns a channel that is closed at its end. It returns nil if there is no
// open loop.
func (t *Task) start(f func()) <-chan struct{} {
	l := t.loop
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil
	}
	l.users++
	t.done, t.finished, t.woken = make(chan struct{}), false, len(t.token) > 0
	if t.woken {
		<-t.token
	}
	t.resume, _ = iter.Pull(func(suspend func(struct{}) bool) {
		t.suspend = suspend
		defer func() { t.suspend, t.finished = nil, true }()
		f()
	})
	t.schedule()
	return t.done
}

// schedule adds the task to the ready tasks. The caller holds Loop.mu.
func (t *Task) schedule() {
	t.parked = false
	t.loop.ready[t.phase].push(t)
	t.loop.interrupt()
}

// suspended decides how the task continues after a step. The caller holds Loop.mu.
func (t *Task) suspended() {
	switch {
	case t.finished:
		close(t.done)
		if t.done, t.resume = nil, nil; t.woken {
			t.wake()
		}
		t.loop.release()
	case t.waiting && !t.woken:
		t.parked = true
	default:
		t.schedule()
	}
}

// Wait returns after a call of Wake, which may have happened at any time since the previous Wait returned. A task may
// be woken for several reasons, so the caller must check its condition again.
func (t *Task) Wait() {
	if t.suspend == nil {
		<-t.token
		return
	}
	t.waiting = true
	t.suspend(struct{}{})
}

// Wake ends the task's current or next Wait. It does not block. If the loop is awake, it needs no system call.
func (t *Task) Wake() {
	if l := t.loop; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
	}
	t.wake()
}

// wake is Wake for a caller that holds Loop.mu.
func (t *Task) wake() {
	if t.done == nil {
		select {
		case t.token <- struct{}{}:
		default:
		}
		return
	}
	if t.woken = true; t.parked {
		t.schedule()
	}
}

// yield lets the other tasks run, and continues in the next turn.
func (t *Task) yield() {
	if t.suspend != nil {
		t.suspend(struct{}{})
	}
}

// Block calls f, which may block for any time, without delaying the loop. Tasks that are ready run first. f must not
// call the task's other methods, except Wake. The caller must not hold a lock that other tasks need.
func (t *Task) Block(f func()) {
	if t.suspend == nil {
		f()
		return
	}
	l := t.loop
	l.mu.Lock()
	if l.current == t && l.pending() {
		l.mu.Unlock()
		t.yield()
		l.mu.Lock()
	}
	if l.current == t {
		l.vacate()
	}
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.claim() {
			l.lead(t)
		}
	}()
	f()
}

// Watch wakes the task whenever more input arrives at a descriptor, such as an eventfd. The caller must call stop
// before it closes the descriptor. Watch fails if the loop is nil or closed.
func (t *Task) Watch(fd int) (stop func(), err error) {
	if err := t.loop.watch(fd, unix.EPOLLIN, func(uint32) { t.wake() }); err != nil {
		return nil, err
	}
	return func() { t.loop.forget(fd) }, nil
}

// taskList is a FIFO queue of tasks.
type taskList struct {
	first, last *Task
	len         int
}

func (q *taskList) push(t *Task) {
	if q.len++; q.first == nil {
		q.first = t
	} else {
		q.last.next = t
	}
	q.last = t
}

func (q *taskList) pop() *Task {
	t := q.first
	if q.first, t.next = t.next, nil; q.first == nil {
		q.last = nil
	}
	q.len--
	return t
}
