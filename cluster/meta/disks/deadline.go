package disks

import (
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
)

// Clock is a counter of elapsed time that does not depend on any node's calendar. It never runs faster than real
// time. It stops while the cluster is off or has no quorum, and while no deadline is open.
//
// The counter advances in steps. The state announces the length of the next step. A node that has seen the
// announcement waits that long on its monotonic clock, and then proposes Advance. Only the first such command is
// accepted for each step. Every counted interval therefore begins after the previous one has ended, even if
// several nodes measure at the same time. See docs/internals/locks.md.
type Clock struct {
	Count time.Duration // sum of the completed steps
	Step  time.Duration // length of the step in progress; 0 if the clock is stopped

	steps   uint64        // number of completed steps
	horizon time.Duration // the highest count that any deadline waits for
}

// MaxClockStep limits the steps of the Clock. A deadline passes at most two steps late while the cluster runs.
const MaxClockStep = 30 * time.Second

// Clock returns the cluster's clock.
func (s *Catalog) Clock() Clock { return s.clock }

// DeadlinesOpen reports whether the clock has not reached some deadline yet, or a snapshot is locked.
func (s *Catalog) DeadlinesOpen() bool {
	return s.clock.Count < s.clock.horizon || s.snapshots.locked.Len() > 0
}

// SameStep reports whether no step was completed between two values of the clock.
func (c Clock) SameStep(other Clock) bool { return c.steps == other.steps }

// Advance returns the command that completes the step in progress, and announces a step of at most the given
// length. The proposer must have waited for c.Step since it obtained c.
func (c Clock) Advance(next time.Duration) *metapb.Command {
	return command.Wrap(&metapb.AdvanceClock{Steps: c.steps, NextStepMs: uint64(next.Milliseconds())})
}

// CompleteStep completes the step in progress, which stops the clock, and ends the locks whose deadlines have passed.
func (n Edit) CompleteStep(c *metapb.AdvanceClock) error {
	k := &n.clock
	if c.Steps != k.steps {
		return change.Refuse(change.ErrStale, "clock of the deadlines", "another node has advanced it", "")
	}
	k.Count, k.Step, k.steps = k.Count+k.Step, 0, k.steps+1
	n.endLocks()
	return nil
}

// AnnounceStep starts the next step, with at most the length that c requests.
func (n Edit) AnnounceStep(c *metapb.AdvanceClock) {
	k := &n.clock
	k.Step = conv.Duration(c.NextStepMs, time.Millisecond, MaxClockStep)
	if k.Count < k.horizon {
		k.Step = min(k.Step, k.horizon-k.Count)
	}
}

// Deadline is the end of a period that a jump of the nodes' calendars cannot shorten. The zero Deadline has
// always passed.
type Deadline struct {
	At time.Time // the end of the period by the calendar

	length time.Duration
	count  time.Duration // the end of the period by the Clock
}

// NewDeadline returns a deadline that is the given time after the command that is being applied. The step in
// progress does not count, because it began before the command.
func (n Edit) NewDeadline(length time.Duration) Deadline {
	d := Deadline{At: time.UnixMilli(n.UnixMs).UTC().Add(length), length: length, count: n.clock.Count + n.clock.Step + length}
	n.clock.horizon = max(n.clock.horizon, d.count)
	return d
}

// IsZero reports whether d is the zero Deadline.
func (d Deadline) IsZero() bool { return d == Deadline{} }

// Passed reports whether the period has ended, both by the Clock of s and by the calendar time now.
func (s *Catalog) Passed(d Deadline, now time.Time) bool {
	return s.clock.Count >= d.count && d.leftByCalendar(now) == 0
}

// leftByCalendar returns how long the period lasts after now. If now is more than a day before the beginning of
// the period, one of the two dates is wrong, and the result is 0. Otherwise a node whose calendar is years ahead
// would create locks that last for years.
func (d Deadline) leftByCalendar(now time.Time) time.Duration {
	if left := d.At.Sub(now); left > 0 && left <= d.length+24*time.Hour {
		return left
	}
	return 0
}

// ExpectedEnd returns when the deadline will pass if the cluster keeps running, to within about a minute. The result
// is At, unless the Clock has stopped for a while or the calendar has jumped.
func (s *Catalog) ExpectedEnd(d Deadline, now time.Time) time.Time {
	end := now.Add(max(d.count-s.clock.Count, d.leftByCalendar(now)))
	if end.Sub(d.At).Abs() <= 4*MaxClockStep {
		return d.At
	}
	return end.UTC().Truncate(time.Second)
}

// before reports whether d ends earlier than other, by the Clock or by the calendar.
func (d Deadline) before(other Deadline) bool { return d.count < other.count || d.At.Before(other.At) }

// Latest returns a deadline that is not before either of the two.
func (d Deadline) Latest(other Deadline) Deadline {
	if d.count < other.count {
		d, other = other, d
	}
	if d.At.Before(other.At) {
		d.At = other.At
	}
	return d
}

// Encode returns the stored form of d, which is nil for the zero Deadline.
func (d Deadline) Encode() *metapb.Deadline {
	if d.IsZero() {
		return nil
	}
	return &metapb.Deadline{AtMs: conv.Millis(d.At), LengthMs: d.length.Milliseconds(), CountMs: d.count.Milliseconds()}
}

// DecodeDeadline is the inverse of Deadline.Encode.
func DecodeDeadline(p *metapb.Deadline) Deadline {
	const ms = time.Millisecond
	return Deadline{At: conv.Time(p.GetAtMs()), length: time.Duration(p.GetLengthMs()) * ms, count: time.Duration(p.GetCountMs()) * ms}
}

func (c Clock) encode() *metapb.Clock {
	if c == (Clock{}) {
		return nil
	}
	return &metapb.Clock{CountMs: c.Count.Milliseconds(), StepMs: c.Step.Milliseconds(), Steps: c.steps, HorizonMs: c.horizon.Milliseconds()}
}

func clockOf(p *metapb.Clock) Clock {
	const ms = time.Millisecond
	return Clock{Count: time.Duration(p.GetCountMs()) * ms, Step: time.Duration(p.GetStepMs()) * ms,
		steps: p.GetSteps(), horizon: time.Duration(p.GetHorizonMs()) * ms}
}
