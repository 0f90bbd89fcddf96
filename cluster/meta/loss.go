package meta

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func (n edit) acceptLoss(c *metapb.AcceptLoss) error {
	a, err := n.layout().BeginAcceptLoss(c)
	if err != nil {
		return err
	}
	n.disks().ReportInterrupted(a.Interrupted)
	if err := n.giveUp(a.Bricks, false); err != nil {
		return err
	}
	n.layout().FinishAcceptLoss(a)
	return nil
}

// emptyBrick records that brick b was replaced by an empty brick, which keeps the link slots and shard places
// of the old one. The old brick must have stopped serving. If a link has no other current copy, its disks get
// a gap, so that hosts read errors instead of zeros in place of the lost data.
func (n edit) emptyBrick(b placement.Brick) {
	_ = n.giveUp([]placement.Brick{b}, true) // cannot fail, because a link that has no other copy simply stays on b
}

// giveUp invalidates the data on some bricks (see layout.Edit.GiveUp), and records what the disks have lost. An
// unfinished copy of a disk is deleted instead, because its source may still have the data.
func (n edit) giveUp(bricks []placement.Brick, replaced bool) error {
	unknown, empty, err := n.layout().GiveUp(bricks, replaced)
	if err != nil {
		return err
	}
	n.loseLinks(unknown, empty)
	return nil
}

// loseLinks gives gaps to the disks in some links; see disks.Edit.LoseLinks.
func (n edit) loseLinks(unknown, empty []placement.LinkID) {
	n.restartWork(unknown)
	n.disks().LoseLinks(unknown, empty)
}

// recordLoss records in the disks that links have lost writes; see disks.Edit.MarkLost.
func (n edit) recordLoss(lastWrites bool, links ...placement.LinkID) {
	if (lastWrites || n.KeepsCopies) && n.Supports(change.LossRecords) { // only commands of petal 0.4 set the first two
		n.restartWork(links)
		n.disks().RestartOwnMerges(links)
	}
	n.disks().MarkLost(lastWrites, links...)
}

// restartWork keeps background work from completing with writes that the links have lost. It deletes the unfinished copies
// in their placements, and makes the merges that move a child start over.
func (n edit) restartWork(links []placement.LinkID) {
	for _, d := range n.Copies() {
		gmap := n.Family(d.Family).GMap
		if slices.ContainsFunc(links, func(l placement.LinkID) bool { return l.GMap == gmap }) {
			n.cancelCopy(d)
		}
	}
	n.disks().RestartMoves(links)
}

// cancelCopy deletes an unfinished copy that has lost data.
func (n edit) cancelCopy(d *disks.Disk) {
	n.disks().DropData(d)
	n.forgetDisk(d)
	n.Log(change.CopyCanceled, disks.AboutDisk(d), "canceled the copy to disk %s, because a part of it was lost; start the copy again", d.Name)
}

// copyVerified records that a link has read back a copy, or cancels the copy if it is damaged. The original disk may have the
// damaged blocks intact, and the switch would free them.
func (n edit) copyVerified(c *metapb.CopyVerified) error {
	d, err := n.disks().MarkVerified(c)
	if err == nil && c.Damaged {
		n.cancelCopy(d)
	}
	return err
}

// blankBrick invalidates the data on a brick that was replaced or restored to an older state. If disks would lose
// acknowledged writes, it fails unless acceptLoss is set.
//
// Hosts then read what the brick has, as in earlier versions. But if the brick is empty and other bricks may have some of a link's data,
// the link gets a gap. Nothing else would show that this data is needed, so it would be erased.
func (n edit) blankBrick(node *layout.Node, brick uint32, past layout.BrickHistory, acceptLoss bool) error {
	at := placement.Brick{Server: node.ID, Number: brick}
	var gaps, empty []placement.LinkID
	if past == layout.EmptyBrick && acceptLoss && n.Supports(change.KeptCopies) {
		gaps, empty = n.Salvageable(at)
	}
	only, interrupted, err := n.layout().BlankCopies(node, brick, past)
	if err != nil {
		return err
	}
	n.disks().ReportInterrupted(interrupted)
	if len(gaps) > 0 {
		n.loseLinks(gaps, empty)
		only = slices.DeleteFunc(only, func(id placement.LinkID) bool { return slices.Contains(gaps, id) })
	}
	thing := fmt.Sprintf("the bricks of node %s", n.NameOf(node.ID))
	switch {
	case len(only) > 0 && !acceptLoss:
		return change.Refuse(change.ErrOld, thing,
			fmt.Sprintf("they were replaced or restored from an older backup, and no other node has a complete copy; "+
				"acknowledged writes to %s would be lost (links %s)",
				n.DisksOn(only), change.SomeOf(conv.Map(only, placement.LinkID.String))),
			adviceSetBack(node, brick)+
				"; if `petal cluster link list` shows an older copy on another node, `petal cluster link force` can use that copy instead")
	case len(only) > 0 && past == layout.LastWritesLost:
		n.recordLoss(true, only...)
		n.Log("loss.bricks", change.AboutNode(node.ID), "the last writes to %s may be lost: their only current copy was in a lost journal of node %s",
			n.DisksOn(only), n.NameOf(node.ID))
	case len(only) > 0:
		n.recordLoss(false, only...)
		n.Log("loss.bricks", change.AboutNode(node.ID),
			"writes to %s are lost: their only current copy was on a brick of node %s that was replaced or restored "+
				"from an older backup; an administrator accepted the loss, and older copies on other nodes are discarded too",
			n.DisksOn(only), n.NameOf(node.ID))
	}
	n.Log("link.discarded", change.AboutNode(node.ID),
		"a brick of node %s was replaced or restored from an older backup: its data will be copied again from other nodes", n.NameOf(node.ID))
	return n.blankShards(at, acceptLoss)
}

