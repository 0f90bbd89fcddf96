package layout

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Opening is a brick that an OpenBrick command is registering.
type Opening struct {
	Node  *Node // a modifiable copy that has the brick, and is not stored yet
	Brick uint32
	Past  BrickHistory
}

// BeginOpenBrick registers a brick that the node's Start command did not include. The node does not serve the
// brick until a Confirm command follows. An unknown brick gets a new number, unless it replaces a lost brick
// at the same path; it then takes over that brick's number.
// wanted lists the bricks that keep a copy which disks still need. Unless Opening.Past is AsKnown, the caller must
// invalidate the brick's data before it calls FinishOpenBrick.
func (n Edit) BeginOpenBrick(c *metapb.OpenBrick, wanted []placement.Brick) (Opening, error) {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return Opening{}, err
	}
	id, err := uuid.Decode(c.Id, "brick id")
	if err != nil {
		return Opening{}, err
	}
	if err := n.checkNotOlderThanBrick(node, c.Witnessed, c.Links); err != nil {
		return Opening{}, err
	}
	thing := fmt.Sprintf("brick %s of node %s", c.Path, n.NameOf(node.ID))
	switch {
	case node.Kind == Witness:
		return Opening{}, change.Refuse(change.ErrInvalid, thing, "a witness holds no data", "")
	case len(c.Path) > MaxPath:
		return Opening{}, change.Refuse(change.ErrInvalid, "brick", fmt.Sprintf("its path is too long (%d bytes)", len(c.Path)), "")
	case slices.Contains(node.startIDs, id) && !node.BricksFollow:
		return Opening{}, change.Refuse(change.ErrInUse, thing, "it is the node's first brick", "give each brick a separate directory")
	}
	b, known := node.BrickWithID(id)
	past := AsKnown
	switch {
	case !known:
		if b, past, err = n.numberBrick(node, c, thing, wanted); err != nil {
			return Opening{}, err
		}
	case c.JournalLost && c.LastWrites:
		past = LastWritesLost
	case c.JournalLost:
		past = JournalLost
	case b.Outdates(c.Witnessed, c.Sequence):
		past = SetBack
	}
	b.ID, b.Path, b.Failed, b.Locked, b.JournalFailed, b.NoSpace = id, c.Path, conv.Time(0), false, false, false
	node.SetBrick(b)
	return Opening{node, b.Number, past}, nil
}

// FinishOpenBrick stores the node, and makes the heads of the brick's links and shards examine them again.
func (n Edit) FinishOpenBrick(x Opening) {
	if x.Past != AsKnown {
		n.reopenLinks(x.Node.ID, n.LinksOn(x.Node.ID, x.Brick), true)
	}
	n.recheckShards(n.PlacesOn(x.Node.ID, x.Brick))
	n.nodes[x.Node.ID] = x.Node
}

// numberBrick assigns a number to a brick whose ID the state does not know, and returns the brick's entry.
func (n Edit) numberBrick(node *Node, c *metapb.OpenBrick, thing string, wanted []placement.Brick) (b Brick, past BrickHistory, err error) {
	b, lost := node.findBrick(func(b Brick) bool { return b.Path == c.Path && node.Absent(b.Number) })
	if !lost {
		if b, err = node.newBrick(c.Path); err == nil {
			n.Log("brick.added", change.AboutNode(node.ID), "added brick %s to node %s", c.Path, n.NameOf(node.ID))
		}
		return b, AsKnown, err
	}
	b.Confirmed, b.Sequence, b.Draining = 0, 0, false
	switch {
	case b.ID == uuid.ID{}: // replaceBrick has added the entry before the brick was created
		return b, AsKnown, nil
	case len(n.PartsOn(node.ID, b.Number)) == 0 && !slices.Contains(wanted, placement.Brick{Server: node.ID, Number: b.Number}):
		return b, AsKnown, nil
	case !c.AcceptLoss:
		return b, 0, change.Refuse(change.ErrNotFound, thing, "the directory no longer contains the brick that held the node's data",
			"mount the drive that holds the data, or correct the path in the configuration; if the drive is permanently lost, "+
				"run `petal drive replace "+c.Path+" --drive DRIVE`")
	}
	return b, EmptyBrick, nil
}

// confirmBrick lets a node serve a brick that an OpenBrick command has registered. The brick's links get new versions,
// which invalidates any exclusion that the controller has proposed while the brick was absent.
func (n Edit) confirmBrick(node *Node, number uint32) error {
	b, err := node.knownBrick(number)
	if err != nil {
		return err
	}
	b.Confirmed, b.Sequence = node.Incarnation, 0
	node.SetBrick(b)
	n.nodes[node.ID] = node
	n.reopenLinks(node.ID, n.LinksOn(node.ID, number), false)
	n.recheckShards(n.PlacesOn(node.ID, number))
	return nil
}

// brickSequences records how far the superblocks of a node's bricks have advanced (R14). It skips a brick that has been removed
// or is not confirmed yet.
func (n Edit) brickSequences(c *metapb.BrickSequences) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	for _, x := range c.Bricks {
		id, err := uuid.Decode(x.Id, "brick id")
		if err != nil {
			return err
		}
		if b, known := node.BrickWithID(id); known && b.Confirmed == c.Incarnation {
			b.Sequence = max(b.Sequence, x.Sequence)
			node.SetBrick(b)
		}
	}
	n.nodes[node.ID] = node
	return nil
}

