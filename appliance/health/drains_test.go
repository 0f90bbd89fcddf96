package health

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
)

// TestDrainAndReplacement checks the reports about a drain that lacks nodes and about copies that move.
func TestDrainAndReplacement(t *testing.T) { synctest.Test(t, drainAndReplacement) }

func drainAndReplacement(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), create("two", 1, "mirror"), create("three", 2, "mirror3"))
	n3 := s.Node(3)
	why, _ := DrainObstacle(s, n3, time.Now())
	if why != "disk three needs 3 nodes for the copies, but without n3, only n1 and n2 are left" {
		t.Errorf("three copies on two nodes: %q", why)
	}
	s = agree(meta.Command(&metapb.Drain{Name: "n3"}))
	if p := problemsWith(s, drainBlocked); len(p) != 1 || !strings.Contains(p[0].Message, "the drain of n3 cannot finish: disk three needs 3 nodes") {
		t.Errorf("%q", p)
	}
	s = agree(join("n4"), start(4))
	if p := problemsWith(s, drainBlocked); len(p) > 0 {
		t.Errorf("with a fourth node: %q", p)
	}
	m := control.Moves(s, time.Now())[0]
	s = agree(meta.Command(&metapb.AddMember{Gmap: m.Link.GMap, Position: m.Link.Position, Ver: s.Link(m.Link).Ver, Node: uint32(m.To.Server)}))
	for _, d := range s.Disks() {
		if h := NewDisks(s, true).Of(d); h.State != "healthy" || len(h.Why) > 0 {
			t.Errorf("%s, with a copy more: %+v", d.Name, h)
		}
	}

	// The copies of a node that stays down are rebuilt elsewhere.
	s = agree(exclude(s, 2), meta.Command(&metapb.Reconfigure{Down: []uint32{2}}))
	h := NewDisks(s, true).Of(s.Disk("two"))
	if fix := strings.Join(h.Fix, "; "); !strings.Contains(fix, "is still down at "+replaced(s, s.Node(2)).Local().Format(time.DateTime)) {
		t.Errorf("one is down: %q", fix)
	}
	if len(control.Moves(s, replaced(s, s.Node(2)))) <= len(control.Moves(s, time.Now())) {
		t.Error("5 minutes later its copies are not to be made")
	}
}

// TestHeadAfterEmptySlot checks that a link names its head when a member before it has left.
func TestHeadAfterEmptySlot(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), create("d", 1, "mirror3"))
	s = metatest.With(t, agree(exclude(s, 2), meta.Command(&metapb.Reconfigure{Down: []uint32{2}})),
		meta.Command(&metapb.AcceptLoss{Bricks: []*metapb.LinkMember{{Node: 2}}, Over: []uint32{2}}))
	for _, l := range Links(s) {
		if len(l.Nodes) != 2 || l.Head != l.Nodes[0] { // exclude chooses the first member
			t.Errorf("link %s has the nodes %q and the head %q", l.ID, l.Nodes, l.Head)
		}
	}
}
