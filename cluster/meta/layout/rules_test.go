package layout_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestFilledOfAFormerLife checks that a Filled of a previous process is refused, because its successor may
// lack blocks again (R9).
func TestFilledOfAFormerLife(t *testing.T) {
	s := With(t, ClusterOf(t, 2), DiskOf("a", 1, "mirror"))
	l := placement.LinkID{GMap: 1}
	s = With(t, s, ReconfigureCmd(s, l, 1, 0), RejoinedCmd(l, 2, 1), StartCmd(2))
	filled := func(incarnation uint64) *metapb.Command {
		return meta.Command(&metapb.Filled{Gmap: 1, Position: 0, Member: 1, Incarnation: incarnation})
	}
	now := s.Node(2).Incarnation
	Refused(t, s, filled(now-1), change.ErrStale)
	if i := With(t, s, filled(now)).LinkInfo(l); i.Filling != 0 {
		t.Errorf("by its own word: %+v", i)
	}
}

// TestBrickReplacedBeforeItWasConfirmed checks that a replaced brick is detected even if its predecessor was
// never confirmed (R14).
func TestBrickReplacedBeforeItWasConfirmed(t *testing.T) {
	begin := func(brick byte) *metapb.Command {
		return meta.Command(&metapb.Start{Node: 2, Release: change.Release, HasWitness: true, Bricks: [][]byte{append(make([]byte, 15), brick)}})
	}
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"), begin(1))
	for brick, blank := range []bool{1: false, 2: true} {
		if brick == 0 {
			continue
		}
		now := With(t, s, begin(byte(brick)))
		for _, l := range now.LinksOf(2) {
			m, _ := now.MemberOf(l, 2)
			if i := now.LinkInfo(l); i.Blank.Has(m) != blank || i.InSync.Has(m) == blank {
				t.Errorf("brick %d: %v: %+v", brick, l, i)
			}
		}
	}
}
