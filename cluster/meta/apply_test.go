package meta

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// TestApply checks, for random commands, that states stay immutable, a refused command changes nothing, the
// invariants hold, and a node that reloads its state reaches the same results.
func TestApply(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := (&State{}).clone()
		pairs := map[retiredKey]ID{}
		d := drawn{t}
		first := initCmd()
		first.GetInit().Release = Release
		s, replica := must(t, s, first), must(t, s, first)
		for _, c := range []*metapb.Command{join("n2", nil), join("n3", nil), start(2), diskOf("d0", 1, "mirror"),
			diskOf("d1", 2, "mirror3"), diskOf("d2", 3, "parity:2+1"), join("n4", nil)}[:d.n(0, 7, "beginning")] {
			s, replica = must(t, s, c), must(t, replica, c)
		}
		s.conf = Conf{Voters: []placement.NodeID{1}}
		replica.conf = s.conf
		for range d.n(1, 80, "commands") {
			before := encoded(s)
			cmd := d.command(s)
			next, err := apply(s, cmd)
			if encoded(s) != before {
				t.Fatalf("%v modified the state it was applied to", cmd)
			}
			again, rerr := apply(replica, cmd)
			if fmt.Sprint(err) != fmt.Sprint(rerr) {
				t.Fatalf("%v: %v here and %v there", cmd, err, rerr)
			}
			if err != nil {
				var e *Error
				if next != s || !errors.As(err, &e) || e.Error() == "" {
					t.Fatalf("%v: refused with %v and another state", cmd, err)
				}
				continue
			}
			checkState(t, next, pairs)
			checkLinks(t, s, next)
			checkShards(t, s, next, cmd)
			s, replica = next, again
			if d.n(0, 4, "snapshot") == 0 {
				replica = reread(t, replica)
			}
			if encoded(s) != encoded(replica) {
				t.Fatalf("%v: the replicas differ", cmd)
			}
		}
		if encoded(reread(t, s)) != encoded(s) {
			t.Fatal("decode(encode(s)) differs from s")
		}
	})
}

