package layout_test

import (
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

func TestSchemes(t *testing.T) {
	s := With(t, ClusterOf(t, 1), DiskOf("a", 1, ""))
	if g := s.GMap(s.Family(s.Disk("a").Family).GMap); g.Scheme != placement.Stripe {
		t.Errorf("a disk on one server is a %v", g.Scheme)
	}
	Refused(t, s, DiskOf("b", 2, "mirror"), change.ErrInvalid, "2 nodes", "the cluster has 1", "join")
	s = With(t, ClusterOf(t, 3), DiskOf("a", 1, ""), DiskOf("b", 2, "mirror"), DiskOf("c", 3, "mirror3"), DiskOf("d", 4, "mirror"))
	gmaps := map[string]uint32{}
	for _, d := range s.Disks() {
		gmaps[d.Name] = s.Family(d.Family).GMap
	}
	if s.GMap(gmaps["a"]).Scheme != placement.Mirror || gmaps["a"] != gmaps["b"] || gmaps["a"] != gmaps["d"] || gmaps["c"] == gmaps["a"] {
		t.Errorf("placements %v", gmaps)
	}
	// The placement is deleted with its last family, once every node has freed its part.
	s = With(t, s, DeleteCmd("c"))
	fam := s.Families()[2].ID
	for i := 1; i <= 3; i++ {
		if s.GMap(gmaps["c"]) == nil {
			t.Fatalf("the placement went after %d of 3", i-1)
		}
		s = With(t, s, meta.Command(&metapb.FamilyFreed{Family: uint32(fam), Holder: uint32(i)}))
	}
	if s.GMap(gmaps["c"]) != nil || s.Family(fam) != nil || s.GMap(gmaps["a"]) == nil {
		t.Error("the family or its placement stays, or another went")
	}
}

func TestJoinTokens(t *testing.T) {
	hash := make([]byte, 32)
	token := &metapb.Command{UnixMs: 10, Kind: &metapb.Command_CreateToken{CreateToken: &metapb.CreateToken{Hash: hash, ExpiresMs: 2000, Uses: 1}}}
	s := ClusterOf(t, 1)
	Refused(t, s, JoinCmd("x", hash), change.ErrNotFound, "token", "cluster token")
	s = With(t, s, token)
	late := JoinCmd("x", hash)
	late.UnixMs = 2000
	Refused(t, s, late, change.ErrInvalid, "expired", "1970-01-01T00:00:02Z")
	s = With(t, s, JoinCmd("x", hash))
	Refused(t, s, JoinCmd("y", hash), change.ErrInUse, "used by x")
	// A node that repeats its request keeps its number.
	again := With(t, s, JoinCmd("x", hash))
	if len(again.Nodes()) != 2 || again.NodeByName("x").ID != s.NodeByName("x").ID {
		t.Error("asking again made another server")
	}
	s = With(t, s, StartCmd(2))
	Refused(t, s, JoinCmd("x", hash), change.ErrExists, "node 2")
	same := JoinCmd("z", nil)
	same.GetJoin().Addresses = []string{"h:1"}
	s = With(t, s, same)
	other := JoinCmd("v", nil)
	other.GetJoin().Addresses = []string{"h:1"}
	Refused(t, s, other, change.ErrInUse, "h:1", "node z")
}

func TestReleases(t *testing.T) {
	s := ClusterOf(t, 2)
	far := JoinCmd("far", nil)
	far.GetJoin().Release = change.Release + 2
	Refused(t, s, far, change.ErrInvalid, "only one version")
	for server, release := range map[int]uint32{1: 2, 2: 1} {
		s.Node(placement.NodeID(server)).Release = release
	}
	// Newer commands are refused while any member is too old for them.
	Refused(t, s, meta.Command(&metapb.Note{Kind: "x", Text: "y"}), change.ErrInvalid, "n2", "upgrade")
	s.Node(2).Release = 2
	With(t, s, meta.Command(&metapb.Note{Kind: "x", Text: "y"}))
	times := JoinCmd("slow", nil)
	times.GetJoin().TimesPermille = 2000
	s = ClusterOf(t, 2)
	Alter(s, func(p *metapb.Snapshot) { p.State.TimesPermille = 1000 })
	Refused(t, s, times, change.ErrInvalid, "its time scale is 2", "that of the cluster is 1", "scale = 1")
}

// TestReconfigureCompares checks that a change based on an old version is skipped without affecting the
// others.
func TestReconfigureCompares(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	links := s.Links()
	c := ReconfigureCmd(s, links[0], 1, 0)
	c.GetReconfigure().Links = append(c.GetReconfigure().Links, ReconfigureCmd(s, links[1], 2, 1).GetReconfigure().Links...)
	s = With(t, s, ReconfigureCmd(s, links[0], 3, 1)) // another head meanwhile
	n := With(t, s, c)
	if n.Link(links[0]) != s.Link(links[0]) || n.Link(links[1]).InSync != 2 {
		t.Errorf("%v, %v", n.Link(links[0]), n.Link(links[1]))
	}
	Refused(t, n, c, change.ErrStale)
	for _, m := range []*metapb.Command{RejoinedCmd(links[1], 1, 0),
		{Kind: &metapb.Command_Fence{Fence: &metapb.Fence{Gmap: 1, Position: 0, Ver: 1, Member: 1}}},
		{Kind: &metapb.Command_FenceConfirm{FenceConfirm: &metapb.FenceConfirm{Gmap: 1, Position: 0, Ver: 1, Member: 1}}}} {
		Refused(t, n, m, change.ErrStale, "not 1")
	}
}

// TestWitness checks R14 at a start.
func TestWitness(t *testing.T) {
	begin := func(server int, witnessed uint64, brick byte) *metapb.Command {
		return meta.Command(&metapb.Start{Node: uint32(server), Release: change.Release, HasWitness: true, Witnessed: witnessed,
			Bricks: [][]byte{append(make([]byte, 15), brick)}})
	}
	confirm := func(server int, inc uint64) *metapb.Command {
		return meta.Command(&metapb.Confirm{Node: uint32(server), Incarnation: inc})
	}
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"), begin(2, 0, 9), confirm(2, 2))
	// The state is older than the brick.
	Refused(t, s, begin(2, 5, 9), change.ErrOld, "records 2 starts", "record 5", "older than the data")
	seen := begin(2, 2, 9)
	seen.GetStart().Links = []*metapb.SeenLink{{Gmap: 1, Position: 0, Ver: 99}}
	Refused(t, s, seen, change.ErrOld, "link 1.0", "99")
	// A crash before the brick has stored the incarnation is not a rollback.
	ok := With(t, s, begin(2, 2, 9), begin(2, 2, 9))
	for _, l := range ok.LinksOf(2) {
		if c := ok.Link(l); c.InSync != 3 {
			t.Errorf("%v: %+v after two starts", l, c)
		}
	}
	// A brick that was set back or replaced is invalid in all its links.
	for what, cmd := range map[string]*metapb.Command{"set back": begin(2, 1, 9), "replaced": begin(2, 0, 8)} {
		back := With(t, s, cmd)
		for _, l := range back.LinksOf(2) {
			m, _ := back.MemberOf(l, 2)
			info := back.LinkInfo(l)
			if info.InSync.Has(m) || !info.Blank.Has(m) || info.Ver <= s.Link(l).Ver || info.Head == m {
				t.Errorf("%s: %v: %+v", what, l, info)
			}
		}
	}
	// If it has the only copy, the loss must be accepted.
	l := s.LinksOf(2)[0]
	m, _ := s.MemberOf(l, 2)
	s = With(t, s, ReconfigureCmd(s, l, placement.Members(0).With(m), m))
	Refused(t, s, begin(2, 1, 9), change.ErrOld, l.String(), "would be lost", "link force")
	loss := begin(2, 1, 9)
	loss.GetStart().AcceptLoss = true
	s = With(t, s, loss)
	if i := s.LinkInfo(l); i.InSync != placement.Members(0).With(m) || i.Blank != placement.Members(0).With(1-m) {
		t.Errorf("%+v: the older data of the other member count", i)
	}
	if !slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Kind == "loss" }) {
		t.Error("no event tells of the loss")
	}
}

