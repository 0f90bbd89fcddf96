package times

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Real is the machine's clock.
//
// A lease must expire even while the machine is suspended, so Real follows CLOCK_BOOTTIME. Reading that clock
// costs a system call, whereas time.Now reads CLOCK_MONOTONIC and CLOCK_REALTIME without one. Real therefore
// reads MONOTONIC and adds its offset from BOOTTIME, which changes only during a suspension. A suspension
// also makes REALTIME jump ahead of MONOTONIC, so Real measures the offset again whenever it sees such a
// jump. Setting the clock causes a jump too, which is harmless.
type Real struct{}

var _ Clock = Real{}

// leapMax is the largest jump of REALTIME against MONOTONIC that is ignored.
const leapMax = time.Millisecond

// ahead is a measurement of the offsets between the clocks. The field boot is BOOTTIME minus the monotonic
// time since base, and never decreases. The field skew is how far REALTIME had diverged from MONOTONIC at the
// time of the measurement.
type ahead struct{ boot, skew time.Duration }

var (
	base   = time.Now()
	offset atomic.Pointer[ahead]
)

func init() { offset.Store(&ahead{boot: measureOffset(monotonic, bootTime)}) }

// Now returns the equivalent of CLOCK_BOOTTIME.
func (Real) Now() time.Duration {
	now := time.Now()
	mono := now.Sub(base)
	skew := time.Duration(now.UnixNano()-base.UnixNano()) - mono
	o := offset.Load()
	if d := skew - o.skew; d < -leapMax || d > leapMax {
		o = o.renew(skew)
	}
	return mono + o.boot
}

// renew measures the offset between BOOTTIME and MONOTONIC again. That also happens without a jump, if a thread is
// preempted between the two readings of time.Now.
func (o *ahead) renew(skew time.Duration) *ahead {
	boot := measureOffset(monotonic, bootTime)
	for {
		n := &ahead{boot: max(o.boot, boot), skew: skew}
		if offset.CompareAndSwap(o, n) {
			return n
		}
		o = offset.Load()
	}
}

// measureOffset returns how far the clock boot is ahead of the clock mono, or slightly more.
//
// The time between the two readings is added to the result, and Real leaps forward by it. A leader would then
// consider a lease expired that its holder still uses (R6). So measureOffset discards readings between which the thread
// was stalled. Its tolerance doubles with each attempt, so that it also ends where system calls are very slow.
func measureOffset(mono, boot func() time.Duration) time.Duration {
	for tolerance := leapMax / 10; ; tolerance *= 2 {
		before := mono()
		if now := boot(); mono()-before <= tolerance {
			return now - before
		}
	}
}

func monotonic() time.Duration { return time.Since(base) }

func bootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("times: no CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

// AfterFunc calls f in its own goroutine.
func (Real) AfterFunc(d time.Duration, f func()) Timer { return time.AfterFunc(d, f) }
