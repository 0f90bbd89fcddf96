package control

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestAbsentBrickIsNotWaitedFor checks that links continue without an unopened brick, and move away from one
// that has failed for long.
func TestAbsentBrickIsNotWaitedFor(t *testing.T) {
	s := With(t, Bricked(t), StartCmd(1))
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
	s = With(t, s, failed)
	v = situationOf(t, s, []placement.NodeID{1, 2}, nil)
	v.Now = 0
	cmd = v.next()
	if r := cmd.GetReconfigure(); r == nil || len(r.Links) != 64 {
		t.Fatalf("the controller waits for a brick that is known not to come: %v", cmd)
	}
	s = With(t, s, cmd)
	dropped, added := 0, []placement.LinkID(nil)
	for len(added) == 0 {
		v = situationOf(t, s, []placement.NodeID{1, 2}, nil)
		v.UnixMs = s.GoneAfter().Milliseconds() + 1
		if cmd = v.next(); cmd == nil {
			t.Fatalf("nothing comes to the other brick; %d links have left", dropped)
		}
		cmd.UnixMs = v.UnixMs
		s = With(t, s, cmd)
		if d := cmd.GetDropMember(); d != nil {
			dropped += 1 + len(d.More)
		}
		for _, a := range toAdd(cmd) {
			added = append(added, layout.LinkID(a.Gmap, a.Position))
		}
	}
	if s.BrickOf(added[0], 1) != 0 || dropped != 64 {
		t.Errorf("%d links left the brick that is lost, the first comes to brick %d", dropped, s.BrickOf(added[0], 1))
	}
}

// TestAwaitedBrickStays checks that the controller does not drop a member on a failed brick while a scrub has found damage in
// the remaining copy. The node would discard the only good copy when the drive returns.
func TestAwaitedBrickStays(t *testing.T) {
	testenv.PastLoss(t)
	s, at := With(t, Bricked(t), StartCmd(1)), placement.Brick{Server: 1, Number: 1}
	s = With(t, s, meta.Command(&metapb.BrickFailed{Node: 1, Incarnation: s.Node(1).Incarnation, Brick: 1, Why: "unmounted"}))
	s = With(t, s, situationOf(t, s, []placement.NodeID{1, 2}, nil).next())
	links := s.LinksOn(at.Server, at.Number)
	l := s.LinkInfo(links[slices.IndexFunc(links, func(id placement.LinkID) bool { return len(s.LinkNodes(id)) == 2 })])
	for awaited, want := range []placement.Brick{at, {}} {
		scrub := &metapb.Scrubbed{Gmap: l.ID.GMap, Position: l.ID.Position, Lost: uint64(awaited), Awaited: uint64(awaited)}
		v := situationOf(t, With(t, s, meta.Command(scrub)), []placement.NodeID{1, 2}, nil)
		v.UnixMs = s.Node(1).Brick(1).Failed.Add(s.GoneAfter()).UnixMilli()
		if got := v.removable(&l, s.LinkBricks(l.ID)); got != want {
			t.Errorf("with %d damaged blocks, the member on %v is dropped, not %v", awaited, got, want)
		}
	}
}
