package layout_test

import (
	"testing"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestLinksAreDealtToBricks checks that new links are spread over the bricks, and that this survives
// encoding.
func TestLinksAreDealtToBricks(t *testing.T) {
	s := Bricked(t)
	for _, want := range []struct {
		node  placement.NodeID
		brick uint32
		links int
	}{{1, 0, 32 + 64}, {1, 1, 32 + 64}, {2, 0, 64 + 128}, {2, 1, 0}} {
		if got := len(s.LinksOn(want.node, want.brick)); got != want.links {
			t.Errorf("server %d has %d links on brick %d, want %d", want.node, got, want.brick, want.links)
		}
	}
	again, err := Decode(Encode(s))
	if err != nil || Encoded(again) != Encoded(s) {
		t.Errorf("what was written is read as another state: %v", err)
	}
	for _, id := range s.LinksOn(1, 1) {
		if again.BrickOf(id, 1) != 1 {
			t.Fatalf("%v is on another brick after it was read", id)
		}
	}
}

// TestBrickIsWitnessedByItself checks that R14 invalidates only the brick that was set back or replaced.
func TestBrickIsWitnessedByItself(t *testing.T) {
	s := With(t, Bricked(t), StartCmd(1))
	Refused(t, s, OpenBrickOf(s, 1, 0x51, "/b", 0, false), change.ErrOld, "stripe")
	Refused(t, s, OpenBrickOf(s, 1, 0x52, "/b", 0, false), change.ErrNotFound, "no longer contains the brick")
	Refused(t, s, OpenBrickOf(s, 1, 0x51, "/b", 99, false), change.ErrOld, "older than the data")
	s = With(t, s, OpenBrickOf(s, 1, 0x52, "/b", 0, true))
	for brick, want := range map[uint32]bool{0: true, 1: false} {
		for _, id := range s.LinksOn(1, brick) {
			l := s.LinkInfo(id)
			m, _ := s.MemberOf(id, 1)
			if in := l.InSync.Has(m); l.Slots.Len() == 2 && in != want {
				t.Fatalf("%v on brick %d: in sync %t", id, brick, in)
			}
		}
	}
}

// TestBrickNumbersEnd checks that no brick number exceeds what the cache can store.
func TestBrickNumbersEnd(t *testing.T) {
	s := Clone(Bricked(t))
	Alter(s, func(p *metapb.Snapshot) { p.State.Nodes[0].Numbered = layout.MaxBrickNumber })
	Refused(t, s, OpenBrickOf(s, 1, 0x59, "/c", 0, false), change.ErrInvalid, "used up its 65535 brick numbers")
}
