package admin

import (
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/placement"
)

// TestMoves checks the moves that are reported during a drain and after a failure.
func TestMoves(t *testing.T) { synctest.Test(t, checkMoves) }

func checkMoves(t *testing.T) {
	agree := stateMachine(t)
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), create("two", 1, "mirror"), create("three", 2, "mirror3"))
	copying := map[placement.NodeID]query.CopyProgress{1: {Used: 500}, 2: {Used: 500}, 3: {Used: 500}} // 100 bytes per link
	says := func(s *meta.State, now time.Time, from string, links int) {
		t.Helper()
		got, bytes := 0, uint64(0)
		for _, m := range sumMoves(s, control.Moves(s, now), copying) {
			if m.From == from && m.To != from && m.To != "" {
				got, bytes = got+m.Links, bytes+m.Bytes
			}
		}
		if got != links || bytes != uint64(100*links) {
			t.Errorf("%d links with %d bytes go from %s, want %d", got, bytes, from, links)
		}
	}
	says(s, time.Now(), "n3", 0)

	s = agree(meta.Command(&metapb.Drain{Name: "n3"}), join("n4"), start(4))
	says(s, time.Now(), "n3", len(s.LinksOf(3)))

	// The new copy is added before the old one is removed, so the link has an extra member for a while.
	m := control.Moves(s, time.Now())[0]
	s = agree(meta.Command(&metapb.AddMember{Gmap: m.Link.GMap,
		Position: m.Link.Position, Ver: s.Link(m.Link).Ver, Node: uint32(m.To.Server)}))
	says(s, time.Now(), "n3", len(s.LinksOf(3)))

	// The copies of a node that has just gone down do not move yet.
	s = agree(meta.Command(&metapb.Reconfigure{Down: []uint32{2}}))
	says(s, time.Now(), "n2", 0)
}

// TestLinkSize checks that nodes with few links left, or without a complete copy, do not distort the
// estimate.
func TestLinkSize(t *testing.T) {
	l := layout.Link{Config: placement.Config{InSync: placement.Members(0).With(0).With(1).With(2)},
		Nodes: []placement.NodeID{1, 2, 3, 4}, Filling: placement.Members(0).With(2)}
	if got := linkSize(l, map[placement.NodeID]uint64{1: 183 << 20, 2: 8 << 20, 3: 1 << 20, 4: 2 << 20}); got != 8<<20 {
		t.Errorf("the estimate is %d bytes", got)
	}
	if got := linkSize(l, map[placement.NodeID]uint64{1: 5}); got != 5 {
		t.Errorf("with one report, the estimate is %d bytes", got)
	}
}

// TestSpaceObstacle checks that a drain is refused for lack of space only if all nodes have reported theirs.
func TestSpaceObstacle(t *testing.T) {
	member, others := &layout.Node{ID: 1, Name: "n1"}, []*layout.Node{{ID: 2, Name: "n2"}, {ID: 3, Name: "n3"}}
	space := map[placement.NodeID]query.CopyProgress{1: {Used: 100 << 30}, 2: {Available: 60 << 30, Total: 200 << 30},
		3: {Available: 60 << 30, Total: 200 << 30}}
	if why := spaceObstacle(member, others, space); why != "" {
		t.Errorf("100 GiB into 2 x 50: %q", why)
	}
	space[1] = query.CopyProgress{Used: 101 << 30}
	if why := spaceObstacle(member, others, space); why != "it holds 101 GiB, but only 100 GiB is free on n2 and n3" {
		t.Errorf("101 GiB into 2 x 50: %q", why)
	}
	delete(space, 3)
	if why := spaceObstacle(member, others, space); why != "" {
		t.Errorf("with a missing report: %q", why)
	}
}
