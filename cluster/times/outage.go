package times

import "time"

// GiveUp returns how long a drive must fail to read a block before the block counts as lost. Unlike a wrong checksum, a
// read error is often temporary; the cause may be a loose cable, for example. A drive that reads nothing at all fails
// its brick within this time, so only bad sectors are ever given up. A time scale below 1 does not shorten the
// time, because it does not make drives recover sooner.
func (t Times) GiveUp() time.Duration { return max(t.Replace, Default().Replace) }

// Outage measures how long the attempts to read some data have ended with errors of a drive. Whatever would free that
// data or declare it lost must wait while Passing returns true. The zero value is ready for use. It is not safe for
// concurrent use.
type Outage struct {
	failing bool
	since   time.Duration
}

// Passing records whether a drive has failed an attempt that ended at the time now. It reports whether the attempt must
// be repeated, because it has failed and the errors have not yet lasted for t.GiveUp.
func (o *Outage) Passing(failed bool, now time.Duration, t Times) bool {
	if !o.failing {
		o.since = now
	}
	o.failing = failed
	return failed && now-o.since < t.GiveUp()
}
