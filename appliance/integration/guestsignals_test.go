package integration

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// repeatSignals sends a guest's kernel the signals of its timer and its devices ten times a second, until the kernel has ended.
//
// User-mode Linux 6.1, as Debian compiles it, can lose them: unblock_signals disables interrupts two instructions
// before it clears the pending ones. The kernel arms its timer only when it handles SIGALRM, so no sleep and no timeout
// in the guest ends after that loss. The guest then spins in its idle loop, but still answers on the network.
//
// A surplus signal only makes the kernel check its timers or devices. It is fatal before the kernel has set them up.
func repeatSignals(kernel *os.Process) {
	for range time.Tick(100 * time.Millisecond) {
		if kernel.Signal(unix.SIGALRM) != nil || kernel.Signal(unix.SIGIO) != nil {
			return
		}
	}
}

// TestGuestLosesSignals checks that a guest keeps working although its kernel misses signals.
func TestGuestLosesSignals(t *testing.T) {
	testenv.Long(t)
	g := startGuest(t, needGuests(t), 1)
	g.must(t, `while :; do read -rt 0.001 <>/run/never; done &`)
	for range 10 { // other activity sometimes makes up for a loss
		for _, signal := range []unix.Signal{unix.SIGALRM, unix.SIGIO} {
			g.dropSignal(t, signal, "sleep 0.01; echo awake")
			if out, err := g.await("awake", guestLimit); err != nil {
				t.Fatalf("after the loss of %s: %v\n%s", unix.SignalName(signal), err, out)
			}
		}
	}
}

// dropSignal types a command, and traces the guest's kernel to discard its next signal of one kind.
func (g *guest) dropSignal(t *testing.T, signal unix.Signal, command string) {
	runtime.LockOSThread() // the tracer is a thread
	defer runtime.UnlockOSThread()
	pid := g.cmd.Process.Pid
	if err := unix.PtraceSeize(pid); err != nil {
		t.Fatal("cannot trace the guest: ", err)
	}
	defer unix.PtraceDetach(pid) // this discards the signal that has stopped the kernel
	fmt.Fprintln(g.input, command)
	for {
		var status unix.WaitStatus
		if _, err := unix.Wait4(pid, &status, unix.WALL, nil); err != nil || !status.Stopped() {
			t.Fatalf("the guest has ended with the status %#x: %v", status, err)
		}
		if status.StopSignal() == signal {
			return
		}
		if err := unix.PtraceCont(pid, int(status.StopSignal())); err != nil {
			t.Fatal(err)
		}
	}
}
