package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestFailedDiskOfAnotherVersion checks that a report of a failed drive applies only to the link version that
// it names (R6).
func TestFailedDiskOfAnotherVersion(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1}
	c := Complaint{Link: l, Ver: s.Link(l).Ver, From: 1, About: 1, By: 2, On: 2}
	all := []placement.NodeID{1, 2}
	if got := words(situationOf(t, s, all, nil, c).next()); got != "1.0 v1 in 1 head 0" {
		t.Errorf("a failed disk: %s", got)
	}
	s = s.with(t, start(2))
	if got := words(situationOf(t, s, all, nil, c).next()); got != "nothing" {
		t.Errorf("it has failed before the start: %s", got)
	}
}

// TestHeadMissesNothing checks that a complete member is preferred as head (D.7).
func TestHeadMissesNothing(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror3"))
	l := placement.LinkID{GMap: 1}
	nodes := s.LinkNodes(l)
	s = s.with(t, reconfigure(s, l, 0b101, 0)).with(t, rejoined(l, 2, 1)) // member 1 is back, and copies
	got := situationOf(t, s, nodes[1:], nodes[:1]).exclude(l)
	if got == nil || got.InSync != 0b110 || got.Head != 2 {
		t.Errorf("%+v", got)
	}
}

// TestRevocationMovesTheDisk checks that only reservations which revoke access change VVer and Revoked (B).
func TestRevocationMovesTheDisk(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	d := s.Disk("a")
	for version, revokes := range []bool{false, true, false, true} {
		before := s.Disk("a")
		s = s.with(t, Command(&metapb.SwapReservation{
			Disk: d.ID[:], Version: uint64(version), Value: []byte{byte(version + 1)}, Revokes: revokes}))
		now := s.Disk("a")
		if moved := now.VVer == before.VVer+1; moved != revokes || !moved && now.VVer != before.VVer ||
			revokes != (now.Revoked > before.Revoked) || revokes && now.Revoked != now.VVer {
			t.Errorf("revokes %t: vver %d revoked %d, before %d and %d", revokes, now.VVer, now.Revoked, before.VVer, before.Revoked)
		}
	}
}

// TestFilledOfAFormerLife checks that a Filled of a previous process is refused, because its successor may
// lack blocks again (R9).
func TestFilledOfAFormerLife(t *testing.T) {
	s := clusterOf(t, 2).with(t, diskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1}
	s = s.with(t, reconfigure(s, l, 1, 0)).with(t, rejoined(l, 2, 1)).with(t, start(2))
	filled := func(incarnation uint64) *metapb.Command {
		return Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: incarnation})
	}
	now := s.Node(2).Incarnation
	refused(t, s, filled(now-1), ErrStale)
	if i := s.with(t, filled(now)).LinkInfo(l); i.Filling != 0 {
		t.Errorf("by its own word: %+v", i)
	}
}

// TestBrickReplacedBeforeItWasConfirmed checks that a replaced brick is detected even if its predecessor was
// never confirmed (R14).
func TestBrickReplacedBeforeItWasConfirmed(t *testing.T) {
	begin := func(brick byte) *metapb.Command {
		return Command(&metapb.Start{Node: 2, Release: Release, HasWitness: true, Bricks: [][]byte{append(make([]byte, 15), brick)}})
	}
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"), begin(1))
	for brick, blank := range []bool{1: false, 2: true} {
		if brick == 0 {
			continue
		}
		now := s.with(t, begin(byte(brick)))
		for _, l := range now.LinksOf(2) {
			m, _ := now.MemberOf(l, 2)
			if i := now.LinkInfo(l); i.Blank.Has(m) != blank || i.InSync.Has(m) == blank {
				t.Errorf("brick %d: %v: %+v", brick, l, i)
			}
		}
	}
}
