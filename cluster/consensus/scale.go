package consensus

import (
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
)

// scaling makes Config.Times follow the time scale in the applied state. docs/internals/protocol.md explains
// why the steps of a change are safe.
type scaling struct {
	configured times.Times // Config.Times as it was passed to Open
	scales     times.Scales
	step       uint64
	since      time.Duration // when this process applied the step
	sentAfter  time.Duration // requests sent before this time were too old when the step was applied
}

// followScale updates the group's intervals. It must be called whenever the applied state may have changed
// the scale. The call must come before the lock is released, and before anything else is derived from that
// state.
func (g *Group) followScale() {
	x, old := &g.scale, g.cfg.Times
	scales, step := g.view.TimeScales()
	if scales == x.scales && step == x.step {
		return
	}
	if x.configured == (times.Times{}) {
		x.configured, x.sentAfter = old, g.now()-old.Lease
	}
	x.scales, x.step, x.since, x.sentAfter = scales, step, g.now(), max(x.sentAfter, g.now()-old.Lease)
	g.cfg.Times = x.configured.Under(scales)
	if g.cfg.Times.Tick < old.Tick && g.timer != nil && g.timer.Stop() {
		g.timer = g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, g.tick)
	}
}

// tooOld reports whether a request was already older than a lease when the scale last changed.
func (x *scaling) tooOld(age, now time.Duration) bool { return x.step > 0 && now-age < x.sentAfter }

// nextStep returns the command for the next step of a change of the time scale, or nil if no step is due. The
// caller must be the leader, and must have applied the entries of earlier leaders. The second argument is the
// time of its election.
func (x *scaling) nextStep(now, elected time.Duration) *metapb.Command {
	var due time.Duration
	switch s := x.scales; {
	case s.Former != 0: // an earlier leader may have granted leases of the former scale until this leader was elected
		due = max(x.since, elected) + drainTime(x.configured.At(s.Former))
	case s.Next > s.Current: // the scale grows; all serving nodes must first begin to remember operations for longer (R12)
		due = x.since + drainTime(x.configured.At(s.Current))
	case s.Next != 0: // the scale shrinks; pings must first become more frequent, which happens when their running timers expire
		due = x.since + 2*x.configured.At(s.Current).Renewal
	default:
		return nil
	}
	if now < due {
		return nil
	}
	return meta.Command(&metapb.AdvanceTimeScale{Step: x.step})
}

// drainTime returns how long to wait until the present leases have expired and no command that began during
// them can take effect any more. A command can take effect until Times.Command plus Times.Admission have passed.
// These two intervals may differ between nodes, but times.Check limits their sum to three lease times.
func drainTime(t times.Times) time.Duration { return t.Guard + 3*t.Lease }
