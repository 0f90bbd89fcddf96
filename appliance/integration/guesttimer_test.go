package integration

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// repeatTimerSignal sends a guest's kernel the signal of its timer ten times a second, until the kernel has ended.
//
// User-mode Linux 6.1, as Debian compiles it, can lose that signal: unblock_signals disables interrupts two instructions
// before it clears the pending ones. The kernel arms its timer only when it handles the signal, so no sleep and no timeout
// in the guest ends after a loss. The guest then spins in its idle loop, but still answers on the network.
//
// A surplus signal only makes the kernel check its timers. It is fatal before the kernel has set them up.
func repeatTimerSignal(kernel *os.Process) {
	for range time.Tick(100 * time.Millisecond) {
		if kernel.Signal(syscall.SIGALRM) != nil {
			return
		}
	}
}

// TestGuestLosesTimerSignals checks that a guest's sleeps end although its kernel misses signals of its timer.
func TestGuestLosesTimerSignals(t *testing.T) {
	testenv.Long(t)
	g := startGuest(t, needGuests(t), 1)
	g.must(t, `while :; do read -rt 0.001 <>/run/never; echo tick; done >/tmp/ticks &`)
	for range 10 { // the next program that starts a timer sometimes repairs a loss
		if err := dropTimerSignal(g.cmd.Process.Pid); err != nil {
			t.Fatal(err)
		}
		g.must(t, `sleep 0.01`)
	}
}

// dropTimerSignal traces a process until one of its timers expires, and discards that signal.
func dropTimerSignal(pid int) error {
	const fromTimer = -2   // SI_TIMER
	runtime.LockOSThread() // the tracer is a thread
	defer runtime.UnlockOSThread()
	if err := unix.PtraceSeize(pid); err != nil {
		return fmt.Errorf("cannot trace the guest: %w", err)
	}
	for {
		var status unix.WaitStatus
		if _, err := unix.Wait4(pid, &status, unix.WALL, nil); err != nil || !status.Stopped() {
			return errors.Join(errors.New("the guest has ended"), err)
		}
		var info unix.Siginfo
		if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GETSIGINFO, uintptr(pid), 0, uintptr(unsafe.Pointer(&info)), 0, 0); errno != 0 {
			return errno
		}
		if info.Code == fromTimer {
			return unix.PtraceDetach(pid)
		}
		if err := unix.PtraceCont(pid, int(status.StopSignal())); err != nil {
			return err
		}
	}
}
