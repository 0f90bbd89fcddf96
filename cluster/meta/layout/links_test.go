package layout_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestMembersOfALink checks that explicit members survive encoding, and that other links have the members of
// the ring.
func TestMembersOfALink(t *testing.T) {
	s := With(t, ClusterOf(t, 4), DiskOf("a", 1, "mirror")) // 1.0 of 1 and 2, 1.1 of 2 and 3, 1.2 of 3 and 4, 1.3 of 4 and 1
	moved := placement.LinkID{GMap: 1, Position: 1}
	l := s.LinkInfo(moved)
	l.Ver, l.InSync, l.Head, l.Nodes, l.Slots = 5, 0b101, 2, []placement.NodeID{2, 0, 1}, 0b101
	s = Clone(s)
	s.PutLink(&l)
	back, err := Decode(Encode(s))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range Encode(With(t, s, StartCmd(4))).Links {
		if written := len(p.Members) > 0; written != (p.Position == moved.Position) {
			t.Errorf("of link %d the members are written down: %t", p.Position, written)
		}
	}
	for _, s := range []*meta.State{s, back} {
		if got := s.LinkInfo(moved); !slices.Equal(got.Nodes, l.Nodes) || got.Config != l.Config {
			t.Errorf("the link is %+v", got)
		}
		of := func(node placement.NodeID) (positions []uint32) {
			for _, id := range s.LinksOf(node) {
				positions = append(positions, id.Position)
			}
			return positions
		}
		for server, want := range [][]uint32{{}, {0, 1, 3}, {0, 1}, {2}, {2, 3}, {}} {
			if got := of(placement.NodeID(server)); !slices.Equal(got, want) {
				t.Errorf("server %d has links %v, want %v", server, got, want)
			}
		}
		if m, ok := s.MemberOf(moved, 1); m != 2 || !ok {
			t.Errorf("server 1 is member %d, %t", m, ok)
		}
		for _, none := range []placement.NodeID{0, 3} {
			if _, ok := s.MemberOf(moved, none); ok {
				t.Errorf("server %d is a member", none)
			}
		}
		if got := s.Holders(1); !slices.Equal(got, []placement.NodeID{1, 2, 3, 4}) {
			t.Errorf("the disk is on %v", got)
		}
	}
	for _, bad := range [][]uint32{{2, 0, 2}, {2, 3, 0}, {1, 2, 3, 4, 5}} {
		p := Encode(s)
		p.Links[0].Members = nil
		for _, id := range bad {
			p.Links[0].Members = append(p.Links[0].Members, &metapb.LinkMember{Node: id})
		}
		p.Links[0].InSync, p.Links[0].Head = 1, 0
		if _, err := Decode(p); err == nil {
			t.Errorf("members %v are read", bad)
		}
	}
}
