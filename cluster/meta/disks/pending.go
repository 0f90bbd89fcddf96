package disks

import "time"

// WeakeningDelay is the time after which a change that weakens a protection takes effect. It lets administrators react to the
// alert while the protection still holds. There are two ways to wait for it:
//
//   - The present setting stays, and the weaker one is Pending.
//   - The setting changes at once, but deletes nothing before the deadline from Edit.NewDelay. That is for settings that have no
//     single predecessor, such as a new plan for disks that already have backups.
const WeakeningDelay = 24 * time.Hour

// NewDelay returns the deadline that is WeakeningDelay after the command that is being applied.
func (n Edit) NewDelay() Deadline { return n.NewDeadline(WeakeningDelay) }

// Pending is a weaker setting that replaces the present one when Due has passed. The zero value means that no change waits.
type Pending[T any] struct {
	To  T
	Due Deadline
}

// Waits reports whether a change is pending.
func (p Pending[T]) Waits() bool { return !p.Due.IsZero() }

// IsDue reports whether a change is pending, and may take effect at the time now.
func (p Pending[T]) IsDue(s *Catalog, now time.Time) bool { return p.Waits() && s.Passed(p.Due, now) }

// Request makes a setting pending, and reports whether that has begun a delay, for which the caller must alert. The argument same
// tells whether the setting equals p.To. Repeating a request does not restart its delay.
func (p *Pending[T]) Request(n Edit, to T, same bool) (begun bool) {
	if p.Waits() && same {
		return false
	}
	*p = Pending[T]{To: to, Due: n.NewDelay()}
	return true
}

// Take ends the wait, and returns the setting that was pending.
func (p *Pending[T]) Take() T {
	to := p.To
	*p = Pending[T]{}
	return to
}
