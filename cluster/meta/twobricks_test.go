package meta

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// addedOn and droppedFrom are the steps by which a link moves from one brick to another.
func addedOn(s *State, l placement.LinkID, server, brick uint32) *metapb.Command {
	return Command(&metapb.AddMember{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, Node: server, Brick: proto.Uint32(brick)})
}

func droppedFrom(s *State, l placement.LinkID, server, brick uint32) *metapb.Command {
	return Command(&metapb.DropMember{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, Node: server, Brick: proto.Uint32(brick)})
}

func filledNow(s *State, l placement.LinkID, m placement.Member) *metapb.Command {
	return Command(&metapb.Filled{Gmap: l.GMap, Position: l.Position, Member: uint32(m),
		Incarnation: s.Node(s.LinkNodes(l)[m]).Incarnation, Ver: s.Link(l).Ver})
}

// on returns a link of a placement that is on brick 0 of node 1.
func on(t *testing.T, s *State, gmap uint32) placement.LinkID {
	t.Helper()
	for _, l := range s.LinksOn(1, 0) {
		if l.GMap == gmap {
			return l
		}
	}
	t.Fatal("no link is there")
	return placement.LinkID{}
}

// TestMoveBetweenBricks checks that one of two bricks is always complete while the only copy moves between
// them, and that each step survives encoding.
func TestMoveBetweenBricks(t *testing.T) {
	s := bricked(t)
	l := on(t, s, 1)
	type bricks = []placement.Brick
	is := func(when string, at bricks, in placement.Members, best placement.Member) {
		t.Helper()
		info := s.LinkInfo(l)
		m, _ := s.MemberOf(l, 1)
		if !slices.Equal(s.LinkBricks(l), at) || info.InSync != in || m != best || !info.Degraded.IsZero() {
			t.Fatalf("%s: %+v, and member %d is its best", when, info, m)
		}
		again, err := decode(s.encode())
		if err != nil || encoded(again) != encoded(s) {
			t.Fatalf("%s: what was written is read as another state: %v", when, err)
		}
		if n := len(slices.Compact(s.LinksOf(1))); n != len(s.LinksOf(1)) {
			t.Errorf("%s: the server has links twice", when)
		}
		for _, b := range at {
			if b.Server != 0 && !slices.Contains(s.LinksOn(b.Server, b.Number), l) {
				t.Errorf("%s: it is not on brick %d", when, b.Number)
			}
		}
	}
	old, next := placement.Brick{Server: 1}, placement.Brick{Server: 1, Number: 1}
	is("before", bricks{old}, 0b01, 0)
	refused(t, s, addedOn(s, l, 1, 0), ErrExists)
	refused(t, s, addedOn(s, l, 1, 2), ErrNotFound, "brick 2 of node n1")
	refused(t, s, addedOn(s, l, 2, 1), ErrNotFound, "brick 1 of node n2")
	refused(t, s, droppedFrom(s, l, 1, 1), ErrNotFound, "has no copy on brick 1")
	ver := s.Link(l).Ver
	s = s.with(t, addedOn(s, l, 1, 1))
	is("it comes", bricks{old, next}, 0b01, 0)
	refused(t, s, addedOn(s, l, 1, 1), ErrExists)
	refused(t, s, addedOn(s, l, 2, 0), ErrInUse)
	refused(t, s, droppedFrom(s, l, 1, 0), ErrInUse, "cannot be removed")
	without := droppedFrom(s, l, 1, 0)
	without.GetDropMember().Brick = nil
	refused(t, s, without, ErrInvalid, "on two bricks of node n1")
	s = s.with(t, rejoined(l, s.Link(l).Ver, 1))
	is("it gets what is written", bricks{old, next}, 0b11, 0)
	refused(t, s, droppedFrom(s, l, 1, 0), ErrInUse, "cannot be removed")
	s = s.with(t, filledNow(s, l, 1), droppedFrom(s, l, 1, 0))
	if f := s.LinkInfo(l).Fenced; f != 0b01 {
		t.Fatalf("%b are asked to stop", f)
	}
	s = s.with(t, reconfigure(s, l, 0b10, 1))
	is("it has moved", bricks{{}, next}, 0b10, 1)
	if now := s.Link(l).Ver; now != ver+3 {
		t.Errorf("version %d after %d", now, ver)
	}
}