func must(t *rapid.T, s *State, c *metapb.Command) *State {
	n, err := apply(s, c)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// reread encodes and decodes a state.
func reread(t interface {
	Fatal(...any)
	Fatalf(string, ...any)
}, s *State) *State {
	b, err := s.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	n, err := Unmarshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// checkLinks checks that every link has a head in sync, and that no configuration changes without a new
// version.
func checkLinks(t *rapid.T, old, s *State) {
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		var all placement.Members
		for m, node := range l.Members() {
			at := s.LinkBricks(id)
			if all = all.With(m); slices.Contains(at[:m], at[m]) || l.On(node).Len() > 2 {
				t.Fatalf("%v: a brick has two slots, or a server three: %v", id, at)
			}
		}
		copies := s.GMap(id.GMap).Copies
		if l.Slots != all || len(l.Nodes) > copies+1 || l.Nodes[len(l.Nodes)-1] == 0 {
			t.Fatalf("%v of %d copies: members %v in slots %#x", id, copies, l.Nodes, l.Slots)
		}
		if l.Ver == 0 || l.InSync == 0 || !l.InSync.Has(l.Head) || (l.InSync|l.Filling|l.Fenced|l.Confirmed|l.Blank|l.Coming|l.Leaving)&^all != 0 {
			t.Fatalf("%v: %+v of members %#x", id, l, all)
		}
		if l.Leaving&^l.Fenced != 0 || l.Coming&l.whole() != 0 || l.InSync&^l.Coming == 0 {
			t.Fatalf("%v: %+v", id, l)
		}
		if l.Filling&^l.InSync != 0 || l.Fenced&^l.InSync != 0 || l.Confirmed&^l.Fenced != 0 || l.Fenced == l.InSync {
			t.Fatalf("%v: %+v", id, l)
		}
		if l.Blank&l.InSync != 0 && l.Blank&l.InSync != l.InSync {
			t.Fatalf("%v: a blank member beside a good one: %+v", id, l)
		}
		if (l.copies(l.whole()) >= copies) != l.Degraded.IsZero() {
			t.Fatalf("%v: members %#x of %#x, filling %#x, and degraded since %v", id, l.InSync, all, l.Filling, l.Degraded)
		}
		was := old.LinkInfo(id)
		if l.Ver != was.Ver && l.Fenced != 0 {
			t.Fatalf("%v: a fence outlives its version: %+v", id, l)
		}
		if was.Ver > 0 && (l.Ver < was.Ver || l.Ver == was.Ver && l.Config != was.Config) {
			t.Fatalf("%v: from %+v to %+v without a new version", id, was, l)
		}
	}
	for _, e := range s.events {
		if e.Text == "" || strings.Contains(e.Text, "%!") {
			t.Fatalf("event %+v", e)
		}
	}
}

// clusterOf returns the state of a cluster of n started data nodes.
func clusterOf(t *testing.T, n int) *State {
	t.Helper()
	first := initCmd()
	first.GetInit().Release = Release
	cmds := []*metapb.Command{first, start(1)}
	for i := 2; i <= n; i++ {
		cmds = append(cmds, Command(&metapb.Join{Name: fmt.Sprintf("n%d", i), Release: Release}), start(i))
	}
	s := build(t, cmds...)
	s.conf = Conf{Voters: []placement.NodeID{1}}
	return s
}

func start(server int) *metapb.Command {
	return Command(&metapb.Start{Node: uint32(server), Release: Release})
}

func (s *State) with(t *testing.T, cmds ...*metapb.Command) *State {
	t.Helper()
	for _, c := range cmds {
		n, err := apply(s, c)
		if err != nil {
			t.Fatalf("%v: %v", c, err)
		}
		s = n
	}
	return s
}

func refused(t *testing.T, s *State, c *metapb.Command, kind Kind, words ...string) {
	t.Helper()
	_, err := apply(s, c)
	if !errors.Is(err, kind) {
		t.Fatalf("%v: %v, want %q", c, err, kind)
	}
	for _, w := range words {
		if !strings.Contains(err.Error()+" / "+phrase.HintOf(err), w) {
			t.Errorf("%v: %q does not say %q", c, err.Error()+" / "+phrase.HintOf(err), w)
		}
	}
}

func diskOf(name string, id byte, scheme string) *metapb.Command {
	c := createCmd(name, id, "")
	c.GetCreateDisk().Scheme = scheme
	return c
}

func TestSchemes(t *testing.T) {
	s := clusterOf(t, 1).with(t, diskOf("a", 1, ""))
	if g := s.GMap(s.Family(s.Disk("a").Family).GMap); g.Scheme != placement.Stripe {
		t.Errorf("a disk on one server is a %v", g.Scheme)
	}
	refused(t, s, diskOf("b", 2, "mirror"), ErrInvalid, "2 nodes", "the cluster has 1", "join")
	s = clusterOf(t, 3).with(t, diskOf("a", 1, ""), diskOf("b", 2, "mirror"), diskOf("c", 3, "mirror3"), diskOf("d", 4, "mirror"))
	gmaps := map[string]uint32{}
	for _, d := range s.Disks() {
		gmaps[d.Name] = s.Family(d.Family).GMap
	}
	if s.GMap(gmaps["a"]).Scheme != placement.Mirror || gmaps["a"] != gmaps["b"] || gmaps["a"] != gmaps["d"] || gmaps["c"] == gmaps["a"] {
		t.Errorf("placements %v", gmaps)
	}
	// The placement is deleted with its last family, once every node has freed its part.
	s = s.with(t, deleteCmd("c"))
	fam := s.Families()[2].ID
	for i := 1; i <= 3; i++ {
		if s.GMap(gmaps["c"]) == nil {
			t.Fatalf("the placement went after %d of 3", i-1)
		}
		s = s.with(t, Command(&metapb.FamilyFreed{Family: uint32(fam), Holder: uint32(i)}))
	}
	if s.GMap(gmaps["c"]) != nil || s.Family(fam) != nil || s.GMap(gmaps["a"]) == nil {
		t.Error("the family or its placement stays, or another went")
	}
}

func join(name string, hash []byte) *metapb.Command {
	return &metapb.Command{UnixMs: 1000, Kind: &metapb.Command_Join{Join: &metapb.Join{Name: name, Release: Release, TokenHash: hash}}}
}

func TestJoinTokens(t *testing.T) {
	hash := make([]byte, 32)
	token := &metapb.Command{UnixMs: 10, Kind: &metapb.Command_CreateToken{CreateToken: &metapb.CreateToken{Hash: hash, ExpiresMs: 2000, Uses: 1}}}
	s := clusterOf(t, 1)
	refused(t, s, join("x", hash), ErrNotFound, "token", "cluster token")
	s = s.with(t, token)
	late := join("x", hash)
	late.UnixMs = 2000
	refused(t, s, late, ErrInvalid, "expired", "1970-01-01T00:00:02Z")
	s = s.with(t, join("x", hash))
	refused(t, s, join("y", hash), ErrInUse, "used by x")
	// A node that repeats its request keeps its number.
	again := s.with(t, join("x", hash))
	if len(again.Nodes()) != 2 || again.NodeByName("x").ID != s.NodeByName("x").ID {
		t.Error("asking again made another server")
	}
	s = s.with(t, start(2))
	refused(t, s, join("x", hash), ErrExists, "node 2")
	same := join("z", nil)
	same.GetJoin().Addresses = []string{"h:1"}
	s = s.with(t, same)
	other := join("v", nil)
	other.GetJoin().Addresses = []string{"h:1"}
	refused(t, s, other, ErrInUse, "h:1", "node z")
}

func TestReleases(t *testing.T) {
	s := clusterOf(t, 2)
	far := join("far", nil)
	far.GetJoin().Release = Release + 2
	refused(t, s, far, ErrInvalid, "only one version")
	for server, release := range map[int]uint32{1: 2, 2: 1} {
		s.nodes[placement.NodeID(server)].Release = release
	}
	// Newer commands are refused while any member is too old for them.
	refused(t, s, Command(&metapb.Note{Kind: "x", Text: "y"}), ErrInvalid, "n2", "upgrade")
	s.nodes[2].Release = 2
	s.with(t, Command(&metapb.Note{Kind: "x", Text: "y"}))
	times := join("slow", nil)
	times.GetJoin().TimesPermille = 2000
	s = clusterOf(t, 2)
	s.times = 1000
	refused(t, s, times, ErrInvalid, "its time scale is 2", "that of the cluster is 1", "scale = 1")
}

func leave(name string) *metapb.Command {
	return Command(&metapb.Leave{Name: name})
}

func TestLeave(t *testing.T) {
	s := clusterOf(t, 1)
	refused(t, s, leave("n1"), ErrInUse, "last node", "all its disks")
	s = clusterOf(t, 3)
	refused(t, s, leave("n1"), ErrInUse, "only voter", "could not continue without it")
	s = s.with(t, diskOf("a", 1, "mirror"))
	s = s.with(t, diskOf("b", 2, "mirror3")) // of which n3 is to hold no last copy
	refused(t, s, leave("n3"), ErrInUse, "copies of disks a, b")
	if only := s.DisksOnlyOn(3); only != "no disk" {
		t.Errorf("n3 alone has %s", only)
	}
	l := s.LinksOf(3)[0]
	m, _ := s.MemberOf(l, 3)
	s = s.with(t, reconfigure(s, l, placement.Members(0).With(m), m))
	refused(t, s, leave("n3"), ErrInUse, "last copy of some data (1 of its 5 links)", "disks a would be lost", "petal node drain n3")
	down, n3 := s.clone(), *s.Node(3)
	n3.Down = unixMs(77)
	down.nodes[3] = &n3
	refused(t, down, leave("n3"), ErrInUse, "last copy of some data", "--replace n3", "bring it back", "petal cluster accept-loss n3")
	down.with(t, deleteCmd("a")).with(t, deleteCmd("b")).with(t, leave("n3")) // the hint works
	if only := s.DisksOnlyOn(3); only != "disks a" {
		t.Errorf("n3 alone has %s", only)
	}
	s = s.with(t, deleteCmd("a")).with(t, deleteCmd("b"))
	s.conf.Learners = []placement.NodeID{2, 3}
	s = s.with(t, leave("n3"))
	if v := s.Node(3); v == nil || !v.Leaving {
		t.Fatalf("server 3: %+v", v)
	}
	n := s.clone()
	n.setConf(Conf{Voters: []placement.NodeID{1}, Learners: []placement.NodeID{2}})
	if n.Node(3) != nil {
		t.Error("raft let go of it and it is still a member")
	}
}

func reconfigure(s *State, l placement.LinkID, in placement.Members, head placement.Member) *metapb.Command {
	return &metapb.Command{UnixMs: 77, Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Links: []*metapb.LinkChange{
		{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, InSync: uint32(in), Head: uint32(head), Reason: "test"}}}}}
}

