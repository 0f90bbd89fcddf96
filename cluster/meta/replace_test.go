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
	refused(t, s, Command(c), ErrOld, "have a newer version")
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

// TestReplaceWithFewerBricks checks that a machine with one brick in place of two is warned of the loss of both, and that no link
// waits for a brick once that loss is accepted.
func TestReplaceWithFewerBricks(t *testing.T) {
	s := bricked(t).with(t, Command(&metapb.UpdateDisk{Name: "stripe", Size: new(uint64(1 << 30))})).clone()
	dead := new(*s.Node(1))
	dead.SetBrick(Brick{ID: ID{15: 0x50}, Path: "/a", Confirmed: dead.Incarnation})
	s.nodes[1] = dead
	want := s.ForecastLoss([]placement.Brick{{Server: 1}, {Server: 1, Number: 1}}).String()
	c := &metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: Release}, Dead: 1, DeadIncarnation: dead.Incarnation,
		Bricks: []*metapb.FoundBrick{{Id: append(make([]byte, 15), 0x52), Path: "/a"}}}
	refused(t, s, Command(c), ErrOld, want)
	c.AcceptLoss = true
	if got := s.ForecastReplacement(c).String(); got != want {
		t.Errorf("the forecast is %q, want %q", got, want)
	}
	after := s.with(t, Command(c))
	if bricks := after.Node(1).AllBricks(); len(bricks) != 1 {
		t.Fatalf("the node has the bricks %+v", bricks)
	}
	stripe := after.Disk("stripe")
	for _, id := range after.LinksIn(after.Family(stripe.Family).GMap) {
		if lost := s.LinkNodes(id)[0] == 1; (stripe.Gaps.In(id.Position) != nil) != lost || after.LinkBricks(id)[0].Number != 0 {
			t.Fatalf("link %v is on %v, and the gaps are %v", id, after.LinkBricks(id), stripe.Gaps)
		}
	}
}
