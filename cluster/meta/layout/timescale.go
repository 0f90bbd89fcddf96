package layout

import (
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
)

// The time scale changes in three steps, and the raft leader waits between them (cluster/consensus/scale.go).
// The table shows the fields of times.Scales after each command:
//
//	                   Current  Next  Former
//	                   old
//	SetTimeScale       old      new           the nodes prepare for the new scale
//	AdvanceTimeScale   new            old     they use the new scale; older leases and commands expire
//	AdvanceTimeScale   new
//
// docs/internals/protocol.md explains why these steps are safe.

// scaleChange is the progress of a change of the time scale.
type scaleChange struct {
	next, former times.Permille
	step         uint64 // counts the commands that have changed the scales
}

// TimeScales returns the time scales that the nodes may be using. The second result changes whenever the
// scales change.
func (s *Layout) TimeScales() (scales times.Scales, step uint64) {
	return times.Scales{Current: times.Permille(s.times), Next: s.scale.next, Former: s.scale.former}, s.scale.step
}

// setTimeScale begins a change of the time scale. It replaces a change that has not taken effect yet.
func (n Edit) setTimeScale(c *metapb.SetTimeScale) error {
	goal, current := times.Permille(c.Permille), times.Permille(n.times)
	next := goal
	if goal == current {
		next = 0
	}
	switch {
	case goal < times.MinScale || goal > times.MaxScale:
		return change.Refuse(change.ErrInvalid, "time scale "+goal.String(), "it is out of range",
			fmt.Sprintf("use a number from %v to %v", times.MinScale, times.MaxScale))
	case current == 0:
		return change.Refuse(change.ErrNotYet, "time scale", "it cannot be changed yet, because no node has reported the current scale to the cluster",
			"restart a node")
	case next == n.scale.next:
		return nil
	}
	n.scale.next = next
	n.scale.step++
	n.Log("cluster.time-scale-set", change.About{}, "the time scale was set to %v", goal)
	return nil
}

// advanceTimeScale takes the next step of a change.
func (n Edit) advanceTimeScale(c *metapb.AdvanceTimeScale) error {
	switch x := n.scale; {
	case c.Step != x.step || x.next == 0 && x.former == 0:
		return change.Refuse(change.ErrStale, "time scale", "another request has changed it", "")
	case x.former != 0:
		n.scale.former = 0
	default:
		n.times, n.scale.next, n.scale.former = uint32(x.next), 0, times.Permille(n.times)
		n.Log("cluster.time-scale-changed", change.About{}, "the time scale has changed from %v to %v", n.scale.former, x.next)
	}
	n.scale.step++
	return nil
}