// TestTwoBricksAreOneCopy checks that complete members on two bricks of one node count as a single copy.
func TestTwoBricksAreOneCopy(t *testing.T) {
	s := bricked(t)
	l := on(t, s, 2)
	s = s.with(t, addedOn(s, l, 1, 1))
	s = s.with(t, rejoined(l, s.Link(l).Ver, 2))
	s = s.with(t, filledNow(s, l, 2))
	refused(t, s, dropOf(s, l, 2), ErrInUse, "the copy on node n2 cannot be removed")
	two, _ := s.MemberOf(l, 2)
	alone := s.with(t, reconfigure(s, l, placement.Members(0b111).Without(two), 2))
	if alone.LinkInfo(l).Degraded.IsZero() {
		t.Error("two bricks of one server count as two copies")
	}
	if !slices.Contains(alone.onlyOn(1), l) {
		t.Error("what is on two bricks of a server is not lost with it")
	}
	// The new brick has all data of the old one, so the old one may be dropped whatever has happened to node
	// 2.
	alone = alone.with(t, droppedFrom(alone, l, 1, 0))
	one, _ := alone.MemberOn(l, placement.Brick{Server: 1})
	v := situationOf(t, alone.with(t, Command(&metapb.FenceConfirm{Gmap: l.GMap, Position: l.Position, Ver: alone.Link(l).Ver, Member: uint32(one)})),
		[]placement.NodeID{1}, []placement.NodeID{2})
	ch := v.exclude(l)
	if ch == nil || ch.InSync != 0b100 {
		t.Fatalf("the controller wants %v", ch)
	}
	alone = alone.with(t, Command(&metapb.Reconfigure{Links: []*metapb.LinkChange{ch}}))
	if _, there := alone.MemberOn(l, placement.Brick{Server: 1}); there {
		t.Error("it has a slot on its old brick still")
	}
}

func dropOf(s *State, l placement.LinkID, server uint32) *metapb.Command {
	c := droppedFrom(s, l, server, 0)
	c.GetDropMember().Brick = nil
	return c
}

// TestBrickLostInAMove checks that losing the source brick of a move must be accepted, and that the partial
// copy is then kept.
func TestBrickLostInAMove(t *testing.T) {
	s := bricked(t)
	s = s.with(t, confirmBrickOf(s, 1, 0))
	l := on(t, s, 1)
	s = s.with(t, addedOn(s, l, 1, 1))
	s = s.with(t, rejoined(l, s.Link(l).Ver, 1))
	for name, s := range map[string]*State{"in sync": s, "out of sync": s.with(t, reconfigure(s, l, 0b01, 0))} {
		c := start(1)
		c.GetStart().HasWitness, c.GetStart().Bricks = true, [][]byte{append(make([]byte, 15), 0x77)}
		refused(t, s, c, ErrOld, "would be lost")
		c.GetStart().AcceptLoss = true
		if after := s.with(t, c).LinkInfo(l); after.InSync != 0b10 || after.Blank != 0b01 || after.Head != 1 || after.Coming != 0 {
			t.Errorf("%s: %+v", name, after)
		}
	}
	// A member that is still blank is not kept.
	s = bricked(t)
	s = s.with(t, confirmBrickOf(s, 1, 0), addedOn(s, l, 1, 1))
	c := start(1)
	c.GetStart().HasWitness, c.GetStart().Bricks, c.GetStart().AcceptLoss = true, [][]byte{append(make([]byte, 15), 0x77)}, true
	if after := s.with(t, c).LinkInfo(l); after.InSync != 0b01 {
		t.Errorf("a blank member is taken for the truth: %+v", after)
	}
}

// TestMovesBetweenBricksAtRandom checks the invariants and the encoding of links under random commands, on
// nodes with two bricks.
func TestMovesBetweenBricksAtRandom(t *testing.T) {
	begin := clusterOf(t, 2)
	for id := range byte(2) {
		begin = begin.with(t, openBrickOf(begin, id+1, 0x51+id, "/b", 0, false))
		begin = begin.with(t, confirmBrickOf(begin, uint32(id+1), 1))
	}
	begin = begin.with(t, diskOf("a", 1, "mirror"), diskOf("b", 2, "stripe"))
	twins := 0
	rapid.Check(t, func(t *rapid.T) {
		d, s := drawn{t}, begin
		for range d.n(1, 80, "commands") {
			cmd := d.linkCommand(s)
			all := s.Links()
			l := s.LinkInfo(all[d.n(0, len(all)-1, "moving")])
			switch d.n(0, 5, "gets on") {
			case 0:
				cmd = addedOn(s, l.ID, uint32(d.n(1, 2, "server")), uint32(d.n(0, 1, "brick")))
			case 1:
				cmd = droppedFrom(s, l.ID, uint32(d.n(1, 2, "server")), uint32(d.n(0, 1, "brick")))
			case 2:
				if out := l.Slots &^ l.InSync; out != 0 {
					cmd = rejoined(l.ID, l.Ver, out.First())
				}
			case 3:
				if l.Filling != 0 {
					cmd = filledNow(s, l.ID, l.Filling.First())
				}
			}
			next, err := apply(s, cmd)
			if err != nil {
				continue
			}
			checkLinks(t, s, next)
			s = next
			for _, id := range s.Links() {
				if l := s.LinkInfo(id); l.On(1).Len() == 2 && l.whole()&l.On(1) == l.On(1) {
					twins++
				}
			}
		}
		if encoded(reread(t, s)) != encoded(s) {
			t.Fatal("what was written is read as another state")
		}
	})
	if twins == 0 {
		t.Error("no link ever was on two bricks of a server, and whole on both")
	}
}
