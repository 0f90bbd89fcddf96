package meta

import (
	"slices"
	"testing"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// These tests use a mirrored disk whose link 1.0 is on the first two of four nodes.
var moving = placement.LinkID{GMap: 1}

func added(s *State, server uint32) *metapb.Command {
	return Command(&metapb.AddMember{Gmap: moving.GMap, Position: moving.Position, Ver: s.Link(moving).Ver, Node: server})
}

func dropped(s *State, server uint32) *metapb.Command {
	return Command(&metapb.DropMember{Gmap: moving.GMap, Position: moving.Position, Ver: s.Link(moving).Ver, Node: server})
}

func movingCluster(t *testing.T) *State {
	t.Helper()
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	for _, name := range []string{"n3", "n4"} {
		s = s.with(t, join(name, nil), start(int(s.nextNode)))
	}
	return s
}

// TestMove checks that a link keeps enough complete copies throughout a move, and that each configuration has
// a new version.
func TestMove(t *testing.T) {
	s := movingCluster(t)
	is := func(when string, nodes []placement.NodeID, in, blank, fenced placement.Members) {
		t.Helper()
		l := s.LinkInfo(moving)
		if !slices.Equal(l.Nodes, nodes) || l.InSync != in || l.Blank != blank || l.Fenced != fenced || !l.Degraded.IsZero() {
			t.Fatalf("%s: %+v", when, l)
		}
	}
	ver := s.Link(moving).Ver
	next := func(cmd *metapb.Command) {
		t.Helper()
		s = s.with(t, cmd)
		if now := s.Link(moving).Ver; now != ver+1 {
			t.Fatalf("version %d after %d", now, ver)
		}
		ver++
	}
	next(added(s, 3))
	is("server 3 comes", []placement.NodeID{1, 2, 3}, 0b011, 0b100, 0)
	refused(t, s, added(s, 4), ErrInUse, "still being added")
	refused(t, s, dropped(s, 1), ErrInUse, "the copy on node n1 cannot be removed")
	next(rejoined(moving, ver, 2))
	is("it gets what is written", []placement.NodeID{1, 2, 3}, 0b111, 0, 0)
	refused(t, s, dropped(s, 1), ErrInUse, "the copy on node n1 cannot be removed")
	filled := func(ver uint64) *metapb.Command {
		return Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: ver})
	}
	refused(t, s, filled(0), ErrStale)
	refused(t, s, filled(ver-1), ErrStale)
	s = s.with(t, filled(ver))
	s = s.with(t, dropped(s, 1))
	is("server 1 is asked to stop", []placement.NodeID{1, 2, 3}, 0b111, 0, 0b001)
	refused(t, s, dropped(s, 2), ErrInUse, "the copy on node n2 cannot be removed")
	next(reconfigure(s, moving, 0b110, 1))
	is("it has gone", []placement.NodeID{0, 2, 3}, 0b110, 0, 0)
	refused(t, s, rejoined(moving, ver, 0), ErrNotFound)
	if links := s.LinksOf(1); slices.Contains(links, moving) {
		t.Errorf("server 1 has links %v", links)
	}
	next(added(s, 4))
	is("its slot is used again", []placement.NodeID{4, 2, 3}, 0b110, 0b001, 0)
	next(dropped(s, 4))
	is("who is out of sync goes at once", []placement.NodeID{0, 2, 3}, 0b110, 0, 0)
}

