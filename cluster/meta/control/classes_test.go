package control

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

func TestRenameClass(t *testing.T) {
	old := With(t, ClusterOf(t, 3), SpreadDisk("a", 1, "mirror"), SpreadDisk("b", 2, "parity:2+1"))
	s := With(t, old, meta.Command(&metapb.RenameClass{From: "default", To: "ssd"}))
	if got := fmt.Sprint(s.Classes(), ClassesOf(s, "a"), ClassesOf(s, "b"), len(moves(s, 1))); got != "[ssd] {ssd ssd} {ssd ssd} 0" {
		t.Error(got)
	}
	if got := fmt.Sprint(old.Classes(), ClassesOf(old, "a")); got != "[default] {default default}" {
		t.Error("the earlier state has changed:", got)
	}
	Refused(t, s, meta.Command(&metapb.RenameClass{From: "default", To: "hdd"}), change.ErrNotFound, "class ssd")
}

func TestNewDrivesKeepTheDefaultClass(t *testing.T) {
	addSSD := func(s *meta.State, node byte) *meta.State {
		return With(t, s, OpenBrickOf(s, node, 0x50+node, "/ssd", 0, false),
			meta.Command(&metapb.Confirm{Node: uint32(node), Incarnation: 1, Brick: 1, Class: "ssd"}))
	}
	choose := func(class string) *metapb.Command { return meta.Command(&metapb.SetDefaultClass{Class: class}) }
	rename := func(from, to string) *metapb.Command { return meta.Command(&metapb.RenameClass{From: from, To: to}) }
	empty := With(t, ClusterOf(t, 3), rename("default", "hdd"))
	one := addSSD(With(t, empty, SpreadDisk("a", 1, "mirror")), 1)
	two := addSSD(one, 2)
	for i, c := range []struct {
		s    *meta.State
		want string
	}{
		{addSSD(addSSD(empty, 1), 2), "ssd"},
		{two, "hdd"},
		{With(t, two, rename("hdd", "slow")), "slow"},
		{With(t, two, rename("ssd", "default")), "default"},
		{With(t, two, choose("SSD")), "ssd"},
		{With(t, two, choose("ssd"), ClassOf("n2", 1, "hdd")), "hdd"},
	} {
		if got := c.s.DefaultClass().String(); got != c.want {
			t.Errorf("case %d: new disks get class %s, want %s", i, got, c.want)
		}
	}
	Refused(t, one, choose("ssd"), change.ErrInvalid, "only one node")
	Refused(t, two, choose("tape"), change.ErrNotFound, "tape")
}

// TestDataStaysInItsClass lets nodes fail and drain, and bricks change their class. Nothing but a change of class may
// put data into the wrong class, and that data must then move if its class has enough nodes.
func TestDataStaysInItsClass(t *testing.T) {
	base := MixedCluster(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newMovers(t, base)
		d := Drawn{T: t}
		classes := []placement.Classes{{Copies: "ssd", Shards: "hdd"}, placement.OneClass("hdd"), placement.OneClass("ssd")}[d.N(0, 2, "classes")]
		w.apply(ClassedDisk("a", 1, "parity:2+1", classes.Copies, classes.Shards))
		w.apply(ClassedDisk("b", 2, "mirror", "ssd", "ssd"))
		for range d.N(1, 3, "steps") {
			node := w.s.Node(placement.NodeID(d.N(1, 5, "node")))
			switch d.N(0, 3, "step") {
			case 0:
				w.down[node.ID] = w.down[node.ID] || len(w.down) == 0
			case 1:
				w.apply(DrainOf(node.Name))
			default:
				w.apply(ClassOf(node.Name, uint32(d.N(0, len(node.AllBricks())-1, "brick")), []string{"ssd", "hdd"}[d.N(0, 1, "class")]))
			}
			allowed := MisplacedParts(w.s)
			for range 2 {
				for steps := 0; w.lead() || w.serve(); steps++ {
					if slices.ContainsFunc(MisplacedParts(w.s), func(part string) bool { return !slices.Contains(allowed, part) }) || steps > 5000 {
						t.Fatalf("step %d: misplaced %v, and before only %v", steps, MisplacedParts(w.s), allowed)
					}
				}
				w.ms += GoneAfter.Milliseconds()
			}
		}
		enough := func(class placement.Class) bool {
			return len(layout.NodesWith(w.s.Destinations(time.UnixMilli(w.ms)), class)) >= 3
		}
		if parts := MisplacedParts(w.s); len(parts) > 0 && enough("ssd") && enough("hdd") {
			t.Fatalf("still misplaced: %v", parts)
		}
	})
}
