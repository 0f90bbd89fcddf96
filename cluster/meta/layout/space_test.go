package layout_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestBrickSpace checks that the usage of a brick is recorded once all nodes support that.
func TestBrickSpace(t *testing.T) {
	s := ClusterOf(t, 2)
	full := func(server, percent uint32) *metapb.Command {
		return meta.Command(&metapb.BrickSpace{Node: server, Incarnation: s.Node(2).Incarnation, FullPercent: percent})
	}
	s = With(t, s, StartCmd(2))
	events := len(s.Events())
	s = With(t, s, full(2, 95), full(2, 95))
	if got := s.Node(2).Brick(0).Full; got != 95 || len(s.Events()) != events+1 || s.Node(1).Brick(0).Full != 0 {
		t.Errorf("beyond %d %%, %d events", got, len(s.Events())-events)
	}
	Refused(t, s, full(2, 101), change.ErrInvalid)
	stale := full(2, 0)
	stale.GetBrickSpace().Incarnation++
	Refused(t, s, stale, change.ErrStale)
	s.Node(1).Release = 2
	Refused(t, s, full(2, 0), change.ErrInvalid, "upgrade")
}