// TestReconfigureCompares checks that a change based on an old version is skipped without affecting the
// others.
func TestReconfigureCompares(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"))
	links := s.Links()
	c := reconfigure(s, links[0], 1, 0)
	c.GetReconfigure().Links = append(c.GetReconfigure().Links, reconfigure(s, links[1], 2, 1).GetReconfigure().Links...)
	s = s.with(t, reconfigure(s, links[0], 3, 1)) // another head meanwhile
	n := s.with(t, c)
	if n.Link(links[0]) != s.Link(links[0]) || n.Link(links[1]).InSync != 2 {
		t.Errorf("%v, %v", n.Link(links[0]), n.Link(links[1]))
	}
	refused(t, n, c, ErrStale)
	for _, m := range []*metapb.Command{rejoined(links[1], 1, 0), {Kind: &metapb.Command_Fence{Fence: &metapb.Fence{Gmap: 1, Position: 0, Ver: 1, Member: 1}}},
		{Kind: &metapb.Command_FenceConfirm{FenceConfirm: &metapb.FenceConfirm{Gmap: 1, Position: 0, Ver: 1, Member: 1}}}} {
		refused(t, n, m, ErrStale, "not 1")
	}
}

func rejoined(l placement.LinkID, ver uint64, m placement.Member) *metapb.Command {
	return Command(&metapb.Rejoined{Gmap: l.GMap, Position: l.Position, Ver: ver, Member: uint32(m)})
}

