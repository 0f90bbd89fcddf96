package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestReplaceDuringUpgrade checks that a dead node of petal 0.2 can be replaced once all others run petal 0.3, and
// that raft must remove it before the new machine counts.
func TestReplaceDuringUpgrade(t *testing.T) {
	s := clusterOf(t, 3).clone()
	s.conf = Conf{Voters: []placement.NodeID{1, 2, 3}}
	runs := func(id placement.NodeID, release uint32) {
		node := *s.nodes[id]
		node.Release = release
		s.nodes[id] = &node
	}
	runs(1, 4)
	runs(2, 3)
	runs(3, 3)
	dead := s.Node(3)
	c := &metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: 4}, Dead: 3, DeadIncarnation: dead.Incarnation}
	refused(t, s, Command(c), ErrInvalid, "upgrade "+s.NameOf(2)+" first")
	runs(2, 4)
	c.Reached = s.Index() + 1
	refused(t, s, Command(c), ErrOld, "have seen changes")
	c.Reached = 0
	s = s.with(t, Command(c))
	if v := s.Node(3); !v.Evicting || !v.Awaited() || s.Release() != 4 {
		t.Fatalf("release %d, %+v", s.Release(), v)
	}
	refused(t, s, Command(c), ErrStale) // the leader has vouched for the previous machine only
	if s = s.ApplyConf(s.Term(), s.Index()+1, Conf{Voters: []placement.NodeID{1, 2}}, nil); s.Node(3).Evicting {
		t.Error("the node is still being evicted after it has left raft")
	}
}