// TestDeathDuringAMove checks that a leaving member stays if its copy is needed after all, and that a link
// never continues with only a member that was never complete.
func TestDeathDuringAMove(t *testing.T) {
	type ids = []placement.NodeID
	s := movingCluster(t)
	s = s.with(t, added(s, 3))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 2))
	refused(t, s, reconfigure(s, moving, 0b100, 2), ErrInvalid, "has ever had a complete copy")
	change := func(s *State, live, over ids) string {
		t.Helper()
		ch := situationOf(t, s, live, over).exclude(moving)
		if ch == nil {
			return "nothing"
		}
		return words(Command(&metapb.Reconfigure{Links: []*metapb.LinkChange{ch}}))
	}
	if got := change(s, ids{3}, ids{1, 2}); got != "nothing" {
		t.Errorf("only the newcomer lives: %s", got)
	}
	if got := change(s, ids{2, 3}, ids{1}); got != "1.0 v3 in 110 head 1" {
		t.Errorf("one of the two that have everything lives: %s", got)
	}
	fence := func(m uint32) *metapb.Command {
		return Command(&metapb.Fence{Gmap: 1, Ver: s.Link(moving).Ver, Member: m})
	}
	stopped := s.with(t, fence(1), Command(&metapb.FenceConfirm{Gmap: 1, Ver: s.Link(moving).Ver, Member: 1}))
	if got := change(stopped, ids{2, 3}, ids{1}); got != "1.0 v3 in 110 head 1" {
		t.Errorf("the last that has everything was to leave: %s", got)
	}
	refused(t, stopped, fence(0), ErrInvalid, "only up-to-date copy")
	s = s.with(t, Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: s.Link(moving).Ver}))
	s = s.with(t, dropped(s, 1))
	asked, confirmed := s, s.with(t, Command(&metapb.FenceConfirm{Gmap: 1, Ver: s.Link(moving).Ver}))
	for _, c := range []struct {
		name       string
		s          *State
		live, over ids
		want       string
		servers    ids
	}{
		{"it has not stopped yet", asked, ids{1, 2, 3}, nil, "nothing", nil},
		{"it has", confirmed, ids{1, 2, 3}, nil, "1.0 v3 in 110 head 1", ids{0, 2, 3}},
		{"it has died", asked, ids{2, 3}, ids{1}, "1.0 v3 in 110 head 1", ids{0, 2, 3}},
		{"another has died", confirmed, ids{1, 3}, ids{2}, "1.0 v3 in 101 head 0", ids{1, 2, 3}},
		{"another may have died", confirmed, ids{1, 3}, nil, "1.0 v3 in 111 head 0", ids{1, 2, 3}},
		{"both have died", asked, ids{3}, ids{1, 2}, "1.0 v3 in 100 head 2", ids{1, 2, 3}},
	} {
		if got := change(c.s, c.live, c.over); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
		if c.want == "nothing" {
			continue
		}
		r := &metapb.Reconfigure{Links: []*metapb.LinkChange{situationOf(t, c.s, c.live, c.over).exclude(moving)}}
		l := c.s.with(t, Command(r)).LinkInfo(moving)
		if !slices.Equal(l.Nodes, c.servers) || l.Fenced|l.Leaving != 0 {
			t.Errorf("%s: then it is %+v", c.name, l)
		}
	}
}

// TestLeavingIsOver checks that a leaving member stays if another member reports missing blocks at the same
// time.
func TestLeavingIsOver(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, added(s, 3))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 2))
	ver := s.Link(moving).Ver
	s = s.with(t, Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: ver}))
	s = s.with(t, dropped(s, 1), Command(&metapb.FenceConfirm{Gmap: 1, Ver: ver}))
	out := reconfigure(s, moving, 0b110, 1)
	s.with(t, out)
	s = s.with(t, rejoined(moving, ver, 1))
	refused(t, s, out, ErrStale)
	if l := s.LinkInfo(moving); l.InSync != 0b111 || l.Filling != 0b010 || l.Fenced|l.Leaving != 0 {
		t.Errorf("it is %+v", l)
	}
}

// TestLastWholeCopy checks that a member out of sync stays while no member is complete, because it may have
// the missing blocks.
func TestLastWholeCopy(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, reconfigure(s, moving, 0b01, 0))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 1))
	s = s.with(t, reconfigure(s, moving, 0b10, 1)) // the complete member is merely down
	refused(t, s, dropped(s, 1), ErrInUse, "other copies are complete (0)")
	refused(t, s, added(s, 3), ErrInvalid, "no member has a complete copy")
}

// TestNewcomerGoesFirst checks that, of two incomplete members that cannot reach each other, the new one is
// fenced, whichever complains.
func TestNewcomerGoesFirst(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, added(s, 3))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 2))
	s = s.with(t, reconfigure(s, moving, 0b110, 1))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 1))
	for _, c := range []Complaint{{From: 2, About: 1, By: 3, On: 2}, {From: 1, About: 2, By: 2, On: 3}} {
		c.Link, c.Ver = moving, s.Link(moving).Ver
		if f := situationOf(t, s, []placement.NodeID{1, 2, 3, 4}, nil, c).fence(); f.GetMember() != 2 {
			t.Errorf("%d complains of %d: %v", c.By, c.On, f)
		}
	}
}

// TestReplacedBrickIsNoSurvivor checks that a blank member is treated like a new one until it is complete.
func TestReplacedBrickIsNoSurvivor(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, reconfigure(s, moving, 0b01, 0))
	s = s.with(t, Command(&metapb.ForceLink{Gmap: 1, Member: 1, AcceptLoss: true, Over: []uint32{1}}))
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 0))
	refused(t, s, reconfigure(s, moving, 0b01, 0), ErrInvalid, "has ever had a complete copy")
}

// TestForcedNewcomer checks that an unfinished copy can be forced when all complete ones are lost, and that
// the loss is reported.
func TestForcedNewcomer(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, added(s, 3))
	force := func(over ...uint32) *metapb.Command {
		return Command(&metapb.ForceLink{Gmap: 1, Member: 2, AcceptLoss: true, Over: over})
	}
	refused(t, s, force(1, 2), ErrInvalid, "the copy on node n3 is invalid: its brick")
	s = s.with(t, rejoined(moving, s.Link(moving).Ver, 2))
	refused(t, s, force(1), ErrInvalid, "all its copies are complete")
	s = s.with(t, force(1, 2))
	if l := s.LinkInfo(moving); l.InSync != 0b100 || l.Blank != 0b011 || l.Coming != 0 {
		t.Errorf("%+v", l)
	}
	if e := s.events[len(s.events)-1]; e.Kind != "loss" {
		t.Errorf("the last event is %+v", e)
	}
}

