package meta_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestReplaceDuringUpgrade checks that a dead node of petal 0.2 can be replaced once all others run petal 0.3, and
// that raft must remove it before the new machine counts.
func TestReplaceDuringUpgrade(t *testing.T) {
	s := Clone(ClusterOf(t, 3))
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1, 2, 3}})
	runs := func(id placement.NodeID, release uint32) {
		node := *s.Node(id)
		node.Release = release
		SetNode(s, &node)
	}
	runs(1, 4)
	runs(2, 3)
	runs(3, 3)
	dead := s.Node(3)
	c := &metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: 4}, Dead: 3, DeadIncarnation: dead.Incarnation}
	Refused(t, s, meta.Command(c), change.ErrInvalid, "upgrade "+s.NameOf(2)+" first")
	runs(2, 4)
	c.Reached = s.Index() + 1
	Refused(t, s, meta.Command(c), change.ErrOld, "have a newer version")
	c.Reached = 0
	s = With(t, s, meta.Command(c))
	if v := s.Node(3); !v.Evicting || !v.Awaited() || s.Release() != 4 {
		t.Fatalf("release %d, %+v", s.Release(), v)
	}
	Refused(t, s, meta.Command(c), change.ErrStale) // the leader has vouched for the previous machine only
	if s = s.ApplyConf(s.Term(), s.Index()+1, layout.Conf{Voters: []placement.NodeID{1, 2}}, nil); s.Node(3).Evicting {
		t.Error("the node is still being evicted after it has left raft")
	}
}

// TestReplaceWithFewerBricks checks that a machine with one brick in place of two is warned of the loss of both, and that no link
// waits for a brick once that loss is accepted.
func TestReplaceWithFewerBricks(t *testing.T) {
	s := Clone(With(t, Bricked(t), meta.Command(&metapb.UpdateDisk{Name: "stripe", Size: new(uint64(1 << 30))})))
	dead := new(*s.Node(1))
	dead.SetBrick(layout.Brick{ID: meta.ID{15: 0x50}, Path: "/a", Confirmed: dead.Incarnation})
	SetNode(s, dead)
	want := s.ForecastLoss([]placement.Brick{{Server: 1}, {Server: 1, Number: 1}}).String()
	c := &metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: change.Release}, Dead: 1, DeadIncarnation: dead.Incarnation,
		Bricks: []*metapb.FoundBrick{{Id: append(make([]byte, 15), 0x52), Path: "/a"}}}
	Refused(t, s, meta.Command(c), change.ErrOld, want)
	c.AcceptLoss = true
	if got := s.ForecastReplacement(c).String(); got != want {
		t.Errorf("the forecast is %q, want %q", got, want)
	}
	after := With(t, s, meta.Command(c))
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

// TestReplaceAtAddressOfAnotherNode checks that a new machine may have the recorded address of another node only if that
// node is down. Two dead nodes that had swapped their addresses could otherwise not be replaced.
func TestReplaceAtAddressOfAnotherNode(t *testing.T) {
	at := func(node uint32, address string) *metapb.Command {
		return meta.Command(&metapb.Start{Node: node, Release: change.Release, Addresses: []string{address}})
	}
	s := With(t, ClusterOf(t, 3), at(2, "b:1"), at(3, "c:1"), DownSince(1, 3))
	dead := s.Node(3)
	replace := meta.Command(&metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: change.Release, Addresses: []string{"b:1"}},
		Dead: 3, DeadIncarnation: dead.Incarnation})
	Refused(t, s, replace, change.ErrInUse, "b:1")
	s = With(t, s, DownSince(1, 2), replace)
	if got := slices.Concat(s.Node(2).Addresses, s.Node(3).Addresses); !slices.Equal(got, []string{"c:1", "b:1"}) {
		t.Errorf("nodes 2 and 3 have the addresses %q", got)
	}
}

// TestBricksAheadOfRecovery checks that a replacement refuses bricks which have seen an entry that a recovery has
// lost, even if another recovery has followed.
func TestBricksAheadOfRecovery(t *testing.T) {
	testenv.PastLoss(t)
	s := ClusterOf(t, 3)
	Alter(s, func(p *metapb.Snapshot) { p.Index = 100 })
	for range 2 {
		var err error
		if s, _, err = s.Recover(1, s, meta.Recovery{Replace: []placement.NodeID{2, 3}}); err != nil {
			t.Fatal(err)
		}
		replace := func(reached uint64) *metapb.Command {
			return meta.Command(&metapb.ReplaceNode{Name: "n2", Machine: &metapb.Join{Name: "n2", Release: change.Release},
				Dead: 2, DeadIncarnation: s.Node(2).Incarnation, Reached: reached})
		}
		With(t, s, replace(100))
		Refused(t, s, replace(101), change.ErrOld, "have a newer version")
	}
}
