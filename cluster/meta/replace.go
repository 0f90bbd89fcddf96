package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// replaceNode gives a dead node's place to a new machine.
func (n edit) replaceNode(c *metapb.ReplaceNode) error {
	old := n.NodeToReplace(c)
	if err := n.CheckReplacement(c, old, n.needsRelease3()); err != nil {
		return err
	}
	if err := n.checkBricksFollow(c, old); err != nil {
		return err
	}
	node, err := n.layout().ReplaceMachine(old, c.Machine)
	if err != nil {
		return err
	}
	adopted, err := n.adoptBricks(node, c)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("a new machine at %s has taken the place of node %s", strings.Join(node.Addresses, ", "), old.Name)
	if node.Kind == layout.Data {
		text += fmt.Sprintf(", with %d of its %d bricks", adopted, len(node.AllBricks()))
	}
	n.Log("member.replaced", change.AboutNode(node.ID), "%s", text)
	return nil
}

// checkBricksFollow returns an error if the new machine's bricks have seen a log entry that the cluster state
// lacks. The Start command makes a more detailed check, but it comes too late to prevent the replacement.
func (s *State) checkBricksFollow(c *metapb.ReplaceNode, old *layout.Node) error {
	lostBy := func(r Recovered) bool { return c.Reached > r.Index && c.Reached < r.Index+leapIndex }
	if c.Reached <= s.index && !slices.ContainsFunc(s.recovered, lostBy) {
		return nil
	}
	return change.Refuse(change.ErrOld, "the cluster state",
		fmt.Sprintf("the bricks of %s have a newer version of it than the other nodes, and may also hold newer data", old.Name),
		"to keep the data of the other nodes, repeat the command with empty drives; to keep the data of these bricks instead, "+
			"stop the other nodes and run `petal cluster recover --replace NODES` on this machine")
}

// adoption pairs a brick of the node with the brick of the new machine that takes its place.
type adoption struct {
	old   layout.Brick
	found *metapb.FoundBrick
}

// current reports whether the machine has the brick itself, and not an older copy of it or an empty one.
func (a adoption) current() bool {
	return ID(a.found.Id) == a.old.ID && !a.old.Outdates(a.found.Witnessed, a.found.Sequence)
}

// matchBricks matches the bricks that the new machine has found with the bricks that the state lists for the node.
// Each empty brick of the machine replaces one listed brick that was not found. The second result holds the listed
// bricks that were neither found nor replaced.
func matchBricks(node *layout.Node, c *metapb.ReplaceNode) (pairs []adoption, missing []layout.Brick, err error) {
	missing = slices.DeleteFunc(node.AllBricks(), func(b layout.Brick) bool { return b.ID == ID{} })
	pair := func(at int, f *metapb.FoundBrick) {
		pairs = append(pairs, adoption{missing[at], f})
		missing = slices.Delete(missing, at, at+1)
	}
	var unused []*metapb.FoundBrick
	for i, f := range c.Bricks {
		id, err := uuid.Decode(f.Id, "brick id")
		if err != nil {
			return nil, nil, err
		}
		at := slices.IndexFunc(missing, func(b layout.Brick) bool { return b.ID == id })
		switch {
		case len(f.Path) > layout.MaxPath:
			return nil, nil, change.Refuse(change.ErrInvalid, "brick", fmt.Sprintf("its path is too long (%d bytes)", len(f.Path)), "")
		case slices.ContainsFunc(c.Bricks[:i], func(o *metapb.FoundBrick) bool { return slices.Equal(o.Id, f.Id) }):
			return nil, nil, change.Refuse(change.ErrInUse, "brick "+f.Path, "it is a copy of another brick of this machine", "leave out the older of the two")
		case at < 0 && f.HoldsData:
			return nil, nil, change.Refuse(change.ErrOld, "brick "+f.Path,
				fmt.Sprintf("its data is out of date, because node %s has continued without this brick", node.Name),
				"leave the brick out, or use an empty drive in its place; do not erase the brick while you may still need its data")
		case at < 0:
			unused = append(unused, f)
		default:
			pair(at, f)
		}
	}
	for _, f := range unused[:min(len(unused), len(missing))] {
		pair(max(0, slices.IndexFunc(missing, func(b layout.Brick) bool { return b.Path == f.Path })), f)
	}
	return pairs, missing, nil
}

// ForecastReplacement returns what the command c would give up if it were applied to s.
func (s *State) ForecastReplacement(c *metapb.ReplaceNode) disks.Forecast {
	node := s.NodeToReplace(c)
	if node == nil || !c.AcceptLoss {
		return nil
	}
	pairs, missing, err := matchBricks(node, c)
	if err != nil || len(pairs) == 0 {
		return nil
	}
	return s.forecastBricks(node, slices.Concat(replacedBricks(pairs), missing))
}

