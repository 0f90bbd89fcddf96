package control

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// The tests of the controller use a cluster of three nodes with one mirrored disk, whose links are:
//
//	1.0 on nodes 1 and 2    1.1 on 2 and 3    1.2 on 3 and 1
//
// A node is "live" (it has a lease), "over" (its lease has expired), or neither.
func situationOf(t *testing.T, s *meta.State, live, over []placement.NodeID, complaints ...Complaint) *Situation {
	return &Situation{State: s, Now: time.Hour, Complaints: complaints, CommandTimeout: 4 * time.Second,
		Live:         func(id placement.NodeID) bool { return slices.Contains(live, id) },
		LeaseExpired: func(id placement.NodeID) bool { return slices.Contains(over, id) },
		Missed:       func(id placement.NodeID) bool { return slices.Contains(over, id) && s.Node(id).Incarnation > 0 },
		StableSince:  func(placement.LinkID) time.Duration { return 0 },
		wants:        func() []want { return plan(s, rooms(s, 0)) }, settled: true,
		Held: func(placement.NodeID) uint64 { return 0 }}
}

// words formats a command in one line.
func words(c *metapb.Command) string {
	if c == nil {
		return "nothing"
	}
	if f := c.GetFence(); f != nil {
		return fmt.Sprintf("fence %d of %d.%d v%d", f.Member, f.Gmap, f.Position, f.Ver)
	}
	if a := c.GetAddMember(); a != nil {
		return fmt.Sprintf("add %d to %d.%d", a.Node, a.Gmap, a.Position)
	}
	if d := c.GetDropMember(); d != nil {
		return fmt.Sprintf("drop %d from %d.%d", d.Node, d.Gmap, d.Position)
	}
	var b strings.Builder
	r := c.GetReconfigure()
	for _, l := range r.Links {
		fmt.Fprintf(&b, "%d.%d v%d in %b head %d; ", l.Gmap, l.Position, l.Ver, l.InSync, l.Head)
	}
	for _, id := range r.Down {
		fmt.Fprintf(&b, "down %d; ", id)
	}
	for _, id := range r.Up {
		fmt.Fprintf(&b, "up %d; ", id)
	}
	return strings.TrimSuffix(b.String(), "; ")
}

