package times

import (
	"cmp"
	"strconv"
	"sync/atomic"
	"time"
)

// Permille is a time scale in thousandths of the default. The value 0 means that no scale is set.
type Permille uint32

// The limits of a time scale.
const (
	MinScale Permille = 100
	MaxScale Permille = 100_000
)

// Factor returns the scale as a multiple of the default.
func (p Permille) Factor() float64 { return float64(p) / 1000 }

func (p Permille) String() string { return strconv.FormatFloat(p.Factor(), 'f', -1, 64) }

// Permille returns the scale of t, which is defined by its lease.
func (t Times) Permille() Permille {
	return Permille(1000 * float64(t.Lease) / float64(Default().Lease))
}

// At returns intervals with the proportions of t and the scale p. If p is 0, it returns t.
func (t Times) At(p Permille) Times {
	if p == 0 || p == t.Permille() {
		return t
	}
	lease, own := Default().Lease/1000*time.Duration(p), t.Lease
	for _, d := range t.all() {
		*d = time.Duration(float64(*d)/float64(own)*float64(lease) + 0.5)
	}
	return t
}

// HostTimeout returns how long an initiator must wait before it resends a command over another path, after
// losing the first path (R13). Until then the original command may still take effect: a node may resend it
// for t.Command, and another node may accept it for t.Admission after that.
func (t Times) HostTimeout() time.Duration { return t.Command + t.Admission }

// Scales holds the time scale of a cluster, and the other scales that its nodes may use during a change.
// docs/internals/protocol.md explains the steps of a change.
type Scales struct {
	Current Permille // for new leases and commands
	Next    Permille // becomes Current when all nodes are prepared for it; 0 if none
	Former  Permille // leases and commands of this scale may still exist; 0 if none
}

// Changing reports whether a change is in progress.
func (s Scales) Changing() bool { return s.Next != 0 || s.Former != 0 }

// Longest returns the largest of the scales.
func (s Scales) Longest() Permille { return max(s.Current, s.Next, s.Former) }

// Under returns the intervals that a node uses if t is its configuration and s holds the cluster's scales.
// During a change of the scale, two kinds of intervals differ from those of the current scale. Guard is long
// enough for leases that were granted under the former scale. Periodic messages are sent often enough for the
// timeouts of all the scales.
func (t Times) Under(s Scales) Times {
	out, fastest := t.At(s.Current), t.At(min(s.Current, cmp.Or(s.Next, s.Current), cmp.Or(s.Former, s.Current)))
	out.Guard = t.At(max(s.Current, s.Former)).Guard
	out.Renewal, out.Collect, out.Tick, out.Heartbeat = fastest.Renewal, fastest.Collect, fastest.Tick, fastest.Heartbeat
	return out
}

// Source provides intervals that may change at any time, so callers must not store the results. Its methods
// are safe for concurrent use. A Times is a Source that never changes.
type Source interface {
	// Current returns the intervals for leases, commands and timeouts that begin now.
	Current() Times
	// Longest returns the longest intervals that any node may be using. It determines how long a node
	// must remember an operation (R12), and how long an abandoned command may still take effect (R13).
	Longest() Times
	// TooOld reports whether a head must refuse an operation because of its age, which is the time since it was
	// sent (R13). The argument "now" is the current time of the node's Clock.
	TooOld(age, now time.Duration) bool
}

// Current implements Source.
func (t Times) Current() Times { return t }

// Longest implements Source.
func (t Times) Longest() Times { return t }

// TooOld implements Source.
func (t Times) TooOld(age, _ time.Duration) bool { return age > t.Admission }

// Follower is the Source of a node, which follows the scale of the cluster.
type Follower struct {
	configured Times
	now        atomic.Pointer[followed]
}

type followed struct {
	scales           Scales
	current, longest Times
	sentAfter        time.Duration // operations sent before this time were already too old when the scale last changed
}

// NewFollower returns a Follower that provides the configured intervals until Follow is called.
func NewFollower(configured Times) *Follower {
	f := &Follower{configured: configured}
	f.now.Store(&followed{current: configured, longest: configured, sentAfter: -1 << 63})
	return f
}

// Follow adopts the scales of a new cluster state, and reports whether they have changed. The argument "now" is the
// current time of the node's Clock. Calls must not overlap.
func (f *Follower) Follow(s Scales, now time.Duration) bool {
	old := f.now.Load()
	if s == old.scales {
		return false
	}
	f.now.Store(&followed{s, f.configured.Under(s), f.configured.At(s.Longest()), max(old.sentAfter, now-old.current.Admission)})
	return true
}

// Current implements Source.
func (f *Follower) Current() Times { return f.now.Load().current }

// Longest implements Source.
func (f *Follower) Longest() Times { return f.now.Load().longest }

// TooOld implements Source. An operation that was too old under a smaller scale stays too old, because its
// host may have abandoned it.
func (f *Follower) TooOld(age, now time.Duration) bool {
	x := f.now.Load()
	return age > x.current.Admission || now-age < x.sentAfter
}
