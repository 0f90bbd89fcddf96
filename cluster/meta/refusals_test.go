package meta

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestRefusalEvents checks that a refusal causes an event, at most once an hour for the same reason, and
// changes nothing else.
func TestRefusalEvents(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	number := uint64(0)
	// try proposes a command that must be refused, and returns the resulting event.
	try := func(at int64, cmd *metapb.Command) string {
		t.Helper()
		number++
		cmd.UnixMs = at
		data, err := proto.Marshal(&metapb.Proposal{Origin: 1, Session: 1, Number: number, Floor: number, Command: cmd})
		if err != nil {
			t.Fatal(err)
		}
		next, _, err := s.ApplyEntry(s.term, s.index, data)
		if err == nil {
			t.Fatalf("%v was accepted", cmd)
		}
		without := next.clone()
		without.events, without.nextEvent, without.sessions = s.events, s.nextEvent, s.sessions
		if encoded(without) != encoded(s) {
			t.Errorf("%v: refused, and it has changed something", cmd)
		}
		text := ""
		if e := next.Events(); next.nextEvent == s.nextEvent+1 {
			last := e[len(e)-1]
			if text = last.Text; last.Kind != "refused" || last.Time.UnixMilli() != at {
				t.Errorf("event %+v", last)
			}
		}
		s = next
		return text
	}
	old := start(2)
	old.GetStart().Witnessed = 9
	force := Command(&metapb.ForceLink{Gmap: s.Links()[0].GMap, AcceptLoss: true, Who: "me"})
	for _, c := range []struct {
		cmd  *metapb.Command
		want string
	}{
		{join("new", make([]byte, 32)), `node "new" was not let in: join token: not found`},
		{old, "node n2 may not start: the cluster state that node n2 starts with: it is older than the data"},
		{Command(&metapb.Leave{Name: "n2"}), `node "n2" was not removed: node "n2": it holds copies`},
		{force, "was not forced to another copy: "},
		{diskOf("b", 2, "mirror3"), `disk "b" was not made: scheme mirror3: it needs 3 nodes`},
	} {
		const noon = 1_800_000_000_000
		if got := try(noon, c.cmd); !strings.Contains(got, c.want) {
			t.Errorf("event %q, want %q", got, c.want)
		}
		if got := try(noon+onceIn.Milliseconds()/2, c.cmd); got != "" {
			t.Errorf("told twice: %q", got)
		}
		if got := try(noon+onceIn.Milliseconds()+1, c.cmd); !strings.Contains(got, c.want) {
			t.Errorf("an hour later: event %q, want %q", got, c.want)
		}
	}
	// This refusal concerns only the caller.
	if got := try(5, diskOf("a", 3, "mirror")); got != "" {
		t.Errorf("a name that is taken is an event: %q", got)
	}
}

// TestForceOfNothing checks that a blank copy cannot be forced, because all data of the link would be lost.
func TestForceOfNothing(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	nodes := s.LinkNodes(l)
	for _, id := range s.LinksOf(nodes[1]) {
		m, _ := s.MemberOf(id, nodes[1])
		s = s.with(t, reconfigure(s, id, placement.MembersOf(2).Without(m), 1-m))
	}
	force := &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
		AcceptLoss: true, Over: []uint32{uint32(nodes[0])}, Who: "root"}}}
	s.with(t, force)
	for i, brick := range []ID{{9: 9}, {8: 8}} { // another brick than it had
		s = s.with(t, &metapb.Command{UnixMs: int64(50 + i), Kind: &metapb.Command_Start{Start: &metapb.Start{Node: uint32(nodes[1]),
			Release: Release, Bricks: [][]byte{brick[:]}, HasWitness: true, AcceptLoss: i > 0}}})
	}
	refused(t, s, force, ErrInvalid, "n2 is invalid: its brick", "brick was replaced", "backup")
}

// TestForceOfOneThatCopies checks that an incomplete member in sync can be forced, but only once its source
// has no lease.
func TestForceOfOneThatCopies(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	source := uint32(s.LinkNodes(l)[0])
	force := func(accept bool, over ...uint32) *metapb.Command {
		return &metapb.Command{UnixMs: 99, Kind: &metapb.Command_ForceLink{ForceLink: &metapb.ForceLink{Gmap: 1, Position: 0, Member: 1,
			AcceptLoss: accept, Over: over, Who: "root"}}}
	}
	s = s.with(t, reconfigure(s, l, 1, 0))
	s = s.with(t, &metapb.Command{UnixMs: 80, Kind: &metapb.Command_Rejoined{Rejoined: &metapb.Rejoined{Gmap: 1, Position: 0, Ver: s.Link(l).Ver, Member: 1}}})
	s = s.with(t, reconfigure(s, l, 2, 1)) // the source is gone, and member 1 has not copied all
	refused(t, s, force(true), ErrInUse, "may still be running, and has data that node n2 lacks")
	refused(t, s, force(false, source), ErrInvalid, "has lacked", "only n1 had", "--accept-loss")
	ver := s.Link(l).Ver
	s = s.with(t, force(true, source))
	if i := s.LinkInfo(l); i.InSync != 2 || i.Head != 1 || i.Blank != 1 || i.Filling != 2 || i.Ver != ver+1 {
		t.Errorf("%+v", i)
	}
	if last := s.Events()[len(s.Events())-1]; last.Kind != "loss" || !strings.Contains(last.Text, "that this copy has lacked") {
		t.Errorf("%+v", last)
	}
	// A complete member needs no force.
	s = s.with(t, Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: 1}))
	refused(t, s, force(true, source), ErrInvalid, "already has a current copy", "nothing needs to be forced")
}

