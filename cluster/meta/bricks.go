package meta

import (
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// openBrick registers a brick of a running node. If the brick was replaced or restored, disks may lose data.
func (n edit) openBrick(c *metapb.OpenBrick) error {
	wanted := n.Needed()
	if !n.Supports(change.LastingRepairs) {
		wanted = n.Wanted()
	}
	x, err := n.layout().BeginOpenBrick(c, n.KeptBricks(wanted))
	if err != nil {
		return err
	}
	if x.Past != layout.AsKnown {
		if err := n.blankBrick(x.Node, x.Brick, x.Past, c.AcceptLoss); err != nil {
			return err
		}
	}
	n.layout().FinishOpenBrick(x)
	return nil
}

// removeBrick removes a brick that holds no data, unless it is the node's only one.
func (n edit) removeBrick(c *metapb.RemoveBrick) error {
	node, b, err := n.BrickForChange(c.Node, c.Brick)
	if err != nil {
		return err
	}
	switch {
	case len(node.AllBricks()) == 1:
		return change.Refuse(change.ErrInvalid, layout.BrickThing(node, &b), "it is the node's only brick",
			"`petal drive replace` puts another drive in its place")
	case c.Brick == 0 && !c.MayBeFirst:
		return change.Refuse(change.ErrInvalid, layout.BrickThing(node, &b),
			"it is the node's first brick, which can be removed only after all nodes are upgraded",
			"`petal status --cluster` shows how far the upgrade is")
	}
	if links := n.PartsOn(node.ID, c.Brick); len(links) > 0 {
		return change.Refuse(change.ErrInUse, layout.BrickThing(node, &b), fmt.Sprintf("it holds data of %s (%s)", n.DisksOn(links),
			phrase.Count(len(links), "link")),
			fmt.Sprintf("`petal drive drain %s %d --wait` moves the data to other bricks; then remove the brick", node.Name, c.Brick))
	}
	if err := n.checkNotWanted(node, b); err != nil {
		return err
	}
	n.layout().RemoveBrick(node, b)
	return nil
}

// checkNotWanted refuses to remove a brick that may have the only good copy of some lost blocks.
func (s *State) checkNotWanted(node *layout.Node, b layout.Brick) error {
	links := s.WantedOn(placement.Brick{Server: node.ID, Number: b.Number})
	if len(links) == 0 {
		return nil
	}
	return change.Refuse(change.ErrInUse, layout.BrickThing(node, &b), "it keeps an older copy of lost data of "+s.DisksOn(links),
		"`petal status --cluster` shows how to use that copy; `petal cluster accept-loss --older-copies "+node.Name+"` gives it up")
}

func (n edit) replaceBrick(c *metapb.ReplaceBrick) error {
	node, old, err := n.BrickToReplace(c)
	if err != nil {
		return err
	}
	from := placement.Brick{Server: node.ID, Number: old.Number}
	if err := n.CheckReplaceable(from); err != nil && !c.AcceptLoss {
		return err
	}
	next, err := layout.Successor(node, old.Number, c.Path)
	if err == nil {
		next.Class, err = n.Succeeds(node, old, next)
	}
	if err != nil {
		return err
	}
	node.SetBrick(next)
	n.passOnBrick(node, old.Number, next.Number)
	n.Log(change.BrickReplaced, change.AboutBrick(node.ID, old.Number, old.Path), "replaced %s by an empty brick at %s",
		layout.BrickThing(node, &old), next.Path)
	return nil
}

// passOnBrick gives up the data of a brick, and removes the brick from its node, which must be a modifiable copy. Another brick of
// the node takes over its slots and places.
func (n edit) passOnBrick(node *layout.Node, old, next uint32) {
	n.emptyBrick(placement.Brick{Server: node.ID, Number: old})
	n.layout().PassOnBrick(node, old, next)
}
