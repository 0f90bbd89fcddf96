package peer

import "time"

// drift says how far two clocks may drift apart, as a divisor of the elapsed time: 1 % each way
// (docs/internals/protocol.md, Leases).
const drift = 50

// micros48 is where times on the wire wrap around.
const micros48 = time.Duration(1<<48) * time.Microsecond

// offsets holds a lower bound of the difference between the local clock and a peer's: see the
// package comment. It belongs to one connection's reader.
type offsets struct {
	known bool
	low   time.Duration // local clock - the peer's clock, at least
	at    time.Duration // when that was measured, on the local clock
}

// sample evaluates a ping. This server sent it at t0 and received the answer at now. The peer
// answered in between, at time r of its clock.
func (o *offsets) sample(t0, r, now time.Duration) {
	low := wrap(t0-r) - time.Microsecond // r was rounded down to whole microseconds
	low -= max(0, now-t0) / drift
	if o.known {
		low = max(low, o.low-(now-o.at)/drift)
	}
	*o = offsets{true, low, now}
}

// age returns the greatest possible time since the peer's clock showed sent. Without any sample
// nothing is known, and the message is taken to be as old as possible.
func (o *offsets) age(sent, now time.Duration) time.Duration {
	if !o.known {
		return micros48
	}
	low := o.low - (now-o.at)/drift
	return max(0, wrap(now-sent-low))
}

// wrap converts a difference of two times to the range around zero.
func wrap(d time.Duration) time.Duration {
	d %= micros48
	switch {
	case d >= micros48/2:
		d -= micros48
	case d < -micros48/2:
		d += micros48
	}
	return d
}
