package cluster

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/times"
)

// virtual runs a test in virtual time, which advances only while all of the test's goroutines wait. No lease
// lapses because the machine is slow. A loop that polls without waiting stops the clock.
func virtual(t *testing.T, f func(*testing.T)) {
	t.Helper()
	// Pebble pools objects with channels, and a channel must not be used outside its synctest bubble. Two
	// collections empty every sync.Pool.
	defer func() {
		runtime.GC()
		runtime.GC()
	}()
	synctest.Test(t, f)
}

// virtualClock is the clock of the bubble in which it is created. times.Real would ask the kernel.
type virtualClock struct{ began time.Time }

func (c virtualClock) Now() time.Duration { return time.Since(c.began) }

// AfterFunc never creates a timer that has already expired. The runtime would run it on the calling
// goroutine, and the race detector of Go 1.26 uses one context for all timers of a bubble. It crashes if two
// goroutines use that at the same time.
func (c virtualClock) AfterFunc(d time.Duration, f func()) times.Timer {
	return time.AfterFunc(max(d, 1), f)
}