func TestController(t *testing.T) {
	type ids = []placement.NodeID
	link := func(p uint32) placement.LinkID { return placement.LinkID{GMap: 1, Position: p} }
	base := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	set := func(s *meta.State, p uint32, in placement.Members, head placement.Member) *meta.State {
		return With(t, s, ReconfigureCmd(s, link(p), in, head))
	}
	rejoined := func(s *meta.State, p, m uint32) *meta.State {
		return With(t, s, meta.Command(&metapb.Rejoined{Gmap: 1, Position: p, Ver: s.Link(link(p)).Ver, Member: m}))
	}
	fenced := func(s *meta.State, p, m uint32, confirmed bool) *meta.State {
		s = With(t, s, meta.Command(&metapb.Fence{Gmap: 1, Position: p, Ver: s.Link(link(p)).Ver, Member: m}))
		if confirmed {
			s = With(t, s, meta.Command(&metapb.FenceConfirm{Gmap: 1, Position: p, Ver: s.Link(link(p)).Ver, Member: m}))
		}
		return s
	}
	down := func(s *meta.State, id uint32) *meta.State {
		return With(t, s, &metapb.Command{UnixMs: 5, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: []uint32{id}}}})
	}
	complains := func(s *meta.State, p uint32, from, about placement.Member) Complaint {
		m := s.LinkNodes(link(p))
		return Complaint{Link: link(p), Ver: s.Link(link(p)).Ver, From: from, About: about, By: m[from], On: m[about]}
	}
	filling := rejoined(set(base, 0, 2, 1), 0, 0)
	filled := With(t, filling, meta.Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 0, Incarnation: 1}))
	other := complains(base, 2, 0, 1) // node 3 also complains about node 1
	for _, c := range []struct {
		name       string
		s          *meta.State
		live, over ids
		complaints []Complaint
		want       string
	}{
		{"all is well", base, ids{1, 2, 3}, nil, nil, "nothing"},
		{"a lease that may still hold is waited for (R6)", base, ids{1, 3}, nil, nil, "nothing"},
		{"a dead server leaves its links", base, ids{1, 3}, ids{2}, nil, "1.0 v1 in 1 head 0; 1.1 v1 in 10 head 1; down 2"},
		{"a dead server is known to be", down(set(set(base, 0, 1, 0), 1, 2, 1), 2), ids{1, 3}, ids{2}, nil, "nothing"},
		{"nobody is left for the link of the two dead (R6a)", base, ids{1}, ids{2, 3}, nil, "1.0 v1 in 1 head 0; 1.2 v1 in 10 head 1; down 2; down 3"},
		{"in favour of one whose lease is not known of: not (R6a)", base, ids{1}, ids{2}, nil, "1.0 v1 in 1 head 0; down 2"},
		{"the only one in sync is waited for, dead or not", set(base, 0, 1, 0), ids{2, 3}, ids{1}, nil, "1.2 v1 in 1 head 0; down 1"},
		{"one that is back is told of", down(base, 2), ids{1, 2, 3}, nil, nil, "up 2"},
		{"whoever misses blocks can be the survivor", filling, ids{1, 3}, ids{2}, nil, "1.0 v3 in 1 head 0; 1.1 v1 in 10 head 1; down 2"},
		{"the lead stays while the first misses blocks", filling, ids{1, 2, 3}, nil, nil, "nothing"},
		{"the lead goes back to the first that has all", filled, ids{1, 2, 3}, nil, nil, "1.0 v3 in 11 head 0"},
		{"not while a member is silent", filled, ids{1, 3}, nil, nil, "nothing"},
		{"a complaint fences the one complained of", base, ids{1, 2, 3}, nil, []Complaint{complains(base, 0, 0, 1)}, "fence 1 of 1.0 v1"},
		{"unless others complain of the head", base, ids{1, 2, 3}, nil, []Complaint{complains(base, 0, 0, 1), other}, "fence 0 of 1.0 v1"},
		{"who misses blocks is fenced, whoever complains (D.7)", filling, ids{1, 2, 3}, nil, []Complaint{complains(filling, 0, 0, 1)}, "fence 0 of 1.0 v3"},
		{"even if others complain of the one that has them", filling, ids{1, 2, 3}, nil,
			[]Complaint{complains(filling, 0, 1, 0), complains(filling, 1, 1, 0)}, "fence 0 of 1.0 v3"},
		{"a complaint of the dead counts for nothing", base, ids{2, 3}, nil, []Complaint{complains(base, 0, 0, 1)}, "nothing"},
		{"a complaint of an older version counts for nothing", set(set(base, 0, 1, 0), 1, 2, 1), ids{1, 2, 3}, nil,
			[]Complaint{complains(base, 0, 0, 1)}, "nothing"},
		{"a failed disk says so itself, and is out", base, ids{1, 2, 3}, nil, []Complaint{complains(base, 0, 1, 1)}, "1.0 v1 in 1 head 0"},
		{"the head's disk fails", base, ids{1, 2, 3}, nil, []Complaint{complains(base, 0, 0, 0)}, "1.0 v1 in 10 head 1"},
		{"the only copy's disk fails", set(base, 0, 1, 0), ids{1, 2, 3}, nil, []Complaint{complains(set(base, 0, 1, 0), 0, 0, 0)}, "nothing"},
		{"a failed disk is no survivor", base, ids{1, 3}, ids{2}, []Complaint{complains(base, 0, 0, 0)}, "1.1 v1 in 10 head 1; down 2"},
		{"one is fenced once", fenced(base, 0, 1, false), ids{1, 2, 3}, nil, []Complaint{complains(base, 0, 0, 1)}, "nothing"},
		{"its word that it stopped ends it", fenced(base, 0, 1, true), ids{1, 2, 3}, nil, nil, "1.0 v1 in 1 head 0"},
		{"so does the end of its lease", fenced(base, 0, 1, false), ids{1, 3}, ids{2}, nil, "1.0 v1 in 1 head 0; 1.1 v1 in 10 head 1; down 2"},
		{"the head is fenced: the other leads", fenced(base, 0, 0, true), ids{1, 2, 3}, nil, nil, "1.0 v1 in 10 head 1"},
		{"the survivor dies first: the fenced one goes on", fenced(base, 0, 1, true), ids{2, 3}, ids{1}, nil,
			"1.0 v1 in 10 head 1; 1.2 v1 in 1 head 0; down 1"},
		{"who was to go on misses blocks: nobody goes (D.7)", rejoined(fenced(base, 0, 1, true), 0, 0), ids{1, 2, 3}, nil, nil, "1.0 v1 in 11 head 1"},
		{"both miss some", rejoined(rejoined(fenced(base, 0, 1, true), 0, 0), 0, 1), ids{1, 2, 3}, nil, nil, "1.0 v1 in 1 head 0"},
		{"stopped, and its lease is not known of", fenced(base, 0, 1, true), ids{1, 3}, nil, nil, "1.0 v1 in 1 head 0"},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			got := words(situationOf(t, c.s, c.live, c.over, c.complaints...).next())
			if got != c.want {
				t.Fatalf("%s, want %s", got, c.want)
			}
		})
	}
}