// TestWitness checks R14 at a start.
func TestWitness(t *testing.T) {
	begin := func(server int, witnessed uint64, brick byte) *metapb.Command {
		return Command(&metapb.Start{Node: uint32(server), Release: Release, HasWitness: true, Witnessed: witnessed,
			Bricks: [][]byte{append(make([]byte, 15), brick)}})
	}
	confirm := func(server int, inc uint64) *metapb.Command {
		return Command(&metapb.Confirm{Node: uint32(server), Incarnation: inc})
	}
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"), begin(2, 0, 9), confirm(2, 2))
	// The state is older than the brick.
	refused(t, s, begin(2, 5, 9), ErrOld, "records 2 starts", "record 5", "older than the data")
	seen := begin(2, 2, 9)
	seen.GetStart().Links = []*metapb.SeenLink{{Gmap: 1, Position: 0, Ver: 99}}
	refused(t, s, seen, ErrOld, "link 1.0", "99")
	// A crash before the brick has stored the incarnation is not a rollback.
	ok := s.with(t, begin(2, 2, 9)).with(t, begin(2, 2, 9))
	for _, l := range ok.LinksOf(2) {
		if c := ok.Link(l); c.InSync != 3 {
			t.Errorf("%v: %+v after two starts", l, c)
		}
	}
	// A brick that was set back or replaced is invalid in all its links.
	for what, cmd := range map[string]*metapb.Command{"set back": begin(2, 1, 9), "replaced": begin(2, 0, 8)} {
		back := s.with(t, cmd)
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
	s = s.with(t, reconfigure(s, l, placement.Members(0).With(m), m))
	refused(t, s, begin(2, 1, 9), ErrOld, l.String(), "would be lost", "link force")
	loss := begin(2, 1, 9)
	loss.GetStart().AcceptLoss = true
	s = s.with(t, loss)
	if i := s.LinkInfo(l); i.InSync != placement.Members(0).With(m) || i.Blank != placement.Members(0).With(1-m) {
		t.Errorf("%+v: the older data of the other member count", i)
	}
	if !slices.ContainsFunc(s.Events(), func(e *Event) bool { return e.Kind == "loss" }) {
		t.Error("no event tells of the loss")
	}
}

// TestStartBumpsEveryLink checks that a start also changes the links in which the node is out of sync, so
// that a Rejoined of its previous process is refused.
func TestStartBumpsEveryLink(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"))
	l := s.LinksOf(2)[0]
	m, _ := s.MemberOf(l, 2)
	s = s.with(t, reconfigure(s, l, placement.MembersOf(2).Without(m), 1-m))
	late := rejoined(l, s.Link(l).Ver, m)
	n := s.with(t, start(2))
	for _, id := range s.Links() {
		_, member := s.MemberOf(id, 2)
		if bumped := n.Link(id).Ver > s.Link(id).Ver; bumped != member || n.Link(id).InSync != s.Link(id).InSync {
			t.Errorf("%v: %+v, before %+v", id, n.Link(id), s.Link(id))
		}
	}
	refused(t, n, late, ErrStale)
}

// TestForceLinkOfThree checks that forcing a copy invalidates all others, whether or not they were in sync.
func TestForceLinkOfThree(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror3"))
	l := placement.LinkID{GMap: 1, Position: 0}
	s = s.with(t, reconfigure(s, l, 1, 0))
	owner := uint32(s.LinkNodes(l)[0])
	s = s.with(t, Command(&metapb.ForceLink{Gmap: 1, Position: 0, Member: 1, AcceptLoss: true, Over: []uint32{owner}, Who: "root"}))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 5 {
		t.Errorf("%+v", i)
	}
}

// TestFillingInSync checks that a member in sync can report missing blocks without a new version, and becomes
// complete only by a Filled of that version.
func TestFillingInSync(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	ver, who := s.Link(l).Ver, s.LinkNodes(l)[1]
	s = s.with(t, rejoined(l, ver, 1))
	if i := s.LinkInfo(l); i.Ver != ver || i.Filling != 2 || i.InSync != 3 || i.Degraded.IsZero() {
		t.Fatalf("%+v", i)
	}
	filled := func(ver uint64) *metapb.Command {
		return Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: s.Node(who).Incarnation, Ver: ver})
	}
	again := s.with(t, reconfigure(s, l, 1, 0))
	again = again.with(t, rejoined(l, again.Link(l).Ver, 1))
	refused(t, again, filled(ver), ErrStale)
	if i := s.with(t, filled(ver)).LinkInfo(l); i.Filling != 0 || !i.Degraded.IsZero() {
		t.Errorf("%+v", i)
	}
}

