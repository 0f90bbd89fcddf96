package meta

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func diskAt(name string, id byte, scheme string, home placement.NodeID) *metapb.Command {
	c := diskOf(name, id, scheme)
	c.GetCreateDisk().Home, c.GetCreateDisk().Links = uint32(home), 16
	return c
}

// homesEnded checks that each placement with a home has come to rest on as few nodes as it has copies, and that
// its home heads all its links if the home accepts data.
func (w *movers) homesEnded() {
	for _, g := range w.s.GMaps() {
		holders := w.s.Holders(g.ID)
		if g.Home == 0 || len(w.s.destinations(w.ms)) < g.Copies || slices.ContainsFunc(holders, func(id placement.NodeID) bool { return w.down[id] }) {
			continue
		}
		head := w.s.ActingHome(g)
		if slices.Contains(w.s.destinations(w.ms), w.s.Node(g.Home)) {
			head = g.Home
		}
		for _, id := range w.s.LinksIn(g.ID) {
			if l := w.s.LinkInfo(id); l.Nodes[l.Head] != head || len(holders) != g.Copies {
				w.t.Fatalf("the disk with the home %d is on %v, and its head should be %d: %+v", g.Home, holders, head, l)
			}
		}
	}
}

// TestHomePlacements checks which disks share a placement, and which homes are refused.
func TestHomePlacements(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskAt("a", 1, "", 2), diskAt("b", 2, "", 2), diskAt("c", 3, "stripe", 2), diskAt("d", 4, "", 3), diskAt("e", 5, "", 0))
	s = s.with(t, drainOf("n3"), diskAt("f", 6, "", 2))
	got := ""
	for _, d := range s.Disks() {
		gmap := s.Family(d.Family).GMap
		got += fmt.Sprint(d.Name, gmap, s.Holders(gmap), s.HomeOf(d), " ")
	}
	if want := "a1 [2 3] 2 b1 [2 3] 2 c2 [2] 2 d3 [1 3] 3 e4 [1 2 3] 0 f5 [1 2] 2 "; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
	refused(t, s, diskAt("x", 9, "parity:2+1", 1), ErrInvalid, "parity cannot have a home", "--home none")
	refused(t, s, diskAt("x", 9, "", 3), ErrInvalid, "n3", "cannot be a home")
	refused(t, s, diskAt("x", 9, "mirror3", 1), ErrInvalid, "needs 3 nodes")
	refused(t, atRelease(s, 3), diskAt("x", 9, "", 1), ErrInvalid, "needs petal 0.3")

	large := clusterOf(t, enoughLinks/placement.HomeLinks+1)
	for id := range placement.NodeID(enoughLinks / placement.HomeLinks) {
		large = large.with(t, diskAt(fmt.Sprint("d", id), byte(id+1), "", id+1))
	}
	refused(t, large, diskAt("x", 99, "", large.nextNode-1), ErrInUse, "no room for another home")
	large.with(t, diskOf("x", 99, ""))
}

// TestAutoHome checks that homes are balanced over the nodes in service, and that a disk keeps a home that is good enough.
func TestAutoHome(t *testing.T) {
	s := clusterOf(t, 4).with(t, Command(&metapb.Maintain{Name: "n2"}))
	var got []placement.NodeID
	for i := range 5 {
		got = append(got, s.AutoHome(nil, "", time.Time{}))
		s = s.with(t, diskAt(fmt.Sprint("d", i), byte(i+1), "", got[i]))
	}
	if got = append(got, s.AutoHome(s.Disk("d1"), "", time.Time{})); !slices.Equal(got, []placement.NodeID{1, 3, 4, 1, 3, 3}) {
		t.Errorf("the homes are %v", got)
	}
}

// TestHomeIsPassedOn checks that the partner becomes the home when the home leaves the cluster.
func TestHomeIsPassedOn(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskAt("a", 1, "", 2))
	lost := s.clone()
	lost.loseNodes(func(id placement.NodeID) bool { return id != 2 })
	for _, id := range s.Links() {
		s = s.with(t, reconfigure(s, id, 0b10, 1))
		s = s.with(t, addedOn(s, id, 1, 0))
		s = s.with(t, dropOf(s, id, 2))
	}
	for name, s := range map[string]*State{"lost": lost, "removed": s.with(t, leave("n2"))} {
		if home := s.HomeOf(s.Disk("a")); home != 3 {
			t.Errorf("node 2 is %s, and the home is %d", name, home)
		}
	}
}