func TestControllerThreeCopies(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror3"))
	type ids = []placement.NodeID
	for _, c := range []struct {
		name       string
		live, over ids
		want       string
	}{
		{"two of three die", ids{1}, ids{2, 3}, "1.0 v1 in 1 head 0; 1.1 v1 in 100 head 2; 1.2 v1 in 10 head 1; down 2; down 3"},
		{"one dies, one may live", ids{1}, ids{2}, "1.0 v1 in 101 head 0; 1.1 v1 in 110 head 2; 1.2 v1 in 11 head 1; down 2"},
	} {
		if got := words(situationOf(t, s, c.live, c.over).next()); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// TestManyLinksBetweenTwo checks that one command fences all links between two nodes that cannot reach each
// other.
func TestManyLinksBetweenTwo(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 8
	s := With(t, ClusterOf(t, 3), c)
	var complaints []Complaint
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		complaints = append(complaints, Complaint{Link: id, Ver: l.Ver, From: 0, About: 1, By: l.Nodes[0], On: l.Nodes[1]})
	}
	cmd := situationOf(t, s, []placement.NodeID{1, 2, 3}, nil, complaints...).next()
	n, fenced := With(t, s, cmd), 0
	for _, id := range s.Links() {
		want := placement.Members(0)
		if slices.Equal(s.LinkNodes(id), s.LinkNodes(complaints[0].Link)) {
			want = 0b1 // node 3 also complains about node 1
			fenced++
		}
		if got := n.LinkInfo(id).Fenced; got != want {
			t.Errorf("of link %v, of servers %v, members %b are fenced", id, s.LinkNodes(id), got)
		}
	}
	if e := n.Events()[len(n.Events())-1]; fenced < 2 || !strings.Contains(e.Text, fmt.Sprintf("(%d links): ", fenced)) {
		t.Error(e.Text)
	}
	old := *s.Node(3)
	old.Release = 2
	s = Clone(s)
	SetNode(s, &old)
	if f := situationOf(t, s, []placement.NodeID{1, 2, 3}, nil, complaints...).next().GetFence(); len(f.More) > 0 {
		t.Error("server 3 does not know what to do with more than one link")
	}
}

// TestFencedOneIsAllThatIsLeft checks that a fenced member resumes if the drive of the remaining member
// fails.
func TestFencedOneIsAllThatIsLeft(t *testing.T) {
	s := Bricked(t)
	l := On(t, s, 2)
	ver := s.Link(l).Ver
	s = With(t, s, meta.Command(&metapb.Fence{Gmap: l.GMap, Position: l.Position, Ver: ver, Member: 0}),
		meta.Command(&metapb.FenceConfirm{Gmap: l.GMap, Position: l.Position, Ver: ver, Member: 0}))
	other := s.LinkNodes(l)[1]
	ch := situationOf(t, s, []placement.NodeID{1, 2}, nil, Complaint{Link: l, Ver: ver, From: 1, About: 1, By: other, On: other}).exclude(l)
	if ch == nil || ch.InSync != 0b01 || ch.Head != 0 {
		t.Errorf("the controller wants %v", ch)
	}
}

// TestFailedDiskOfAnotherVersion checks that a report of a failed drive applies only to the link version that
// it names (R6).
func TestFailedDiskOfAnotherVersion(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1}
	c := Complaint{Link: l, Ver: s.Link(l).Ver, From: 1, About: 1, By: 2, On: 2}
	all := []placement.NodeID{1, 2}
	if got := words(situationOf(t, s, all, nil, c).next()); got != "1.0 v1 in 1 head 0" {
		t.Errorf("a failed disk: %s", got)
	}
	s = With(t, s, StartCmd(2))
	if got := words(situationOf(t, s, all, nil, c).next()); got != "nothing" {
		t.Errorf("it has failed before the start: %s", got)
	}
}

// TestHeadMissesNothing checks that a complete member is preferred as head (D.7).
func TestHeadMissesNothing(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror3"))
	l := placement.LinkID{GMap: 1}
	nodes := s.LinkNodes(l)
	s = With(t, s, ReconfigureCmd(s, l, 0b101, 0), RejoinedCmd(l, 2, 1)) // member 1 is back, and copies
	got := situationOf(t, s, nodes[1:], nodes[:1]).exclude(l)
	if got == nil || got.InSync != 0b110 || got.Head != 2 {
		t.Errorf("%+v", got)
	}
}