// TestWhoTakesData checks that witnesses and draining nodes get no copies, and that no data moves before all
// nodes support that.
func TestWhoTakesData(t *testing.T) {
	s := movingCluster(t)
	drain := func(name string, off bool) *metapb.Command {
		return Command(&metapb.Drain{Name: name, Off: off})
	}
	refused(t, s, drain("n9", false), ErrNotFound)
	drained := s.with(t, drain("n3", false))
	refused(t, drained, added(s, 3), ErrInvalid, "n3 accepts no data")
	if again := drained.with(t, drain("n3", false)); len(again.events) != len(drained.events) {
		t.Error("it is drained twice")
	}
	if g := drained.with(t, diskOf("b", 2, "mirror")); slices.Contains(g.Holders(g.Family(g.Disk("b").Family).GMap), 3) {
		t.Error("a new disk lies on a server that is drained")
	}
	drained.with(t, drain("n3", true), added(s, 3))
	refused(t, atRelease(drained, 3), startOf(4, 2), ErrInvalid, "uses features of petal 0.2") // it would place new disks on n3
	witness := join("w", nil)
	witness.GetJoin().Kind = metapb.NodeKind_WITNESS
	refused(t, s.with(t, witness), added(s, 5), ErrInvalid, "w accepts no data")
	refused(t, s.with(t, witness), drain("w", false), ErrInvalid, "holds no data")
	refused(t, s, added(s, 9), ErrNotFound)
	refused(t, s, added(s, 2), ErrExists)

	old := s.clone()
	v := *old.nodes[4]
	v.Release = 2
	old.nodes[4] = &v
	refused(t, old, added(s, 3), ErrInvalid, "this feature needs petal 0.2 on all nodes: upgrade n4 first")
	s = atRelease(s, 3)
	s.with(t, startOf(4, 2))
	refused(t, s.with(t, added(s, 3)), startOf(4, 2), ErrInvalid, "uses features of petal 0.2")
}

// TestLastHolderOfADeletedDisk checks that a deleted disk is forgotten when the last node that had to free it
// leaves its links.
func TestLastHolderOfADeletedDisk(t *testing.T) {
	s := movingCluster(t)
	s = s.with(t, diskOf("b", 2, "stripe"), deleteCmd("a")) // 1.1 of 2 and 1 stays as it is
	family := uint32(2)
	freed := func(server uint32) *metapb.Command {
		return Command(&metapb.FamilyFreed{Family: family, Holder: server})
	}
	s = s.with(t, added(s, 3), freed(1), freed(2))
	if s.Family(placement.Family(family)) == nil {
		t.Fatal("server 3 may have some of it")
	}
	s = s.with(t, dropped(s, 3))
	if s.Family(placement.Family(family)) != nil || s.GMap(1) != nil || s.Link(moving).Ver != 0 {
		t.Error("a deleted disk that nobody has anything of is still known")
	}
}

func TestRebalanceSwitch(t *testing.T) {
	s := movingCluster(t)
	off := s.with(t, Command(&metapb.Rebalance{Off: true}))
	back, err := decode(off.encode())
	if err != nil || !s.Rebalances() || off.Rebalances() || back.Rebalances() {
		t.Errorf("%v, then %v, then %v: %v", s.Rebalances(), off.Rebalances(), back.Rebalances(), err)
	}
}

// TestOneWordOfManyLinks checks that one command can cover many links, and that its outdated parts do not
// affect the others.
func TestOneWordOfManyLinks(t *testing.T) {
	c := diskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 4
	s := clusterOf(t, 2).with(t, c)
	for _, id := range s.Links() {
		m, _ := s.MemberOf(id, 2)
		s = s.with(t, reconfigure(s, id, placement.Members(0b11).Without(m), 1-m))
	}
	word := func(position uint32, old uint64) *metapb.Rejoined {
		id := placement.LinkID{GMap: 1, Position: position}
		m, _ := s.MemberOf(id, 2)
		return &metapb.Rejoined{Gmap: 1, Position: position, Ver: s.Link(id).Ver - old, Member: uint32(m)}
	}
	first := word(0, 1)
	refused(t, s, Command(first), ErrStale)
	first.More = []*metapb.Rejoined{word(1, 0), word(2, 1), word(3, 0)}
	n := s.with(t, Command(first))
	for p, in := range []int{1, 2, 1, 2} {
		if got := n.Link(placement.LinkID{GMap: 1, Position: uint32(p)}).InSync.Len(); got != in {
			t.Errorf("link %d has %d in sync, want %d", p, got, in)
		}
	}
}
