package layout_test

import (
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestForceOfNothing checks that a blank copy cannot be forced, because all data of the link would be lost.
func TestForceOfNothing(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	nodes := s.LinkNodes(l)
	for _, id := range s.LinksOf(nodes[1]) {
		m, _ := s.MemberOf(id, nodes[1])
		s = With(t, s, ReconfigureCmd(s, id, placement.MembersOf(2).Without(m), 1-m))
	}
	force := &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
		AcceptLoss: true, Over: []uint32{uint32(nodes[0])}, Who: "root"}}}
	With(t, s, force)
	for i, brick := range []meta.ID{{9: 9}, {8: 8}} { // another brick than it had
		s = With(t, s, &metapb.Command{UnixMs: int64(50 + i), Kind: &metapb.Command_Start{Start: &metapb.Start{Node: uint32(nodes[1]),
			Release: change.Release, Bricks: [][]byte{brick[:]}, HasWitness: true, AcceptLoss: i > 0}}})
	}
	Refused(t, s, force, change.ErrInvalid, "n2 is invalid: its brick", "brick was replaced", "backup")
}

// TestForceOfOneThatCopies checks that an incomplete member in sync can be forced, but only once its source
// has no lease.
func TestForceOfOneThatCopies(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	source := uint32(s.LinkNodes(l)[0])
	force := func(accept bool, over ...uint32) *metapb.Command {
		return &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
			AcceptLoss: accept, Over: over, Who: "root"}}}
	}
	s = With(t, s, ReconfigureCmd(s, l, 1, 0))
	s = With(t, s, &metapb.Command{UnixMs: 80, Kind: &metapb.Command_Rejoined{Rejoined: &metapb.Rejoined{Gmap: 1, Position: 0, Ver: s.Link(l).Ver, Member: 1}}})
	s = With(t, s, ReconfigureCmd(s, l, 2, 1)) // the source is gone, and member 1 has not copied all
	Refused(t, s, force(true), change.ErrInUse, "may still be running, and has data that node n2 lacks")
	Refused(t, s, force(false, source), change.ErrInvalid, "has lacked", "only n1 had", "--accept-loss")
	ver := s.Link(l).Ver
	s = With(t, s, force(true, source))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Head != 1 || i.Blank != 1 || i.Filling != 2 || i.Ver != ver+1 {
		t.Errorf("%+v", i)
	}
	if last := s.Events()[len(s.Events())-1]; last.Kind != "loss" || !strings.Contains(last.Text, "that this copy has lacked") {
		t.Errorf("%+v", last)
	}
	// A complete member needs no force.
	s = With(t, s, meta.Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: 1}))
	Refused(t, s, force(true, source), change.ErrInvalid, "already has a current copy", "nothing needs to be forced")
}

// TestBrickFailed checks that the failure of a brick is recorded until its node restarts.
func TestBrickFailed(t *testing.T) {
	s := ClusterOf(t, 2)
	failed := func(incarnation uint64) *metapb.Command {
		return &metapb.Command{UnixMs: 77, Kind: &metapb.Command_BrickFailed{BrickFailed: &metapb.BrickFailed{Node: 2,
			Incarnation: incarnation, Why: "input/output error"}}}
	}
	Refused(t, s, failed(9), change.ErrStale)
	s = With(t, s, failed(1))
	if at := s.Node(2).Brick(0).Failed; at.UnixMilli() != 77 {
		t.Errorf("failed at %v", at)
	}
	if last := s.Events()[len(s.Events())-1]; last.Kind != "brick" || !strings.Contains(last.Text, "n2 has failed") ||
		!strings.Contains(last.Text, "input/output error") {
		t.Errorf("%+v", last)
	}
	b, err := s.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	if read, err := meta.Unmarshal(b); err != nil || Encoded(read) != Encoded(s) || read.Node(2).Brick(0).Failed.UnixMilli() != 77 {
		t.Errorf("a snapshot forgets it: %v", err)
	}
	if again := With(t, s, failed(1)); len(again.Events()) != len(s.Events()) {
		t.Error("told twice")
	}
	if s = With(t, s, StartCmd(2)); !s.Node(2).Brick(0).Failed.IsZero() {
		t.Error("the next process has failed before it began")
	}
}