// TestTwoMachinesOfOneName checks that a new node may repeat its join before it starts, but another machine
// of the same name may not.
func TestTwoMachinesOfOneName(t *testing.T) {
	s := clusterOf(t, 1)
	ask := func(addr string) *metapb.Command {
		c := join("x", nil)
		c.GetJoin().Addresses = []string{addr}
		return c
	}
	s = s.with(t, ask("10.0.0.2:1"))
	id := s.NodeByName("x").ID
	refused(t, s, ask("10.0.0.3:1"), ErrExists, "10.0.0.2:1", "a unique name")
	if again := s.with(t, ask("10.0.0.2:1")); len(again.Nodes()) != len(s.Nodes()) || again.NodeByName("x").ID != id {
		t.Error("asking again made another server")
	}
}

func TestForceLink(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	force := func(accept bool, over ...uint32) *metapb.Command {
		return &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
			AcceptLoss: accept, Over: over, Who: "root"}}}
	}
	refused(t, s, force(true), ErrInvalid, "all its copies are complete", "nothing needs to be forced")
	s = s.with(t, reconfigure(s, l, 1, 0)) // member 0 alone
	owner := uint32(s.LinkNodes(l)[0])
	refused(t, s, force(true), ErrInUse, "may still be running")
	refused(t, s, force(false, owner), ErrInvalid, "1970-01-01 00:00:00 UTC", "would be lost", "--accept-loss")
	s = s.with(t, force(true, owner))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Head != 1 || i.Blank != 1 {
		t.Fatalf("%+v", i)
	}
	last := s.Events()[len(s.Events())-1]
	if last.Kind != "loss" || !strings.Contains(last.Text, `"root"`) {
		t.Errorf("%+v", last)
	}
	// A member that returns copies everything again.
	s = s.with(t, Command(&metapb.Rejoined{Gmap: 1, Position: 0, Ver: s.Link(l).Ver, Member: 0}))
	if i := s.LinkInfo(l); i.Blank != 0 || i.InSync != 3 || i.Filling != 1 {
		t.Errorf("%+v", i)
	}
}

