package control

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestMaintenance checks that a node in maintenance keeps its copies, hands over as head, and gets no new
// disks.
func TestMaintenance(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 8
	maintain := func(off bool) *metapb.Command {
		return meta.Command(&metapb.Maintain{Name: "n2", Off: off})
	}
	s := With(t, ClusterOf(t, 4), c, maintain(false))
	ms := 2 * GoneAfter.Milliseconds()
	at := func(s *meta.State, live ...placement.NodeID) *Situation {
		v := situationOf(t, s, live, nil)
		v.UnixMs, v.wants = ms, func() []want { return plan(s, rooms(s, ms)) }
		return v
	}

	r := at(s, 1, 2, 3, 4).heads()
	if r == nil || len(r.Links) == 0 {
		t.Fatal("the server goes on leading")
	}
	s = With(t, s, meta.Command(r))
	for _, id := range s.Links() {
		if l := s.LinkInfo(id); l.Nodes[l.Head] == 2 {
			t.Errorf("it leads %v", id)
		}
	}
	if r := at(s, 1, 2, 3, 4).heads(); r != nil {
		t.Errorf("links change their heads to and fro: %v", r)
	}

	s = With(t, s, &metapb.Command{UnixMs: 1, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: []uint32{2}}}})
	if got, left := words(at(s, 1, 3, 4).move()), moves(s, ms); got != "nothing" || len(left) > 0 {
		t.Errorf("off for maintenance: %s; still to move: %v", got, left)
	}
	if homes := s.Destinations(time.UnixMilli(ms)); len(homes) != 3 {
		t.Errorf("a new disk would lie on %d servers", len(homes))
	}

	// The copies of another, lost node are rebuilt without waiting for this one.
	lost := With(t, s, &metapb.Command{UnixMs: 1, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: []uint32{3}}}})
	for cmd := (*metapb.Command)(nil); ; lost = served(t, With(t, lost, cmd)) {
		v := situationOf(t, lost, []placement.NodeID{1, 4}, []placement.NodeID{2, 3})
		v.UnixMs, v.wants = ms, func() []want { return plan(lost, rooms(lost, ms)) }
		if cmd = v.next(); cmd == nil {
			break
		}
	}
	for _, id := range lost.Links() {
		if l := lost.LinkInfo(id); l.On(2) == 0 && l.Whole().Len() < 2 {
			t.Errorf("%v lacks a copy: %+v", id, l)
		}
	}

	s = With(t, s, maintain(true))
	if left := moves(s, ms); len(left) == 0 {
		t.Error("the maintenance is over, the server is not back: nothing moves")
	}
}
