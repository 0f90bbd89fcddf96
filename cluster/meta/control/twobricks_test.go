package control

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestTwoBricksAreOneCopy checks that complete members on two bricks of one node count as a single copy.
func TestTwoBricksAreOneCopy(t *testing.T) {
	s := Bricked(t)
	l := On(t, s, 2)
	s = With(t, s, AddedOn(s, l, 1, 1))
	s = With(t, s, RejoinedCmd(l, s.Link(l).Ver, 2))
	s = With(t, s, FilledNow(s, l, 2))
	Refused(t, s, DropOf(s, l, 2), change.ErrInUse, "the copy on node n2 cannot be removed")
	two, _ := s.MemberOf(l, 2)
	alone := With(t, s, ReconfigureCmd(s, l, placement.Members(0b111).Without(two), 2))
	if alone.LinkInfo(l).Degraded.IsZero() {
		t.Error("two bricks of one server count as two copies")
	}
	if !slices.Contains(alone.LinksOnlyOn(1), l) {
		t.Error("what is on two bricks of a server is not lost with it")
	}
	// The new brick has all data of the old one, so the old one may be dropped whatever has happened to node
	// 2.
	alone = With(t, alone, DroppedFrom(alone, l, 1, 0))
	one, _ := alone.MemberOn(l, placement.Brick{Server: 1})
	v := situationOf(t, With(t, alone, meta.Command(&metapb.FenceConfirm{Gmap: l.GMap, Position: l.Position, Ver: alone.Link(l).Ver, Member: uint32(one)})),
		[]placement.NodeID{1}, []placement.NodeID{2})
	ch := v.exclude(l)
	if ch == nil || ch.InSync != 0b100 {
		t.Fatalf("the controller wants %v", ch)
	}
	alone = With(t, alone, meta.Command(&metapb.Reconfigure{Links: []*metapb.LinkChange{ch}}))
	if _, there := alone.MemberOn(l, placement.Brick{Server: 1}); there {
		t.Error("it has a slot on its old brick still")
	}
}
