package meta

import (
	"testing"
	"time"

	"petal/cluster/meta/metapb"
)

// TestBrickIsDrainedAndRemoved checks that only an empty brick can be removed, that its number is not reused,
// and that drains survive encoding.
func TestBrickIsDrainedAndRemoved(t *testing.T) {
	drain := func(node string, brick uint32, off bool) *metapb.Command {
		return Command(&metapb.DrainBrick{Node: node, Brick: brick, Off: off})
	}
	remove := func(brick uint32) *metapb.Command {
		return Command(&metapb.RemoveBrick{Node: "n1", Brick: brick})
	}
	s := bricked(t)
	refused(t, s, remove(1), ErrInUse, "data of disks mirror, stripe (96 links)")
	refused(t, s, remove(0), ErrInvalid, "first brick")
	refused(t, s, drain("n1", 7, false), ErrNotFound, "brick 7")
	refused(t, s, drain("n2", 0, false), ErrInvalid, "only brick")
	s = s.with(t, drain("n1", 0, false)).with(t, drain("n1", 1, false))
	again, err := decode(s.encode())
	if err != nil || !again.Node(1).Brick(0).Draining || !again.Node(1).Brick(1).Draining {
		t.Errorf("the drains are forgotten: %v", err)
	}
	if s = s.with(t, drain("n1", 0, true)); s.Node(1).Brick(0).Draining || !s.Node(1).Brick(1).Draining {
		t.Error("ending one drain ends another, or none")
	}

	s = s.with(t, openBrickOf(s, 1, 0x52, "/c", 0, false)).with(t, remove(2))
	s = s.with(t, openBrickOf(s, 1, 0x53, "/d", 0, false))
	if b := s.Node(1).AllBricks(); len(b) != 3 || b[2].Number != 3 || b[2].Path != "/d" {
		t.Errorf("the bricks are %+v", b)
	}
}

// TestFailureInTheFuture checks that a failure dated far ahead by a wrong clock does not postpone rebuilding.
func TestFailureInTheFuture(t *testing.T) {
	s, now := bricked(t), time.Unix(1e9, 0)
	for ahead, want := range map[time.Duration]bool{-time.Hour: true, -time.Minute: false, time.Minute: false, time.Hour: true} {
		if got := s.failedForLong(now.Add(ahead), now.UnixMilli()); got != want {
			t.Errorf("a brick that fails in %v is given up: %t", ahead, got)
		}
	}
}