// TestStartBumpsEveryLink checks that a start also changes the links in which the node is out of sync, so
// that a Rejoined of its previous process is refused.
func TestStartBumpsEveryLink(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	l := s.LinksOf(2)[0]
	m, _ := s.MemberOf(l, 2)
	s = With(t, s, ReconfigureCmd(s, l, placement.MembersOf(2).Without(m), 1-m))
	late := RejoinedCmd(l, s.Link(l).Ver, m)
	n := With(t, s, StartCmd(2))
	for _, id := range s.Links() {
		_, member := s.MemberOf(id, 2)
		if bumped := n.Link(id).Ver > s.Link(id).Ver; bumped != member || n.Link(id).InSync != s.Link(id).InSync {
			t.Errorf("%v: %+v, before %+v", id, n.Link(id), s.Link(id))
		}
	}
	Refused(t, n, late, change.ErrStale)
}

// TestForceLinkOfThree checks that forcing a copy invalidates all others, whether or not they were in sync.
func TestForceLinkOfThree(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror3"))
	l := placement.LinkID{GMap: 1, Position: 0}
	s = With(t, s, ReconfigureCmd(s, l, 1, 0))
	owner := uint32(s.LinkNodes(l)[0])
	s = With(t, s, meta.Command(&metapb.ForceLink{Gmap: 1, Position: 0, Member: 1, AcceptLoss: true, Over: []uint32{owner}, Who: "root"}))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 5 {
		t.Errorf("%+v", i)
	}
}

