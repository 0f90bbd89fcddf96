package meta

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func (n edit) init(c *metapb.Init) error {
	n.disks().FirstFamilies()
	return n.layout().Found(c)
}

func (n edit) join(c *metapb.Join) error { return n.layout().Join(c, n.needsRelease3()) }

// start registers a node's new process. If its first brick was replaced or restored, disks may lose data.
func (n edit) start(c *metapb.Start) error {
	node, past, err := n.layout().BeginStart(c, n.needsRelease3())
	if err != nil {
		return err
	}
	if past != layout.AsKnown {
		if err := n.blankBrick(node, 0, past, c.AcceptLoss); err != nil {
			return err
		}
	}
	return n.layout().FinishStart(c, node, past)
}

// needsRelease3 reports whether the state holds anything that petal 0.1 would ignore. Outside the layout, these are
// initiator groups, limits of targets and disks, and records of data loss.
func (s *State) needsRelease3() bool {
	return s.LayoutNeedsRelease3() || len(s.InitiatorGroups()) > 0 || slices.ContainsFunc(s.Targets(), (*exports.Target).Limited) ||
		slices.ContainsFunc(s.Disks(), func(d *disks.Disk) bool { return d.Limits != disks.Limits{} || d.ByMap || !d.LostSince.IsZero() })
}

// leave begins the removal of a node. The node is deleted from the state once it has left the raft group.
func (n edit) leave(c *metapb.Leave) error {
	node, err := n.NamedNodeForChange(c.Name)
	if err != nil || node.Leaving {
		return err
	}
	if err := n.checkRemovable(node, layout.NamedNodeThing(c.Name)); err != nil {
		return err
	}
	n.layout().Leave(node)
	n.dropRemovedNodes()
	return nil
}

// checkRemovable refuses to remove a node if data or the cluster state would be lost with it.
func (s *State) checkRemovable(v *layout.Node, thing string) error {
	othersStay := slices.ContainsFunc(s.Nodes(), func(o *layout.Node) bool { return o.ID != v.ID && !o.Leaving })
	voters := slices.DeleteFunc(slices.Clone(s.Conf().Voters), func(id placement.NodeID) bool { return id == v.ID })
	switch {
	case !othersStay:
		return change.Refuse(change.ErrInUse, thing, "it is the last node, so removing it would destroy the cluster and all its disks", "stop it instead")
	case s.Conf().Voter(v.ID) && len(voters) == 0:
		return change.Refuse(change.ErrInUse, thing, "it is the only voter, so the cluster could not continue without it",
			"wait until another node has become a voter (see `petal status --cluster`), or add a node")
	}
	disks := s.DiskNamesOn(s.PartsOf(v.ID))
	if len(disks) == 0 {
		return cmp.Or(conv.Map(v.AllBricks(), func(b layout.Brick) error { return s.checkNotWanted(v, b) })...)
	}
	last := s.LinksOnlyOn(v.ID)
	why := fmt.Sprintf("it holds copies of disks %s", change.SomeOf(disks))
	if len(s.LinksOf(v.ID)) == 0 {
		why = fmt.Sprintf("it holds shards of disks %s", change.SomeOf(disks))
	}
	advice := fmt.Sprintf("`petal node drain %s --wait` moves its data to the other nodes; then remove the node", v.Name)
	if awaited := s.AwaitedBricks(); s.Supports(change.ExactLoss) && slices.ContainsFunc(awaited, func(b placement.Brick) bool { return b.Server == v.ID }) {
		advice = fmt.Sprintf("the node may have the only good copy of some data, so bring it back and drain it; if its drives are lost too, "+
			"first run `petal cluster accept-loss %s`", v.Name)
	}
	if len(last) > 0 {
		why = fmt.Sprintf("it has the last copy of some data (%d of its %d links), "+
			"so parts of %s would be lost", len(last), len(s.LinksOf(v.ID)), s.DisksOn(last))
	}
	if !v.Down.IsZero() {
		advice = layout.AdviceReplace(v) + " and can reuse its remaining drives; to remove the node instead: " + advice
	}
	return change.Refuse(change.ErrInUse, thing, why, advice)
}

// dropRemovedNodes deletes the leaving nodes that have left the raft group.
func (n edit) dropRemovedNodes() {
	for _, v := range n.Nodes() {
		if v.Leaving && !n.Conf().Has(v.ID) {
			n.layout().DropNode(v)
			delete(n.sessions, v.ID)
			// A dropped family stays in the state until the nodes have freed its data. This node may have been the
			// last one that had not done so.
			n.disks().DropAllFreed()
			n.layout().PassOnHomes()
		}
	}
}
