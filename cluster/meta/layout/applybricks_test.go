package layout_test

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestBrickIsDrainedAndRemoved checks that only an empty brick can be removed, that its number is not reused,
// and that drains survive encoding.
func TestBrickIsDrainedAndRemoved(t *testing.T) {
	drain := func(node string, brick uint32, off bool) *metapb.Command {
		return meta.Command(&metapb.DrainBrick{Node: node, Brick: brick, Off: off})
	}
	remove := func(brick uint32) *metapb.Command {
		return meta.Command(&metapb.RemoveBrick{Node: "n1", Brick: brick})
	}
	s := Bricked(t)
	Refused(t, s, remove(1), change.ErrInUse, "data of disks mirror, stripe (96 links)")
	Refused(t, s, remove(0), change.ErrInvalid, "first brick")
	Refused(t, s, drain("n1", 7, false), change.ErrNotFound, "brick 7")
	Refused(t, s, drain("n2", 0, false), change.ErrInvalid, "only brick")
	s = With(t, s, drain("n1", 0, false), drain("n1", 1, false))
	again, err := Decode(Encode(s))
	if err != nil || !again.Node(1).Brick(0).Draining || !again.Node(1).Brick(1).Draining {
		t.Errorf("the drains are forgotten: %v", err)
	}
	if s = With(t, s, drain("n1", 0, true)); s.Node(1).Brick(0).Draining || !s.Node(1).Brick(1).Draining {
		t.Error("ending one drain ends another, or none")
	}

	s = With(t, s, OpenBrickOf(s, 1, 0x52, "/c", 0, false), remove(2))
	s = With(t, s, OpenBrickOf(s, 1, 0x53, "/d", 0, false))
	if b := s.Node(1).AllBricks(); len(b) != 3 || b[2].Number != 3 || b[2].Path != "/d" {
		t.Errorf("the bricks are %+v", b)
	}
}

// TestFailureInTheFuture checks that a failure dated far ahead by a wrong clock does not postpone rebuilding.
func TestFailureInTheFuture(t *testing.T) {
	s, now := Bricked(t), time.Unix(1e9, 0)
	for ahead, want := range map[time.Duration]bool{-time.Hour: true, -time.Minute: false, time.Minute: false, time.Hour: true} {
		if got := s.FailedForLong(now.Add(ahead), now.UnixMilli()); got != want {
			t.Errorf("a brick that fails in %v is given up: %t", ahead, got)
		}
	}
}