// TestFillingInSync checks that a member in sync can report missing blocks without a new version, and becomes
// complete only by a Filled of that version.
func TestFillingInSync(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	ver, who := s.Link(l).Ver, s.LinkNodes(l)[1]
	s = With(t, s, RejoinedCmd(l, ver, 1))
	if i := s.LinkInfo(l); i.Ver != ver || i.Filling != 2 || i.InSync != 3 || i.Degraded.IsZero() {
		t.Fatalf("%+v", i)
	}
	filled := func(ver uint64) *metapb.Command {
		return meta.Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: s.Node(who).Incarnation, Ver: ver})
	}
	again := With(t, s, ReconfigureCmd(s, l, 1, 0))
	again = With(t, again, RejoinedCmd(l, again.Link(l).Ver, 1))
	Refused(t, again, filled(ver), change.ErrStale)
	if i := With(t, s, filled(ver)).LinkInfo(l); i.Filling != 0 || !i.Degraded.IsZero() {
		t.Errorf("%+v", i)
	}
}

// TestTwoMachinesOfOneName checks that a new node may repeat its join before it starts, but another machine
// of the same name may not.
func TestTwoMachinesOfOneName(t *testing.T) {
	s := ClusterOf(t, 1)
	ask := func(addr string) *metapb.Command {
		c := JoinCmd("x", nil)
		c.GetJoin().Addresses = []string{addr}
		return c
	}
	s = With(t, s, ask("10.0.0.2:1"))
	id := s.NodeByName("x").ID
	Refused(t, s, ask("10.0.0.3:1"), change.ErrExists, "10.0.0.2:1", "a unique name")
	if again := With(t, s, ask("10.0.0.2:1")); len(again.Nodes()) != len(s.Nodes()) || again.NodeByName("x").ID != id {
		t.Error("asking again made another server")
	}
}

func TestForceLink(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	force := func(accept bool, over ...uint32) *metapb.Command {
		return &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
			AcceptLoss: accept, Over: over, Who: "root"}}}
	}
	Refused(t, s, force(true), change.ErrInvalid, "all its copies are complete", "nothing needs to be forced")
	s = With(t, s, ReconfigureCmd(s, l, 1, 0)) // member 0 alone
	owner := uint32(s.LinkNodes(l)[0])
	Refused(t, s, force(true), change.ErrInUse, "may still be running")
	Refused(t, s, force(false, owner), change.ErrInvalid, "1970-01-01 00:00:00 UTC", "would be lost", "--accept-loss")
	s = With(t, s, force(true, owner))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Head != 1 || i.Blank != 1 {
		t.Fatalf("%+v", i)
	}
	last := s.Events()[len(s.Events())-1]
	if last.Kind != "loss" || !strings.Contains(last.Text, `"root"`) {
		t.Errorf("%+v", last)
	}
	// A member that returns copies everything again.
	s = With(t, s, meta.Command(&metapb.Rejoined{Gmap: 1, Position: 0, Ver: s.Link(l).Ver, Member: 0}))
	if i := s.LinkInfo(l); i.Blank != 0 || i.InSync != 3 || i.Filling != 1 {
		t.Errorf("%+v", i)
	}
}

// TestDisksWithoutTheGone checks that new disks avoid a node that has been down for long, but not one that is
// briefly down.
func TestDisksWithoutTheGone(t *testing.T) {
	s := ClusterOf(t, 3)
	down := ReconfigureCmd(s, placement.LinkID{}, 0, 0)
	down.GetReconfigure().Links, down.GetReconfigure().Down = nil, []uint32{3}
	s = With(t, s, DiskOf("before", 1, "mirror"), down)
	soon, late := DiskOf("soon", 2, "mirror"), DiskOf("late", 3, "mirror")
	soon.UnixMs, late.UnixMs = down.UnixMs+GoneAfter.Milliseconds()-1, down.UnixMs+GoneAfter.Milliseconds()
	s = With(t, s, soon, late)
	ring := func(disk string) []placement.NodeID { return s.GMap(s.Family(s.Disk(disk).Family).GMap).Ring }
	if len(ring("before")) != 3 || len(ring("soon")) != 3 || slices.Contains(ring("late"), 3) || len(ring("late")) != 2 {
		t.Errorf("before on %v, soon on %v, late on %v", ring("before"), ring("soon"), ring("late"))
	}
	three := DiskOf("three", 4, "mirror3")
	three.UnixMs = late.UnixMs
	Refused(t, s, three, change.ErrInvalid, "the cluster has 2")
	s = With(t, s, DeleteCmd("before"), DeleteCmd("soon"))
	SetConf(s, layout.Conf{Voters: s.Conf().Voters, Learners: []placement.NodeID{3}})
	With(t, s, LeaveCmd("n3"))
}
