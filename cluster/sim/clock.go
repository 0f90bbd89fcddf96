package sim

import (
	"time"

	"petal/cluster/times"
)

// machineClock is a machine's CLOCK_BOOTTIME. Its rate differs from true time by up to drift.
type machineClock struct {
	e    *engine
	m    *machine
	rate float64       // seconds of this clock per true second
	on   time.Duration // true time when the machine was switched on
	show time.Duration // its reading at that time
	wall time.Time     // CLOCK_REALTIME at that time; clock jumps change it
}

func (c *machineClock) now() time.Duration {
	return c.show + time.Duration(float64(c.e.now-c.on)*c.rate)
}

// realtime returns the machine's CLOCK_REALTIME.
func (c *machineClock) realtime() time.Time { return c.wall.Add(c.now() - c.show) }

// clock is a machine's clock as one process sees it. The timers of a dead process do not fire.
type clock struct {
	c    *machineClock
	life *life
}

var _ times.Clock = (*clock)(nil)

func (c *clock) Now() time.Duration { return c.c.now() }

// AfterFunc implements times.Clock. It never calls f early by this clock.
func (c *clock) AfterFunc(d time.Duration, f func()) times.Timer {
	t := &timer{}
	wait := time.Duration(float64(max(0, d))/c.c.rate) + 1
	c.c.e.after(wait, c.c.m, c.life, func() {
		if t.over {
			return
		}
		t.over = true
		f()
		c.c.m.kick()
	})
	return t
}

type timer struct{ over bool }

func (t *timer) Stop() bool {
	was := t.over
	t.over = true
	return !was
}