// CheckKeepsCopies refuses the command c if it would put an empty brick in the place of one that can repair a loss, and does not accept a
// loss. The proposer must call it, because older nodes apply the command without this check.
func (s *State) CheckKeepsCopies(c *metapb.ReplaceNode) error {
	node := s.NodeToReplace(c)
	if node == nil || c.AcceptLoss {
		return nil
	}
	pairs, _, _ := matchBricks(node, c) // the command reports that error
	copies := s.NeededOn(func(b placement.Brick) bool {
		emptied := func(a adoption) bool { return a.old.Number == b.Number && ID(a.found.Id) != a.old.ID }
		return b.Server == node.ID && slices.ContainsFunc(pairs, emptied)
	})
	switch {
	case len(copies) == 0:
		return nil
	case node.Down.IsZero():
		return change.Refuse(change.ErrNotYet, "node "+node.Name, "it is up", "check the name; to move a node to another machine, stop it first")
	}
	names := conv.Map(s.KeptBricks(copies), func(b placement.Brick) string { return layout.BrickThing(node, new(node.Brick(b.Number))) })
	return change.Refuse(change.ErrOld, "", "a copy of lost data is on "+phrase.And(names)+", and this machine does not have it", adviceOriginalDrive)
}

// replacedBricks returns the bricks whose successors are empty or out of date.
func replacedBricks(pairs []adoption) (replaced []layout.Brick) {
	for _, a := range pairs {
		if !a.current() {
			replaced = append(replaced, a.old)
		}
	}
	return replaced
}

// forecastBricks is ForecastLoss for some bricks of one node.
func (s *State) forecastBricks(node *layout.Node, bricks []layout.Brick) disks.Forecast {
	return s.ForecastLoss(conv.Map(bricks, func(b layout.Brick) placement.Brick { return placement.Brick{Server: node.ID, Number: b.Number} }))
}

// adoptBricks gives the node the bricks of the new machine, and returns how many of them are up to date. A brick
// for which the machine has no successor stays in the state as absent, so that its drive can still be mounted
// later. If the command accepts a loss and some data depends on such bricks, they are given up instead.
func (n edit) adoptBricks(node *layout.Node, c *metapb.ReplaceNode) (adopted int, err error) {
	pairs, missing, err := matchBricks(node, c)
	if err != nil {
		return 0, err
	}
	replaced := replacedBricks(pairs)
	if !c.AcceptLoss && !n.forecastBricks(node, replaced).Lossless() {
		lacked := slices.Concat(replaced, missing)
		return 0, onlyCopyError(node, lacked, n.forecastBricks(node, lacked))
	}
	for _, a := range pairs {
		if err := n.putBrick(node, a); err != nil {
			return 0, err
		}
	}
	if c.AcceptLoss && len(pairs) > 0 && !n.forecastBricks(node, missing).Lossless() {
		for _, b := range missing {
			heir := max(0, slices.IndexFunc(pairs, func(a adoption) bool { return a.old.Class == b.Class }))
			n.passOnBrick(node, b.Number, pairs[heir].old.Number)
		}
	}
	return len(pairs) - len(replaced), nil
}

// putBrick carries out an adoption. It invalidates the data of the node's brick unless the new machine has the
// current version of that brick.
func (n edit) putBrick(node *layout.Node, a adoption) error {
	b := a.old
	if !a.current() {
		if ID(a.found.Id) != b.ID {
			n.emptyBrick(placement.Brick{Server: node.ID, Number: b.Number})
		} else if err := n.blankBrick(node, b.Number, layout.SetBack, true); err != nil {
			return err
		}
		b.Confirmed, b.Sequence, b.Full, b.Draining, b.Encrypted = 0, 0, 0, false, false
	}
	b.ID, b.Path = ID(a.found.Id), a.found.Path
	node.SetBrick(b)
	node.BricksFollow = true // so that the machine may list its bricks in any order
	return nil
}

func onlyCopyError(node *layout.Node, lacked []layout.Brick, lost disks.Forecast) error {
	names := conv.Map(lacked, func(b layout.Brick) string { return layout.BrickThing(node, &b) })
	return change.Refuse(change.ErrOld, "", fmt.Sprintf("the only current copy of some data is on %s, and this machine does not have it, or has an "+
		"older copy of it; this would be lost: %s", phrase.Or(names), lost),
		adviceOriginalDrive)
}

const adviceOriginalDrive = "attach the original drive and repeat the command; if that drive is permanently lost, add --accept-loss"