// LossDiverged is the event for acknowledged writes that a node had lost, and that a returning node has revealed.
const LossDiverged change.EventCode = "loss.diverged"

// diverged invalidates some copies of one node, and records the losses that they reveal. It skips the links whose versions have
// changed, and fails if none is left.
func (n edit) diverged(first *metapb.Diverged) (refusal error) {
	var node placement.NodeID
	var lost []placement.LinkID
	var heads []placement.Brick
	for _, c := range append([]*metapb.Diverged{first}, first.More...) {
		l, interrupted, err := n.layout().BlankDiverged(c)
		if err != nil {
			refusal = err
			continue
		}
		n.disks().ReportInterrupted(interrupted)
		if node = l.Nodes[c.Member]; c.Lost {
			lost, heads = append(lost, l.ID), append(heads, n.LinkBricks(l.ID)[l.Head])
		}
	}
	if node == 0 {
		return refusal
	}
	if len(lost) > 0 {
		// Any link on these bricks may have lost writes. Its other members cannot reveal that if they never had the writes, and
		// they may have been filled from the brick since.
		var names []string
		var suspect []placement.LinkID
		for _, b := range layout.SortedBricks(heads) {
			names, suspect = append(names, n.NameOf(b.Server)), append(suspect, n.LinksOn(b.Server, b.Number)...)
		}
		n.recordLoss(false, suspect...)
		n.LogOnce(LossDiverged, change.AboutNode(node),
			"writes to %s are lost: node %s has returned with acknowledged writes that are missing on %s, and hosts may have read older data since; "+
				"other disks on the same drive may lack writes too; "+
				"check for a machine that was reverted, or a drive that loses its write cache in a power failure",
			n.DisksOn(lost), n.NameOf(node), change.SomeOf(slices.Compact(names)))
	}
	n.LogOnce("link.diverged", change.AboutNode(node),
		"some data on node %s may differ from the current copies: it will be copied again from other nodes", n.NameOf(node))
	return nil
}

// adviceSetBack returns the ways out for a brick that lacks data which no other has. It names the flag for one brick, because
// --accept-loss would also give up a drive that is merely not mounted.
func adviceSetBack(node *layout.Node, brick uint32) string {
	return "put back the original drive, or stop the node and accept the loss with `petal node serve --accept-loss-of " +
		cmp.Or(node.Brick(brick).Path, "PATH") + "`, after which hosts may read older data or zeros without an error"
}

// blankShards records that a brick lacks shards because it was replaced or restored to an older state. If too
// few other places are complete to rebuild the shards, the administrator must accept the loss.
func (n edit) blankShards(b placement.Brick, acceptLoss bool) error {
	lost := n.layout().BlankPlaces(b)
	if len(lost) > 0 && !acceptLoss {
		return change.Refuse(change.ErrOld, "the bricks of node "+n.NameOf(b.Server),
			fmt.Sprintf("they were replaced or restored from an older backup, and the other nodes have too few shards to rebuild them; "+
				"erasure-coded data of %s would be lost (links %s)",
				n.DisksOn(lost), change.SomeOf(conv.Map(lost, placement.LinkID.String))),
			adviceSetBack(n.Node(b.Server), b.Number))
	}
	n.loseSealed(lost)
	return nil
}

// loseSealed records data loss in links that have lost more places than they have parity shards.
func (n edit) loseSealed(links []placement.LinkID) {
	if len(links) > 0 {
		n.recordLoss(false, links...)
		n.Log("loss.shards", change.About{}, "erasure-coded data of %s is lost: too few of its shards are left", n.DisksOn(links))
	}
}