// TestBarrierCompletion checks M13, M17 and the cases in between.
func TestBarrierCompletion(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	d := s.Disk("a")
	s = s.with(t, Command(&metapb.BumpVVer{Disk: d.ID[:]}))
	if n := s.Disk("a"); n.VVer != d.VVer+1 || n.Revoked != n.VVer || n.Resets != 1 {
		t.Fatalf("%+v", n)
	}
	links := s.Links()
	answer := func(l placement.LinkID, m placement.Member) Answer {
		return Answer{Link: l, Ver: s.Link(l).Ver, Member: m}
	}
	all := []Answer{answer(links[0], 0), answer(links[0], 1), answer(links[1], 0), answer(links[1], 1)}
	if got := s.Outstanding(d.ID, all); got != nil {
		t.Errorf("all have answered and %v are outstanding", got)
	}
	if got := s.Outstanding(d.ID, all[:3]); len(got) != 1 || got[0] != links[1] {
		t.Errorf("outstanding: %v", got)
	}
	complete := func(answers []Answer, over ...uint32) *metapb.Command {
		c := &metapb.CompleteBarrier{Disk: d.ID[:], Vver: d.VVer + 1, Over: over}
		for _, a := range answers {
			c.Answers = append(c.Answers, &metapb.BarrierAnswer{Gmap: a.Link.GMap, Position: a.Link.Position, Ver: a.Ver, Member: uint32(a.Member)})
		}
		return Command(c)
	}
	// M13: a member without a lease must be excluded while the other is live.
	refused(t, s, complete(all[:3], 2), ErrNotYet, "link "+links[1].String())
	// M17: nobody has a lease, so the links get new versions.
	n := s.with(t, complete(all[:2], 1, 2))
	if n.Link(links[0]) != s.Link(links[0]) || n.Link(links[1]).Ver != s.Link(links[1]).Ver+1 {
		t.Errorf("%v, %v", n.Link(links[0]), n.Link(links[1]))
	}
	// Answers under an older version do not count.
	moved := s.with(t, start(1))
	if got := moved.Outstanding(d.ID, all); len(got) != 2 {
		t.Errorf("after new versions %v are outstanding", got)
	}
}

// TestEvents checks that events are numbered and bounded.
func TestEvents(t *testing.T) {
	s := clusterOf(t, 1)
	for i := range MaxEvents + 50 {
		s = s.with(t, &metapb.Command{UnixMs: int64(i),
			Kind: &metapb.Command_Note{Note: &metapb.Note{Kind: "test", Text: fmt.Sprint(i) + strings.Repeat("é", 400)}}})
	}
	e := s.Events()
	if len(e) != MaxEvents || e[len(e)-1].Number != e[0].Number+MaxEvents-1 || len(e[0].Text) > maxEventText {
		t.Errorf("%d events from %d to %d of %d bytes", len(e), e[0].Number, e[len(e)-1].Number, len(e[0].Text))
	}
}

