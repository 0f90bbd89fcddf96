package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func openBrickOf(s *State, server, id byte, path string, witnessed uint64, accept bool) *metapb.Command {
	return Command(&metapb.OpenBrick{Node: uint32(server), Incarnation: s.Node(placement.NodeID(server)).Incarnation,
		Id: append(make([]byte, 15), id), Path: path, Witnessed: witnessed, AcceptLoss: accept})
}

func confirmBrickOf(s *State, server, number uint32) *metapb.Command {
	return Command(&metapb.Confirm{Node: server, Incarnation: s.Node(placement.NodeID(server)).Incarnation, Brick: number})
}

// bricked returns a cluster of two nodes, the first with two bricks, and one disk each of stripe and mirror.
func bricked(t *testing.T) *State {
	t.Helper()
	s := clusterOf(t, 2)
	s = s.with(t, openBrickOf(s, 1, 0x51, "/b", 0, false))
	s = s.with(t, confirmBrickOf(s, 1, 1))
	for i, scheme := range []string{"stripe", "mirror"} {
		cmd := diskOf(scheme, byte(i+1), scheme)
		cmd.GetCreateDisk().Links = s.NewLinks()
		s = s.with(t, cmd)
	}
	return s
}

// TestLinksAreDealtToBricks checks that new links are spread over the bricks, and that this survives
// encoding.
func TestLinksAreDealtToBricks(t *testing.T) {
	s := bricked(t)
	for _, want := range []struct {
		node  placement.NodeID
		brick uint32
		links int
	}{{1, 0, 32 + 64}, {1, 1, 32 + 64}, {2, 0, 64 + 128}, {2, 1, 0}} {
		if got := len(s.LinksOn(want.node, want.brick)); got != want.links {
			t.Errorf("server %d has %d links on brick %d, want %d", want.node, got, want.brick, want.links)
		}
	}
	again, err := decode(s.encode())
	if err != nil || encoded(again) != encoded(s) {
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
	s := bricked(t).with(t, start(1))
	refused(t, s, openBrickOf(s, 1, 0x51, "/b", 0, false), ErrOld, "stripe")
	refused(t, s, openBrickOf(s, 1, 0x52, "/b", 0, false), ErrNotFound, "no longer contains the brick")
	refused(t, s, openBrickOf(s, 1, 0x51, "/b", 99, false), ErrOld, "older than the data")
	s = s.with(t, openBrickOf(s, 1, 0x52, "/b", 0, true))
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

// TestAbsentBrickIsNotWaitedFor checks that links continue without an unopened brick, and move away from one
// that has failed for long.
func TestAbsentBrickIsNotWaitedFor(t *testing.T) {
	s := bricked(t).with(t, start(1))
	v := situationOf(t, s, []placement.NodeID{1, 2}, nil)
	v.Now = v.CommandTimeout - 1
	if r := v.reconfigure(); r != nil {
		t.Fatalf("the controller does not wait at all: %v", r)
	}
	v.Now = v.CommandTimeout
	cmd := v.next()
	if r := cmd.GetReconfigure(); r == nil || len(r.Links) != 64 {
		t.Fatalf("the controller wants %v", cmd)
	}
	failed := &metapb.Command{UnixMs: 1, Kind: &metapb.Command_BrickFailed{BrickFailed: &metapb.BrickFailed{Node: 1,
		Incarnation: s.Node(1).Incarnation, Brick: 1, Why: "gone"}}}
	s = s.with(t, failed)
	v = situationOf(t, s, []placement.NodeID{1, 2}, nil)
	v.Now = 0
	cmd = v.next()
	if r := cmd.GetReconfigure(); r == nil || len(r.Links) != 64 {
		t.Fatalf("the controller waits for a brick that is known not to come: %v", cmd)
	}
	s = s.with(t, cmd)
	dropped, added := 0, []placement.LinkID(nil)
	for len(added) == 0 {
		v = situationOf(t, s, []placement.NodeID{1, 2}, nil)
		v.UnixMs = s.goneAfter().Milliseconds() + 1
		if cmd = v.next(); cmd == nil {
			t.Fatalf("nothing comes to the other brick; %d links have left", dropped)
		}
		cmd.UnixMs = v.UnixMs
		s = s.with(t, cmd)
		if d := cmd.GetDropMember(); d != nil {
			dropped += 1 + len(d.More)
		}
		for _, a := range toAdd(cmd) {
			added = append(added, linkID(a.Gmap, a.Position))
		}
	}
	if s.BrickOf(added[0], 1) != 0 || dropped != 64 {
		t.Errorf("%d links left the brick that is lost, the first comes to brick %d", dropped, s.BrickOf(added[0], 1))
	}
}

// TestBrickNumbersEnd checks that no brick number exceeds what the cache can store.
func TestBrickNumbersEnd(t *testing.T) {
	s := bricked(t).clone()
	v := *s.nodes[1]
	v.numbered = maxBrickNumber
	s.nodes[1] = &v
	refused(t, s, openBrickOf(s, 1, 0x59, "/c", 0, false), ErrInvalid, "used up its 65535 brick numbers")
}
