package times

import (
	"sync"
	"testing"
	"time"

	"petal/tools/testenv"
)

func TestRealNeverGoesBack(t *testing.T) {
	var c Real
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			last := c.Now()
			for range 10000 {
				now := c.Now()
				if now < last {
					t.Errorf("%v after %v", now, last)
					return
				}
				last = now
			}
		})
	}
	wg.Wait()
}

// TestRealIsBootTime checks that Now lies between two readings of CLOCK_BOOTTIME, also after the clocks have
// diverged as they do during a suspension.
func TestRealIsBootTime(t *testing.T) {
	check := func(when string) {
		t.Helper()
		before := bootTime()
		now := Real{}.Now()
		after := bootTime()
		if now < before-leapMax || now > after+leapMax {
			t.Errorf("%s: %v is not between %v and %v", when, now, before, after)
		}
	}
	check("at first")
	o := offset.Load()
	// As if it had slept an hour since the offset was read.
	offset.Store(&ahead{boot: o.boot - time.Hour, skew: o.skew - time.Hour})
	check("after a suspension")
	// As if the clock had been set back: nothing changes.
	o = offset.Load()
	offset.Store(&ahead{boot: o.boot, skew: o.skew + time.Hour})
	check("after the clock was set")
}

// TestStallIsNoSuspension checks that a thread that stalls between the readings of two clocks does not put Real ahead.
func TestStallIsNoSuspension(t *testing.T) {
	testenv.PastLoss(t)
	const suspended = time.Hour
	for _, c := range []struct {
		name   string
		cost   time.Duration // of each reading
		stalls map[int]bool  // the readings before which a second passes
	}{
		{"no stall", time.Microsecond, nil},
		{"before BOOTTIME", time.Microsecond, map[int]bool{2: true}},
		{"after BOOTTIME", time.Microsecond, map[int]bool{3: true}},
		{"in three attempts", time.Microsecond, map[int]bool{2: true, 5: true, 8: true}},
		{"slow system calls", 5 * time.Millisecond, map[int]bool{2: true}},
	} {
		now, readings := time.Duration(0), 0
		mono := func() time.Duration {
			now += c.cost
			if readings++; c.stalls[readings] {
				now += time.Second
			}
			return now
		}
		if got := measureOffset(mono, func() time.Duration { return mono() + suspended }); got < suspended || got > suspended+c.cost {
			t.Errorf("%s: the offset is %v, want %v", c.name, got, suspended)
		}
	}
}

func BenchmarkRealNow(b *testing.B) {
	for range b.N {
		Real{}.Now()
	}
}
