package layout_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestMoveBetweenBricks checks that one of two bricks is always complete while the only copy moves between
// them, and that each step survives encoding.
func TestMoveBetweenBricks(t *testing.T) {
	s := Bricked(t)
	l := On(t, s, 1)
	type bricks = []placement.Brick
	is := func(when string, at bricks, in placement.Members, best placement.Member) {
		t.Helper()
		info := s.LinkInfo(l)
		m, _ := s.MemberOf(l, 1)
		if !slices.Equal(s.LinkBricks(l), at) || info.InSync != in || m != best || !info.Degraded.IsZero() {
			t.Fatalf("%s: %+v, and member %d is its best", when, info, m)
		}
		again, err := Decode(Encode(s))
		if err != nil || Encoded(again) != Encoded(s) {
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
	Refused(t, s, AddedOn(s, l, 1, 0), change.ErrExists)
	Refused(t, s, AddedOn(s, l, 1, 2), change.ErrNotFound, "brick 2 of node n1")
	Refused(t, s, AddedOn(s, l, 2, 1), change.ErrNotFound, "brick 1 of node n2")
	Refused(t, s, DroppedFrom(s, l, 1, 1), change.ErrNotFound, "has no copy on brick 1")
	ver := s.Link(l).Ver
	s = With(t, s, AddedOn(s, l, 1, 1))
	is("it comes", bricks{old, next}, 0b01, 0)
	Refused(t, s, AddedOn(s, l, 1, 1), change.ErrExists)
	Refused(t, s, AddedOn(s, l, 2, 0), change.ErrInUse)
	Refused(t, s, DroppedFrom(s, l, 1, 0), change.ErrInUse, "cannot be removed")
	without := DroppedFrom(s, l, 1, 0)
	without.GetDropMember().Brick = nil
	Refused(t, s, without, change.ErrInvalid, "on two bricks of node n1")
	s = With(t, s, RejoinedCmd(l, s.Link(l).Ver, 1))
	is("it gets what is written", bricks{old, next}, 0b11, 0)
	Refused(t, s, DroppedFrom(s, l, 1, 0), change.ErrInUse, "cannot be removed")
	s = With(t, s, FilledNow(s, l, 1), DroppedFrom(s, l, 1, 0))
	if f := s.LinkInfo(l).Fenced; f != 0b01 {
		t.Fatalf("%b are asked to stop", f)
	}
	s = With(t, s, ReconfigureCmd(s, l, 0b10, 1))
	is("it has moved", bricks{{}, next}, 0b10, 1)
	if now := s.Link(l).Ver; now != ver+3 {
		t.Errorf("version %d after %d", now, ver)
	}
}

// TestBrickLostInAMove checks that losing the source brick of a move must be accepted, and that the partial
// copy is then kept.
func TestBrickLostInAMove(t *testing.T) {
	s := Bricked(t)
	s = With(t, s, ConfirmBrickOf(s, 1, 0))
	l := On(t, s, 1)
	s = With(t, s, AddedOn(s, l, 1, 1))
	s = With(t, s, RejoinedCmd(l, s.Link(l).Ver, 1))
	for name, s := range map[string]*meta.State{"in sync": s, "out of sync": With(t, s, ReconfigureCmd(s, l, 0b01, 0))} {
		c := StartCmd(1)
		c.GetStart().HasWitness, c.GetStart().Bricks = true, [][]byte{append(make([]byte, 15), 0x77)}
		Refused(t, s, c, change.ErrOld, "would be lost")
		c.GetStart().AcceptLoss = true
		if after := With(t, s, c).LinkInfo(l); after.InSync != 0b10 || after.Blank != 0b01 || after.Head != 1 || after.Coming != 0 {
			t.Errorf("%s: %+v", name, after)
		}
	}
	// A member that is still blank is not kept.
	s = Bricked(t)
	s = With(t, s, ConfirmBrickOf(s, 1, 0), AddedOn(s, l, 1, 1))
	c := StartCmd(1)
	c.GetStart().HasWitness, c.GetStart().Bricks, c.GetStart().AcceptLoss = true, [][]byte{append(make([]byte, 15), 0x77)}, true
	if after := With(t, s, c).LinkInfo(l); after.InSync != 0b01 {
		t.Errorf("a blank member is taken for the truth: %+v", after)
	}
}

// TestMovesBetweenBricksAtRandom checks the invariants and the encoding of links under random commands, on
// nodes with two bricks.
func TestMovesBetweenBricksAtRandom(t *testing.T) {
	begin := ClusterOf(t, 2)
	for id := range byte(2) {
		begin = With(t, begin, OpenBrickOf(begin, id+1, 0x51+id, "/b", 0, false))
		begin = With(t, begin, ConfirmBrickOf(begin, uint32(id+1), 1))
	}
	begin = With(t, begin, DiskOf("a", 1, "mirror"), DiskOf("b", 2, "stripe"))
	twins := 0
	rapid.Check(t, func(t *rapid.T) {
		d, s := Drawn{T: t}, begin
		for range d.N(1, 80, "commands") {
			cmd := d.LinkCommand(s)
			all := s.Links()
			l := s.LinkInfo(all[d.N(0, len(all)-1, "moving")])
			switch d.N(0, 5, "gets on") {
			case 0:
				cmd = AddedOn(s, l.ID, uint32(d.N(1, 2, "server")), uint32(d.N(0, 1, "brick")))
			case 1:
				cmd = DroppedFrom(s, l.ID, uint32(d.N(1, 2, "server")), uint32(d.N(0, 1, "brick")))
			case 2:
				if out := l.Slots &^ l.InSync; out != 0 {
					cmd = RejoinedCmd(l.ID, l.Ver, out.First())
				}
			case 3:
				if l.Filling != 0 {
					cmd = FilledNow(s, l.ID, l.Filling.First())
				}
			}
			next, err := s.Apply(cmd)
			if err != nil {
				continue
			}
			CheckLinks(t, s, next)
			s = next
			for _, id := range s.Links() {
				if l := s.LinkInfo(id); l.On(1).Len() == 2 && l.Whole()&l.On(1) == l.On(1) {
					twins++
				}
			}
		}
		if Encoded(Reread(t, s)) != Encoded(s) {
			t.Fatal("what was written is read as another state")
		}
	})
	if twins == 0 {
		t.Error("no link ever was on two bricks of a server, and whole on both")
	}
}
