package cluster

import (
	"errors"
	"testing"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
)

// TestBrickIsLocked checks that a node reports the encryption of its bricks, treats the bare mount point of an encrypted
// brick as missing even if the brick holds no data, and serves the brick again once it is unlocked.
func TestBrickIsLocked(t *testing.T) { virtual(t, brickIsLocked) }

func brickIsLocked(t *testing.T) {
	c := newMemClusterWith(t, 1, 1, secondBrick)
	s := c.nodes[0]
	await := func(encrypted, locked bool) {
		t.Helper()
		eventually(t, s.Node, func(state *meta.State) bool {
			first, b := state.Node(1).Brick(0), state.Node(1).Brick(1)
			return !first.Encrypted && b.Encrypted == encrypted && b.Locked == locked && b.Failed.IsZero() != locked
		})
	}
	await(false, false)
	s.encrypted.Store(true)
	await(true, false)

	c.kill(0)
	drive := s.more[0]
	s.more[0] = newMemDisk()
	s.encrypted.Store(false)
	c.start(0)
	await(true, true)
	if _, err := brick.Peek(s.more[0].disk); !errors.Is(err, brick.ErrNoBrick) || !errors.Is(s.Status().Bricks[1].Failed, layout.ErrDriveLocked) {
		t.Errorf("the mount point: %v; the bricks: %+v", err, s.Status().Bricks)
	}

	s.more[0] = drive
	s.encrypted.Store(true)
	s.AddBricksIn(s.opt.Bricks, func(*BrickOptions) BrickEnv { return c.env(s).Bricks[1] })
	await(true, false)
	eventually(t, s.Node, func(state *meta.State) bool { return !state.Node(1).Absent(1) })
	if b := s.Status().Bricks; b[0].Encrypted || !b[1].Encrypted {
		t.Errorf("the bricks are %+v", b)
	}
}
