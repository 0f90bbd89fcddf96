package meta_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRefusalEvents checks that a refusal causes an event, at most once an hour for the same reason, and
// changes nothing else.
func TestRefusalEvents(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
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
		next, _, err := s.ApplyEntry(s.Term(), s.Index(), data)
		if err == nil {
			t.Fatalf("%v was accepted", cmd)
		}
		without := Clone(next)
		without.History = s.History
		without.TakeSessions(s)
		if Encoded(without) != Encoded(s) {
			t.Errorf("%v: refused, and it has changed something", cmd)
		}
		text := ""
		if e := next.Events(); LastEvent(next) == LastEvent(s)+1 {
			last := e[len(e)-1]
			if text = last.Text; last.Kind != "refused" || last.Time.UnixMilli() != at {
				t.Errorf("event %+v", last)
			}
		}
		s = next
		return text
	}
	old := StartCmd(2)
	old.GetStart().Witnessed = 9
	force := meta.Command(&metapb.ForceLink{Gmap: s.Links()[0].GMap, AcceptLoss: true, Who: "me"})
	for _, c := range []struct {
		cmd  *metapb.Command
		want string
	}{
		{JoinCmd("new", make([]byte, 32)), `node "new" was not let in: join token: not found`},
		{old, "node n2 may not start: the cluster state that node n2 starts with: it is older than the data"},
		{meta.Command(&metapb.Leave{Name: "n2"}), `node "n2" was not removed: node "n2": it holds copies`},
		{force, "was not forced to another copy: "},
		{DiskOf("b", 2, "mirror3"), `disk "b" was not made: scheme mirror3: it needs 3 nodes`},
	} {
		const noon = 1_800_000_000_000
		if got := try(noon, c.cmd); !strings.Contains(got, c.want) {
			t.Errorf("event %q, want %q", got, c.want)
		}
		if got := try(noon+time.Hour.Milliseconds()/2, c.cmd); got != "" {
			t.Errorf("told twice: %q", got)
		}
		if got := try(noon+time.Hour.Milliseconds()+1, c.cmd); !strings.Contains(got, c.want) {
			t.Errorf("an hour later: event %q, want %q", got, c.want)
		}
	}
	// This refusal concerns only the caller.
	if got := try(5, DiskOf("a", 3, "mirror")); got != "" {
		t.Errorf("a name that is taken is an event: %q", got)
	}
}

// TestEmptyBrick checks that an empty replacement brick never overrides another node's valid copy, which must
// be forced first. If no copy is complete, the loss must be accepted.
func TestEmptyBrick(t *testing.T) {
	testenv.PastLoss(t)
	begin := func(id placement.NodeID, brick byte, witnessed uint64, accept bool) *metapb.Command {
		return &metapb.Command{UnixMs: 60, Kind: &metapb.Command_Start{Start: &metapb.Start{Node: uint32(id), Release: change.Release,
			Bricks:     [][]byte{append(make([]byte, 15), brick)},
			HasWitness: true, Witnessed: witnessed, AcceptLoss: accept}}}
	}
	base := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1, Position: 0}
	owner, other := base.LinkNodes(l)[0], base.LinkNodes(l)[1]
	base = With(t, base, begin(owner, 7, 0, false))
	inc := base.Node(owner).Incarnation
	base = With(t, base, meta.Command(&metapb.Confirm{Node: uint32(owner), Incarnation: inc}))
	alone := base
	for _, id := range base.LinksOf(owner) {
		m, _ := base.MemberOf(id, owner)
		alone = With(t, alone, ReconfigureCmd(alone, id, placement.Members(0).With(m), m))
	}
	for what, brick := range map[string]byte{"another": 8, "made anew": 7} {
		Refused(t, alone, begin(owner, brick, 0, false), change.ErrOld, "older or incomplete copies", "petal cluster link force 1.0 1.1 --copy-on n2")
		Refused(t, alone, begin(owner, brick, 0, true), change.ErrOld, "discard those copies", "petal cluster link force 1.0 1.1 --copy-on n2 --accept-loss")
		// The advice works.
		s := alone
		for _, id := range s.LinksOf(owner) {
			m, _ := s.MemberOf(id, other)
			s = With(t, s, meta.Command(&metapb.ForceLink{Gmap: id.GMap, Position: id.Position, Member: uint32(m), AcceptLoss: true,
				Over: []uint32{uint32(owner)}, Who: "root"}))
		}
		s = With(t, s, begin(owner, brick, 0, false))
		if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 1 {
			t.Errorf("%s brick: %+v", what, i)
		}
	}
	// A brick that was set back may still be the better copy, so the administrator chooses.
	Refused(t, alone, begin(owner, 7, inc-1, false), change.ErrOld, "would be lost", "link force")
	if i := With(t, alone, begin(owner, 7, inc-1, true)).LinkInfo(l); i.InSync != 1 || i.Blank != 2 {
		t.Errorf("set back: %+v", i)
	}
	// The other one is back and in sync, and misses blocks that only the owner had.
	copies := alone
	for _, id := range alone.LinksOf(owner) {
		m, _ := alone.MemberOf(id, owner)
		copies = With(t, copies, RejoinedCmd(id, copies.Link(id).Ver, 1-m))
		copies = With(t, copies, ReconfigureCmd(copies, id, placement.Members(0).With(1-m), 1-m))
	}
	for _, witnessed := range []uint64{0, inc - 1} {
		Refused(t, copies, begin(owner, 7, witnessed, false), change.ErrOld, "no other node has a complete copy", "(links 1.0", "--accept-loss")
		s := With(t, copies, begin(owner, 7, witnessed, true))
		if i := s.LinkInfo(l); i.InSync != 2 || i.Blank != 1 || i.Filling != 2 {
			t.Errorf("its source is blank: %+v", i)
		}
		if !slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Kind == "loss" }) {
			t.Error("no event tells of the loss")
		}
	}
	// With a whole copy elsewhere nothing needs to be accepted.
	whole := alone
	for _, id := range alone.LinksOf(owner) {
		m, _ := alone.MemberOf(id, owner)
		whole = With(t, whole, RejoinedCmd(id, whole.Link(id).Ver, 1-m))
		whole = With(t, whole, meta.Command(&metapb.Filled{Gmap: id.GMap, Position: id.Position, Member: uint32(1 - m), Incarnation: 1}))
	}
	if i := With(t, whole, begin(owner, 8, 0, true)).LinkInfo(l); i.InSync != 2 || i.Blank != 1 {
		t.Errorf("an empty brick beside a whole copy: %+v", i)
	}
}
