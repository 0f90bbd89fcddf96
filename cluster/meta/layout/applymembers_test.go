package layout_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestMove checks that a link keeps enough complete copies throughout a move, and that each configuration has
// a new version.
func TestMove(t *testing.T) {
	s := MovingCluster(t)
	is := func(when string, nodes []placement.NodeID, in, blank, fenced placement.Members) {
		t.Helper()
		l := s.LinkInfo(Moving)
		if !slices.Equal(l.Nodes, nodes) || l.InSync != in || l.Blank != blank || l.Fenced != fenced || !l.Degraded.IsZero() {
			t.Fatalf("%s: %+v", when, l)
		}
	}
	ver := s.Link(Moving).Ver
	next := func(cmd *metapb.Command) {
		t.Helper()
		s = With(t, s, cmd)
		if now := s.Link(Moving).Ver; now != ver+1 {
			t.Fatalf("version %d after %d", now, ver)
		}
		ver++
	}
	next(Added(s, 3))
	is("server 3 comes", []placement.NodeID{1, 2, 3}, 0b011, 0b100, 0)
	Refused(t, s, Added(s, 4), change.ErrInUse, "still being added")
	Refused(t, s, Dropped(s, 1), change.ErrInUse, "the copy on node n1 cannot be removed")
	next(RejoinedCmd(Moving, ver, 2))
	is("it gets what is written", []placement.NodeID{1, 2, 3}, 0b111, 0, 0)
	Refused(t, s, Dropped(s, 1), change.ErrInUse, "the copy on node n1 cannot be removed")
	filled := func(ver uint64) *metapb.Command {
		return meta.Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: ver})
	}
	Refused(t, s, filled(0), change.ErrStale)
	Refused(t, s, filled(ver-1), change.ErrStale)
	s = With(t, s, filled(ver))
	s = With(t, s, Dropped(s, 1))
	is("server 1 is asked to stop", []placement.NodeID{1, 2, 3}, 0b111, 0, 0b001)
	Refused(t, s, Dropped(s, 2), change.ErrInUse, "the copy on node n2 cannot be removed")
	next(ReconfigureCmd(s, Moving, 0b110, 1))
	is("it has gone", []placement.NodeID{0, 2, 3}, 0b110, 0, 0)
	Refused(t, s, RejoinedCmd(Moving, ver, 0), change.ErrNotFound)
	if links := s.LinksOf(1); slices.Contains(links, Moving) {
		t.Errorf("server 1 has links %v", links)
	}
	next(Added(s, 4))
	is("its slot is used again", []placement.NodeID{4, 2, 3}, 0b110, 0b001, 0)
	next(Dropped(s, 4))
	is("who is out of sync goes at once", []placement.NodeID{0, 2, 3}, 0b110, 0, 0)
}

// TestLeavingIsOver checks that a leaving member stays if another member reports missing blocks at the same
// time.
func TestLeavingIsOver(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, Added(s, 3))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 2))
	ver := s.Link(Moving).Ver
	s = With(t, s, meta.Command(&metapb.Filled{Gmap: 1, Member: 2, Incarnation: 1, Ver: ver}))
	s = With(t, s, Dropped(s, 1), meta.Command(&metapb.FenceConfirm{Gmap: 1, Ver: ver}))
	out := ReconfigureCmd(s, Moving, 0b110, 1)
	With(t, s, out)
	s = With(t, s, RejoinedCmd(Moving, ver, 1))
	Refused(t, s, out, change.ErrStale)
	if l := s.LinkInfo(Moving); l.InSync != 0b111 || l.Filling != 0b010 || l.Fenced|l.Leaving != 0 {
		t.Errorf("it is %+v", l)
	}
}

// TestLastWholeCopy checks that a member out of sync stays while no member is complete, because it may have
// the missing blocks.
func TestLastWholeCopy(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, ReconfigureCmd(s, Moving, 0b01, 0))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 1))
	s = With(t, s, ReconfigureCmd(s, Moving, 0b10, 1)) // the complete member is merely down
	Refused(t, s, Dropped(s, 1), change.ErrInUse, "other copies are complete (0)")
	Refused(t, s, Added(s, 3), change.ErrInvalid, "no member has a complete copy")
}

// TestReplacedBrickIsNoSurvivor checks that a blank member is treated like a new one until it is complete.
func TestReplacedBrickIsNoSurvivor(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, ReconfigureCmd(s, Moving, 0b01, 0))
	s = With(t, s, meta.Command(&metapb.ForceLink{Gmap: 1, Member: 1, AcceptLoss: true, Over: []uint32{1}}))
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 0))
	Refused(t, s, ReconfigureCmd(s, Moving, 0b01, 0), change.ErrInvalid, "has ever had a complete copy")
}