// TestEmptyBrick checks that an empty replacement brick never overrides another node's valid copy, which must
// be forced first. If no copy is complete, the loss must be accepted.
func TestEmptyBrick(t *testing.T) {
	begin := func(id placement.NodeID, brick byte, witnessed uint64, accept bool) *metapb.Command {
		return &metapb.Command{UnixMs: 60, Kind: &metapb.Command_Start{Start: &metapb.Start{Node: uint32(id), Release: Release,
			Bricks:     [][]byte{append(make([]byte, 15), brick)},
			HasWitness: true, Witnessed: witnessed, AcceptLoss: accept}}}
	}
	base := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	owner, other := base.LinkNodes(l)[0], base.LinkNodes(l)[1]
	base = base.with(t, begin(owner, 7, 0, false))
	inc := base.Node(owner).Incarnation
	base = base.with(t, Command(&metapb.Confirm{Node: uint32(owner), Incarnation: inc}))
	alone := base
	for _, id := range base.LinksOf(owner) {
		m, _ := base.MemberOf(id, owner)
		alone = alone.with(t, reconfigure(alone, id, placement.Members(0).With(m), m))
	}
	for what, brick := range map[string]byte{"another": 8, "made anew": 7} {
		refused(t, alone, begin(owner, brick, 0, false), ErrOld, "older or incomplete copies", "petal link force 1.0 1.1 --node n2")
		refused(t, alone, begin(owner, brick, 0, true), ErrOld, "discard those copies", "petal link force 1.0 1.1 --node n2 --accept-loss")
		// The advice works.
		s := alone
		for _, id := range s.LinksOf(owner) {
			m, _ := s.MemberOf(id, other)
			s = s.with(t, Command(&metapb.ForceLink{Gmap: id.GMap, Position: id.Position, Member: uint32(m), AcceptLoss: true,
				Over: []uint32{uint32(owner)}, Who: "root"}))
		}
		s = s.with(t, begin(owner, brick, 0, false))
		if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 1 {
			t.Errorf("%s brick: %+v", what, i)
		}
	}
	// A brick that was set back may still be the better copy, so the administrator chooses.
	refused(t, alone, begin(owner, 7, inc-1, false), ErrOld, "would be lost", "link force")
	if i := alone.with(t, begin(owner, 7, inc-1, true)).LinkInfo(l); i.InSync != 1 || i.Blank != 2 {
		t.Errorf("set back: %+v", i)
	}
	// The other one is back and in sync, and misses blocks that only the owner had.
	copies := alone
	for _, id := range alone.LinksOf(owner) {
		m, _ := alone.MemberOf(id, owner)
		copies = copies.with(t, rejoined(id, copies.Link(id).Ver, 1-m))
		copies = copies.with(t, reconfigure(copies, id, placement.Members(0).With(1-m), 1-m))
	}
	for _, witnessed := range []uint64{0, inc - 1} {
		refused(t, copies, begin(owner, 7, witnessed, false), ErrOld, "no other node has a complete copy", "(links 1.0", "--accept-loss")
		s := copies.with(t, begin(owner, 7, witnessed, true))
		if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 1 || i.Filling != 2 {
			t.Errorf("its source is blank: %+v", i)
		}
		if !slices.ContainsFunc(s.Events(), func(e *Event) bool { return e.Kind == "loss" }) {
			t.Error("no event tells of the loss")
		}
	}
	// With a whole copy elsewhere nothing needs to be accepted.
	whole := alone
	for _, id := range alone.LinksOf(owner) {
		m, _ := alone.MemberOf(id, owner)
		whole = whole.with(t, rejoined(id, whole.Link(id).Ver, 1-m))
		whole = whole.with(t, Command(&metapb.Filled{Gmap: id.GMap, Position: id.Position, Member: uint32(1 - m), Incarnation: 1}))
	}
	if i := whole.with(t, begin(owner, 8, 0, true)).LinkInfo(l); i.InSync != 2 || i.Blank != 1 {
		t.Errorf("an empty brick beside a whole copy: %+v", i)
	}
}

// TestBrickFailed checks that the failure of a brick is recorded until its node restarts.
func TestBrickFailed(t *testing.T) {
	s := clusterOf(t, 2)
	failed := func(incarnation uint64) *metapb.Command {
		return &metapb.Command{UnixMs: 77, Kind: &metapb.Command_BrickFailed{BrickFailed: &metapb.BrickFailed{Node: 2,
			Incarnation: incarnation, Why: "input/output error"}}}
	}
	refused(t, s, failed(9), ErrStale)
	s = s.with(t, failed(1))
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
	if read, err := Unmarshal(b); err != nil || encoded(read) != encoded(s) || read.Node(2).Brick(0).Failed.UnixMilli() != 77 {
		t.Errorf("a snapshot forgets it: %v", err)
	}
	if again := s.with(t, failed(1)); len(again.Events()) != len(s.Events()) {
		t.Error("told twice")
	}
	if s = s.with(t, start(2)); !s.Node(2).Brick(0).Failed.IsZero() {
		t.Error("the next process has failed before it began")
	}
}