// TestChangesCauseEvents checks that every change of a disk or target causes an event, and that refused changes
// cause none.
func TestChangesCauseEvents(t *testing.T) {
	s := clusterOf(t, 1)
	const iqn = "iqn.2026-11.petal:a"
	size, yes := uint64(2<<20), true
	for _, c := range []struct {
		cmd  *metapb.Command
		want string
	}{
		{Command(&metapb.CreateDisk{Name: "d", Id: make([]byte, 16), Size: 1 << 20, BlockSize: 512}), "created disk d (1 MiB)"},
		{Command(&metapb.UpdateDisk{Name: "d", Size: &size}), "resized disk d from 1 MiB to 2 MiB"},
		{Command(&metapb.UpdateDisk{Name: "d", Rename: "e"}), "renamed disk d to e"},
		{Command(&metapb.UpdateDisk{Name: "e", Rename: "d"}), "renamed disk e to d"},
		{Command(&metapb.CreateTarget{Name: iqn}), "created target " + iqn},
		{Command(&metapb.MapLun{Target: iqn, Disk: "d", Number: 3}), "mapped disk d as LUN 3 of " + iqn},
		{Command(&metapb.SetAcl{Target: iqn, Acl: []string{"iqn.2026-11.host:a"}}), "changed the access list of " + iqn + " (entries: 1)"},
		{Command(&metapb.SetAcl{Target: iqn}), "every initiator may log in to " + iqn},
		{Command(&metapb.SetChap{Target: iqn}), "turned CHAP off for " + iqn},
		{Command(&metapb.SetChap{Target: iqn, Chap: &metapb.Chap{User: "u", EncryptedSecret: []byte("sealed")}}),
			"changed the CHAP names and secrets of " + iqn},
		{Command(&metapb.UpdateDisk{Name: "d", WriteBack: &yes}), "disk d acknowledges writes before they are durable"},
		{Command(&metapb.UpdateDisk{Name: "d", ReadOnly: &yes}), "made disk d read-only"},
		{Command(&metapb.UnmapLun{Target: iqn, Number: 3}), "unmapped disk d from LUN 3 of " + iqn},
		{Command(&metapb.DeleteTarget{Name: iqn}), "deleted target " + iqn},
		{Command(&metapb.DeleteDisk{Name: "d"}), "deleted disk d (2 MiB)"},
	} {
		before := s.nextEvent
		s = s.with(t, c.cmd)
		if last := s.Events()[len(s.Events())-1]; s.nextEvent != before+1 || last.Text != c.want {
			t.Errorf("%d events, the last: %q, want %q", s.nextEvent-before, last.Text, c.want)
		}
		if again, err := apply(s, c.cmd); err != nil && again.nextEvent != s.nextEvent {
			t.Errorf("%v was refused and is told of", c.cmd)
		}
	}
}

// TestDisksWithoutTheGone checks that new disks avoid a node that has been down for long, but not one that is
// briefly down.
func TestDisksWithoutTheGone(t *testing.T) {
	s := clusterOf(t, 3)
	down := reconfigure(s, placement.LinkID{}, 0, 0)
	down.GetReconfigure().Links, down.GetReconfigure().Down = nil, []uint32{3}
	s = s.with(t, diskOf("before", 1, "mirror"), down)
	soon, late := diskOf("soon", 2, "mirror"), diskOf("late", 3, "mirror")
	soon.UnixMs, late.UnixMs = down.UnixMs+goneAfter.Milliseconds()-1, down.UnixMs+goneAfter.Milliseconds()
	s = s.with(t, soon, late)
	ring := func(disk string) []placement.NodeID { return s.GMap(s.Family(s.Disk(disk).Family).GMap).Ring }
	if len(ring("before")) != 3 || len(ring("soon")) != 3 || slices.Contains(ring("late"), 3) || len(ring("late")) != 2 {
		t.Errorf("before on %v, soon on %v, late on %v", ring("before"), ring("soon"), ring("late"))
	}
	three := diskOf("three", 4, "mirror3")
	three.UnixMs = late.UnixMs
	refused(t, s, three, ErrInvalid, "the cluster has 2")
	s = s.with(t, deleteCmd("before"), deleteCmd("soon"))
	s.conf.Learners = []placement.NodeID{3}
	s.with(t, leave("n3"))
}

// TestResizeFromAnotherSize checks that one of two concurrent resizes is refused.
func TestResizeFromAnotherSize(t *testing.T) {
	s := clusterOf(t, 1).with(t, diskOf("a", 4, "stripe"))
	was := s.Disk("a").Size
	size := func(to, from uint64) *metapb.Command {
		return Command(&metapb.UpdateDisk{Name: "a", Size: &to, AllowShrink: true, IfSize: &from})
	}
	s = s.with(t, size(was/2, was))
	refused(t, s, size(was*2, was), ErrStale, "check its size")
	if got := s.with(t, size(was, was/2)).Disk("a").Size; got != was {
		t.Errorf("%d bytes, want %d", got, was)
	}
}