// TestForcedNewcomer checks that an unfinished copy can be forced when all complete ones are lost, and that
// the loss is reported.
func TestForcedNewcomer(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, Added(s, 3))
	force := func(over ...uint32) *metapb.Command {
		return meta.Command(&metapb.ForceLink{Gmap: 1, Member: 2, AcceptLoss: true, Over: over})
	}
	Refused(t, s, force(1, 2), change.ErrInvalid, "the copy on node n3 is invalid: its brick")
	s = With(t, s, RejoinedCmd(Moving, s.Link(Moving).Ver, 2))
	Refused(t, s, force(1), change.ErrInvalid, "all its copies are complete")
	s = With(t, s, force(1, 2))
	if l := s.LinkInfo(Moving); l.InSync != 0b100 || l.Blank != 0b011 || l.Coming != 0 {
		t.Errorf("%+v", l)
	}
	if e := s.Events()[len(s.Events())-1]; e.Kind != "loss" {
		t.Errorf("the last event is %+v", e)
	}
}

// TestWhoTakesData checks that witnesses and draining nodes get no copies, and that no data moves before all
// nodes support that.
func TestWhoTakesData(t *testing.T) {
	s := MovingCluster(t)
	drain := func(name string, off bool) *metapb.Command {
		return meta.Command(&metapb.Drain{Name: name, Off: off})
	}
	Refused(t, s, drain("n9", false), change.ErrNotFound)
	drained := With(t, s, drain("n3", false))
	Refused(t, drained, Added(s, 3), change.ErrInvalid, "n3 accepts no data")
	if again := With(t, drained, drain("n3", false)); len(again.Events()) != len(drained.Events()) {
		t.Error("it is drained twice")
	}
	if g := With(t, drained, DiskOf("b", 2, "mirror")); slices.Contains(g.Holders(g.Family(g.Disk("b").Family).GMap), 3) {
		t.Error("a new disk lies on a server that is drained")
	}
	With(t, drained, drain("n3", true), Added(s, 3))
	Refused(t, AtRelease(drained, 3), startOf(4, 2), change.ErrInvalid, "uses features of petal 0.2") // it would place new disks on n3
	witness := JoinCmd("w", nil)
	witness.GetJoin().Kind = metapb.NodeKind_WITNESS
	Refused(t, With(t, s, witness), Added(s, 5), change.ErrInvalid, "w accepts no data")
	Refused(t, With(t, s, witness), drain("w", false), change.ErrInvalid, "holds no data")
	Refused(t, s, Added(s, 9), change.ErrNotFound)
	Refused(t, s, Added(s, 2), change.ErrExists)

	old := Clone(s)
	v := *old.Node(4)
	v.Release = 2
	SetNode(old, &v)
	Refused(t, old, Added(s, 3), change.ErrInvalid, "this feature needs petal 0.2 on all nodes: upgrade n4 first")
	s = AtRelease(s, 3)
	With(t, s, startOf(4, 2))
	Refused(t, With(t, s, Added(s, 3)), startOf(4, 2), change.ErrInvalid, "uses features of petal 0.2")
}

// TestLastHolderOfADeletedDisk checks that a deleted disk is forgotten when the last node that had to free it
// leaves its links.
func TestLastHolderOfADeletedDisk(t *testing.T) {
	s := MovingCluster(t)
	s = With(t, s, DiskOf("b", 2, "stripe"), DeleteCmd("a")) // 1.1 of 2 and 1 stays as it is
	family := uint32(2)
	freed := func(server uint32) *metapb.Command {
		return meta.Command(&metapb.FamilyFreed{Family: family, Holder: server})
	}
	s = With(t, s, Added(s, 3), freed(1), freed(2))
	if s.Family(placement.Family(family)) == nil {
		t.Fatal("server 3 may have some of it")
	}
	s = With(t, s, Dropped(s, 3))
	if s.Family(placement.Family(family)) != nil || s.GMap(1) != nil || s.Link(Moving).Ver != 0 {
		t.Error("a deleted disk that nobody has anything of is still known")
	}
}

func TestRebalanceSwitch(t *testing.T) {
	s := MovingCluster(t)
	off := With(t, s, meta.Command(&metapb.Rebalance{Off: true}))
	back, err := Decode(Encode(off))
	if err != nil || !s.Rebalances() || off.Rebalances() || back.Rebalances() {
		t.Errorf("%v, then %v, then %v: %v", s.Rebalances(), off.Rebalances(), back.Rebalances(), err)
	}
}

// TestOneWordOfManyLinks checks that one command can cover many links, and that its outdated parts do not
// affect the others.
func TestOneWordOfManyLinks(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 4
	s := With(t, ClusterOf(t, 2), c)
	for _, id := range s.Links() {
		m, _ := s.MemberOf(id, 2)
		s = With(t, s, ReconfigureCmd(s, id, placement.Members(0b11).Without(m), 1-m))
	}
	word := func(position uint32, old uint64) *metapb.Rejoined {
		id := placement.LinkID{GMap: 1, Position: position}
		m, _ := s.MemberOf(id, 2)
		return &metapb.Rejoined{Gmap: 1, Position: position, Ver: s.Link(id).Ver - old, Member: uint32(m)}
	}
	first := word(0, 1)
	Refused(t, s, meta.Command(first), change.ErrStale)
	first.More = []*metapb.Rejoined{word(1, 0), word(2, 1), word(3, 0)}
	n := With(t, s, meta.Command(first))
	for p, in := range []int{1, 2, 1, 2} {
		if got := n.Link(placement.LinkID{GMap: 1, Position: uint32(p)}).InSync.Len(); got != in {
			t.Errorf("link %d has %d in sync, want %d", p, got, in)
		}
	}
}
