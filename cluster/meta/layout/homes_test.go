package layout_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestHomePlacements checks which disks share a placement, and which homes are refused.
func TestHomePlacements(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskAt("a", 1, "", 2), DiskAt("b", 2, "", 2), DiskAt("c", 3, "stripe", 2), DiskAt("d", 4, "", 3), DiskAt("e", 5, "", 0))
	s = With(t, s, DrainOf("n3"), DiskAt("f", 6, "", 2))
	got := ""
	for _, d := range s.Disks() {
		gmap := s.Family(d.Family).GMap
		got += fmt.Sprint(d.Name, gmap, s.Holders(gmap), s.HomeOf(d), " ")
	}
	if want := "a1 [2 3] 2 b1 [2 3] 2 c2 [2] 2 d3 [1 3] 3 e4 [1 2 3] 0 f5 [1 2] 2 "; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
	Refused(t, s, DiskAt("x", 9, "parity:2+1", 1), change.ErrInvalid, "parity cannot have a home", "--home none")
	Refused(t, s, DiskAt("x", 9, "", 3), change.ErrInvalid, "n3", "cannot be a home")
	Refused(t, s, DiskAt("x", 9, "mirror3", 1), change.ErrInvalid, "needs 3 nodes")
	Refused(t, AtRelease(s, 3), DiskAt("x", 9, "", 1), change.ErrInvalid, "needs petal 0.3")

	large := ClusterOf(t, layout.EnoughLinks/placement.HomeLinks+1)
	for id := range placement.NodeID(layout.EnoughLinks / placement.HomeLinks) {
		large = With(t, large, DiskAt(fmt.Sprint("d", id), byte(id+1), "", id+1))
	}
	last := DiskAt("x", 99, "", NextNode(large)-1)
	Refused(t, AtRelease(large, 4), last, change.ErrInUse, "no room for another home")
	With(t, large, last) // since petal 0.4, the limit grows with the number of bricks
	With(t, large, DiskOf("x", 99, ""))
}

// TestAutoHome checks that homes are balanced over the nodes in service, and that a disk keeps a home that is good enough.
func TestAutoHome(t *testing.T) {
	s := With(t, ClusterOf(t, 4), meta.Command(&metapb.Maintain{Name: "n2"}))
	var got []placement.NodeID
	for i := range 5 {
		got = append(got, s.AutoHome(nil, "", time.Time{}))
		s = With(t, s, DiskAt(fmt.Sprint("d", i), byte(i+1), "", got[i]))
	}
	if got = append(got, s.AutoHome(s.Disk("d1"), "", time.Time{})); !slices.Equal(got, []placement.NodeID{1, 3, 4, 1, 3, 3}) {
		t.Errorf("the homes are %v", got)
	}
}

// TestHomeIsPassedOn checks that the partner becomes the home when the home leaves the cluster.
func TestHomeIsPassedOn(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskAt("a", 1, "", 2))
	keep := slices.DeleteFunc(conv.Map(s.Nodes(), func(v *layout.Node) placement.NodeID { return v.ID }), func(id placement.NodeID) bool { return id == 2 })
	lost, _, err := s.Recover(1, s, meta.Recovery{Keep: keep})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range s.Links() {
		s = With(t, s, ReconfigureCmd(s, id, 0b10, 1))
		s = With(t, s, AddedOn(s, id, 1, 0))
		s = With(t, s, DropOf(s, id, 2))
	}
	for name, s := range map[string]*meta.State{"lost": lost, "removed": With(t, s, LeaveCmd("n2"))} {
		if home := s.HomeOf(s.Disk("a")); home != 3 {
			t.Errorf("node 2 is %s, and the home is %d", name, home)
		}
	}
}