// brickFailed records that a node has stopped serving a brick, so that all nodes can report it. The
// controller reconfigures the brick's links.
func (n Edit) brickFailed(c *metapb.BrickFailed) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil || !b.Failed.IsZero() && b.Locked == c.Locked && b.NoSpace == c.NoSpace && (b.JournalFailed || !c.JournalFailed) {
		return err
	}
	b.Failed, b.Locked, b.JournalFailed = cmp.Or(b.Failed, conv.Time(max(n.UnixMs, 1))), c.Locked, c.JournalFailed
	b.NoSpace = c.NoSpace
	node.SetBrick(b)
	n.nodes[node.ID] = node
	if c.Locked {
		n.Log("brick.locked", change.AboutBrick(node.ID, b.Number, b.Path), "%s is missing: %v", BrickThing(node, &b), ErrDriveLocked)
		return nil
	}
	until := "the node is restarted"
	if c.Stalled {
		until = "its drive responds normally"
	} else if c.NoSpace {
		until = "space is freed in its file system"
	} else if node.Absent(b.Number) { // a reload opens the bricks that are not open
		until = "the cause is removed and the node is reloaded"
	}
	n.Log(change.BrickFailed, change.AboutBrick(node.ID, b.Number, b.Path),
		"%s of node %s has failed and is out of service until %s: %s", node.inEvent(&b), n.NameOf(node.ID), until, c.Why)
	return nil
}

func (n Edit) brickResponds(c *metapb.BrickResponds) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil || b.Failed.IsZero() {
		return err
	}
	b.Failed = conv.Time(0)
	node.SetBrick(b)
	n.nodes[node.ID] = node
	n.recheckShards(n.PlacesOn(node.ID, b.Number))
	n.Log(change.BrickResponds, change.AboutBrick(node.ID, b.Number, b.Path), "%s is back in service", BrickThing(node, &b))
	return nil
}

// brickSpace records the capacity and usage of a brick, so that administrators are warned before writes fail
// and the planner can give the brick its share of the data.
func (n Edit) brickSpace(c *metapb.BrickSpace) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	if len(c.Path) > MaxPath {
		return change.Refuse(change.ErrInvalid, NodeThing(node.ID), fmt.Sprintf("the path of its brick is too long (%d bytes)", len(c.Path)), "")
	}
	if c.FullPercent > 100 {
		return change.Refuse(change.ErrInvalid, NodeThing(node.ID), fmt.Sprintf("%d%% is not a valid threshold for a full brick", c.FullPercent), "")
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil {
		return err
	}
	if c.Path != "" && c.Brick == 0 {
		b.Path = c.Path
	}
	was := b.Full
	b.Full, b.Capacity, b.Exact = int(c.FullPercent), c.Bytes, c.Exact
	if c.Encrypted != nil {
		b.Encrypted = *c.Encrypted
	}
	n.applyConfiguredClass(node, &b, c.Class)
	node.SetBrick(b)
	n.nodes[node.ID] = node
	about, which := change.AboutBrick(node.ID, b.Number, b.Path), node.inEvent(&b)
	switch {
	case b.Full > was:
		n.Log(change.SpaceLow, about, "%s of node %s is more than %d%% full", which, n.NameOf(node.ID), b.Full)
	case b.Full == 0 && was > 0:
		n.Log(change.SpaceRecovered, about, "%s of node %s has room again", which, n.NameOf(node.ID))
	case b.Full < was:
		n.Log("space.eased", about, "%s of node %s is less than %d%% full again", which, n.NameOf(node.ID), was)
	}
	return nil
}

func (n Edit) drainBrick(c *metapb.DrainBrick) error {
	node, b, err := n.BrickForChange(c.Node, c.Brick)
	if err != nil || b.Draining != c.Off {
		return err
	}
	if len(node.AllBricks()) == 1 && !c.Off {
		return change.Refuse(change.ErrInvalid, BrickThing(node, &b), "it is the node's only brick",
			fmt.Sprintf("to move all data off the node, run `petal node drain %s`", node.Name))
	}
	b.Draining = !c.Off
	node.SetBrick(b)
	n.nodes[node.ID] = node
	if c.Off {
		n.Log("brick.drain-stopped", change.AboutBrick(node.ID, b.Number, b.Path), "drain of %s stopped: it accepts data again", BrickThing(node, &b))
	} else {
		n.Log("brick.drain-started", change.AboutBrick(node.ID, b.Number, b.Path), "drain of %s started: its data is moving to other bricks",
			BrickThing(node, &b))
	}
	return nil
}

// RemoveBrickCommand returns the command that removes an empty brick of a node.
func (s *Layout) RemoveBrickCommand(node *Node, number uint32) *metapb.Command {
	return command.Wrap(&metapb.RemoveBrick{Node: node.Name, Brick: number, MayBeFirst: number == 0 && s.Supports(change.EqualBricks)})
}

// BrickForChange returns modifiable copies of a node and one of its bricks.
func (s *Layout) BrickForChange(name string, number uint32) (*Node, Brick, error) {
	node, err := s.NamedNodeForChange(name)
	if err != nil {
		return nil, Brick{}, err
	}
	if !node.has(number) {
		return nil, Brick{}, change.Refuse(change.ErrNotFound, fmt.Sprintf("brick %d of node %s", number, name), "", "see `petal drive list`")
	}
	return node, node.Brick(number), nil
}

// RemoveBrick removes a brick that holds no data from its node, which must be a modifiable copy.
func (n Edit) RemoveBrick(node *Node, b Brick) {
	node.dropBrick(b.Number)
	n.nodes[node.ID] = node
	n.Log(change.BrickRemoved, change.AboutBrick(node.ID, b.Number, b.Path), "removed %s", BrickThing(node, &b))
}
