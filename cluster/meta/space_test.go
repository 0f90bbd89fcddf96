package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
)

// TestBrickSpace checks that the usage of a brick is recorded once all nodes support that.
func TestBrickSpace(t *testing.T) {
	s := clusterOf(t, 2)
	full := func(server, percent uint32) *metapb.Command {
		return Command(&metapb.BrickSpace{Node: server, Incarnation: s.Node(2).Incarnation, FullPercent: percent})
	}
	s = s.with(t, start(2))
	events := len(s.Events())
	s = s.with(t, full(2, 95), full(2, 95))
	if got := s.Node(2).Brick(0).Full; got != 95 || len(s.Events()) != events+1 || s.Node(1).Brick(0).Full != 0 {
		t.Errorf("beyond %d %%, %d events", got, len(s.Events())-events)
	}
	refused(t, s, full(2, 101), ErrInvalid)
	stale := full(2, 0)
	stale.GetBrickSpace().Incarnation++
	refused(t, s, stale, ErrStale)
	s.nodes[1].Release = 2
	refused(t, s, full(2, 0), ErrInvalid, "upgrade")
}
