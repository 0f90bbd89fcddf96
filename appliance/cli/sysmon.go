package cli

import (
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// monitorSlack is the timer slack of the Go runtime's monitor thread (sysmon). Timer slack is the time by which
	// the kernel may delay waking a thread.
	//
	// While any goroutine runs, the monitor looks for system calls that block a processor. It tries to do so
	// every 20 us, which the kernel's default slack stretches to 70 us. If hosts send one write at a time,
	// these wakeups cost a fifth of a cluster's CPU time.
	//
	// A larger slack does not delay reads and writes of data, because they release their processors
	// themselves (see package vfs). Other blocking system calls still depend on the monitor, so the slack
	// must not be much larger than this.
	monitorSlack  = time.Millisecond
	defaultSlack  = 50 * time.Microsecond // the kernel's default timer slack
	relaxedMarker = "PETAL_RELAXED"       // set in the environment of the re-executed process
)

// parentDeath is the signal that the process gets when its parent exits, or 0. Linux keeps this setting for
// each thread, and only the first thread has it. It is therefore read while package variables are
// initialized, which happens on that thread.
var parentDeath = func() (signal int32) {
	unix.Syscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0)
	return signal
}()

// relaxMonitor raises the timer slack of the monitor thread to monitorSlack. A thread inherits its slack from
// its creator, and the runtime creates the monitor before any Go code runs. The process therefore increases
// its own slack and executes itself again, with the same process ID and arguments. In the new program,
// tightenThreads restores the default for all threads that run goroutines. If any step fails, nothing
// changes.
func relaxMonitor() {
	if os.Getenv(relaxedMarker) != "" {
		os.Unsetenv(relaxedMarker)
		tightenThreads()
		return
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	now, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || now != int(defaultSlack) {
		return // the user has chosen the slack
	}
	self, err := os.Executable()
	if err != nil || unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(monitorSlack), 0, 0, 0) != nil {
		return
	}
	// only this thread survives the exec, so it needs the setting that the first thread had
	unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(parentDeath), 0, 0, 0)
	unix.Exec(self, os.Args, append(os.Environ(), relaxedMarker+"=1"))
	setSlack() // the exec has failed
}

// setSlack gives the calling thread the kernel's default timer slack.
func setSlack() { unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(defaultSlack), 0, 0, 0) }

// tightenThreads restores the kernel's default slack for the threads that currently run goroutines. Threads that
// they create later inherit it. The runtime's own one or two threads keep the monitor's slack. The threads that
// run goroutines need the default, because they sleep briefly before they steal work from each other. More slack
// would prolong that sleep, and so delay the work.
func tightenThreads() {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return
	}
	var all, over sync.WaitGroup
	all.Add(len(threads))
	for range threads {
		over.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			setSlack()
			all.Done()
			all.Wait() // forces each goroutine onto a separate thread
		})
	}
	over.Wait()
	setSlack()
}
