// Package inflight counts operations in flight, so that a probe can wait for the earlier ones while new ones keep starting.
// An operation costs two atomic additions, and reads no clock.
package inflight

import "sync/atomic"

// Counter counts operations. Its methods are safe for concurrent use and do not block. The zero value is ready for use.
type Counter struct {
	inFlight [2]atomic.Int64
	phase    atomic.Uint32          // the low bit selects the count for new operations
	onIdle   atomic.Pointer[func()] // called when the other count reaches zero
}

// Ticket stands for one operation.
type Ticket uint8

// Begin reports the start of an operation. The caller must pass the result to End.
func (c *Counter) Begin() Ticket {
	t := c.current()
	c.inFlight[t].Add(1)
	return t
}

// End reports the end of an operation.
func (c *Counter) End(t Ticket) {
	if c.inFlight[t].Add(-1) == 0 && t != c.current() {
		c.ended()
	}
}

// Await calls f when all operations in flight have ended. If an operation begins or ends during the call, f may be called
// early, and a later call then waits for the rest. Await must not be called again before f has been called. f must not block.
func (c *Counter) Await(f func()) {
	c.onIdle.Store(&f)
	if before := (c.phase.Add(1) - 1) & 1; c.inFlight[before].Load() == 0 {
		c.ended()
	}
}

func (c *Counter) current() Ticket { return Ticket(c.phase.Load() & 1) }

func (c *Counter) ended() {
	if f := c.onIdle.Swap(nil); f != nil {
		(*f)()
	}
}
