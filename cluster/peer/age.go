package peer

import "time"

// Two clocks diverge by at most 1/drift of the elapsed time, because each may run 1 % fast or slow
// (docs/internals/protocol.md, Leases).
const drift = 50

// micros48 is the period after which times on the wire wrap around.
const micros48 = time.Duration(1<<48) * time.Microsecond

// offsets holds a lower bound on the offset between the local clock and a peer's clock (see the package
// comment). Only the connection's reader uses it.
type offsets struct {
	known bool
	low   time.Duration // lower bound on the local clock minus the peer's clock
	at    time.Duration // local time of the measurement
}

// sample records a ping that this node sent at t0 and whose answer arrived at now. The peer answered in
// between, at time r on its own clock.
func (o *offsets) sample(t0, r, now time.Duration) {
	low := wrap(t0-r) - time.Microsecond // r was rounded down to whole microseconds
	low -= max(0, now-t0) / drift
	if o.known {
		low = max(low, o.low-(now-o.at)/drift)
	}
	*o = offsets{true, low, now}
}

// age returns an upper bound on the time since the peer's clock showed the value "sent". Without a sample it
// returns the maximum age.
func (o *offsets) age(sent, now time.Duration) time.Duration {
	if !o.known {
		return micros48
	}
	low := o.low - (now-o.at)/drift
	return max(0, wrap(now-sent-low))
}

// wrap reduces a difference of two times modulo micros48, to the range around zero.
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
