package cluster

import (
	"errors"
	"fmt"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
)

// describeBricks adds to cmd the incarnation and the link versions that the bricks have recorded. It refuses
// the start if any brick is newer than the cluster state s (R14). That must be checked before the start is
// committed, because each start advances the state. After enough attempts, an old state would no longer look
// older than the bricks.
func describeBricks(s *meta.State, cmd *metapb.Start, bricks []*openingBrick) error {
	if len(bricks) == 0 {
		return nil
	}
	if first := bricks[0]; startsWithFirstBrick(s, first) {
		first.required = true
		first.await(first.examined)
		if err := describeFirstBrick(s, cmd, first); err != nil {
			return fmt.Errorf("brick %s: %w", first.Path, err)
		}
		return nil
	}
	cmd.BricksFollow = true
	for _, x := range bricks {
		if !isClosed(x.examined) {
			continue
		}
		// If a newer version of petal wrote the brick, the start must fail. Otherwise the brick would be reported as
		// failed, and the status would advise replacing a sound drive.
		if errors.Is(x.unreadable, brick.ErrNewer) {
			return fmt.Errorf("brick %s: %w", x.Path, x.unreadable)
		}
		if !x.own() {
			continue
		}
		if x.newer != nil {
			return fmt.Errorf("brick %s: %w", x.Path, x.newer)
		}
		cmd.Witnessed, cmd.Links = max(cmd.Witnessed, uint64(x.super.Incarnation)), append(cmd.Links, seenLinks(x.super)...)
	}
	return nil
}

// startsWithFirstBrick reports whether the first brick of the configuration must be registered by the Start command.
// The node then does not start without that brick. There are three such cases:
//
//   - Some node runs petal 0.2, which assumes that a running node serves its brick 0.
//   - The node is new, so an unusable directory is a mistake in its configuration.
//   - The administrator has accepted the loss of that brick for this start, and is waiting for the outcome. This does
//     not apply to a lost journal, which only the command OpenBrick can report.
func startsWithFirstBrick(s *meta.State, first *openingBrick) bool {
	node := s.Node(first.n.self)
	switch {
	case !s.Supports(change.EqualBricks):
		return true
	case node.NoFirst:
		return false
	case !node.BricksFollow && (node.Brick(0).Confirmed == 0 || node.Brick(0).Path == ""):
		return true
	case !first.AcceptLoss || first.Path != node.Brick(0).Path:
		return false
	}
	first.await(first.examined)
	return !isClosed(first.examined) || !first.givesUpJournal
}

// describeFirstBrick adds the first brick's ID and recorded versions to cmd, and creates the brick if the node is
// new. It refuses a brick that is missing or foreign, which means that the drive was replaced or is not mounted.
// Applying cmd checks the versions against the cluster state (R14).
func describeFirstBrick(s *meta.State, cmd *metapb.Start, x *openingBrick) error {
	if !isClosed(x.examined) {
		return x.n.ctx.Err()
	}
	if x.unreadable != nil {
		return x.unreadable
	}
	node, super := s.Node(x.n.self), x.super
	accept := "`petal node serve --accept-loss-of " + x.Path + "`"
	switch {
	case super == nil && node.Brick(0).ID != (meta.ID{}) && !x.AcceptLoss:
		return &change.Error{Kind: change.ErrNotFound, Thing: fmt.Sprintf("brick %x", node.Brick(0).ID),
			Why: "this node's data is on that brick, but the configured directory contains no brick",
			Advice: "mount the brick's drive, or correct the path in the configuration; if the drive is permanently lost, run " + accept +
				" to start with an empty brick (the lost brick had the only complete copy of " + s.DisksOnlyOn(node.ID) + ")"}
	case super == nil:
		x.id.Brick = x.n.env.newID()
		if err := brick.Create(x.n.brickOptions(x.configuredBrick, 0), x.id); err != nil {
			return err
		}
	case !x.own():
		return foreignBrickError(super, x.id)
	case isFurther(node, super.Brick): // opening it as the first would discard its data
		return &change.Error{Kind: change.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick),
			Why: fmt.Sprintf("it is listed first in the configuration, but this node's first brick is %x", node.Brick(0).ID),
			Advice: "restore the previous order of the bricks in the configuration; if the original first brick is permanently lost, " +
				"put an empty directory in its place and run " + accept}
	case node.Brick(0).ID != (meta.ID{}) && node.Brick(0).ID != meta.ID(super.Brick) && !x.AcceptLoss:
		return &change.Error{Kind: change.ErrInvalid, Thing: fmt.Sprintf("brick %x", super.Brick),
			Why:    fmt.Sprintf("it is not the brick that this node used before, which is %x", node.Brick(0).ID),
			Advice: "correct the path in the configuration; to replace a lost brick with an empty one, run " + accept}
	case x.newer != nil:
		return x.newer
	default:
		x.id.Brick = super.Brick
		cmd.Witnessed, cmd.Sequence, cmd.Links = uint64(super.Incarnation), sequenceToReport(s, super.Sequence), seenLinks(super)
	}
	cmd.Bricks, cmd.HasWitness, cmd.AcceptLoss = [][]byte{x.id.Brick[:]}, true, x.AcceptLoss
	if s.Supports(change.EqualBricks) {
		cmd.FirstPath = x.Path
	}
	return x.n.bricks.claimID(x.configuredBrick, x.id.Brick)
}

func isFurther(node *layout.Node, id meta.ID) bool {
	b, known := node.BrickWithID(id)
	return known && b.Number != 0
}
