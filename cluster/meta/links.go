package meta

import (
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
)

// These commands change links, and affect the disks in them. A dropped family or epoch stays in the state until each
// node that holds its placement has freed it, so it may be due when a node stops being a member.

func (n edit) reconfigure(c *metapb.Reconfigure) error {
	r, err := n.layout().Reconfigure(c)
	if err != nil {
		return err
	}
	if r.Vacated {
		n.disks().DropAllFreed()
	}
	n.layout().FinishReconfigure(c, r, n.SetAside)
	return nil
}

func (n edit) filled(c *metapb.Filled) error {
	err := n.layout().Filled(c)
	if err == nil && c.Lost {
		n.disks().DoubtCopies(layout.LinkID(c.Gmap, c.Position))
	}
	return err
}

func (n edit) dropMember(c *metapb.DropMember) error {
	x, err := n.layout().DropMember(c)
	if x != nil {
		n.disks().ReportInterrupted(x.Interrupted)
		n.layout().FinishDropMember(x)
		n.disks().DropAllFreed()
	}
	return err
}

func (n edit) forceLink(c *metapb.ForceLink) error {
	x, err := n.layout().ForceLink(c)
	if err != nil {
		return err
	}
	n.disks().ReportInterrupted(x.Interrupted)
	if x.LostWrites {
		n.recordLoss(false, layout.LinkID(c.Gmap, c.Position))
	}
	n.layout().FinishForceLink(x)
	return nil
}

func (n edit) shardsChecked(c *metapb.ShardsChecked) error {
	id := layout.LinkID(c.Gmap, c.Position)
	old := n.Shards(id)
	interrupted, err := n.layout().ShardsChecked(c)
	if err != nil {
		return err
	}
	n.disks().ReportInterrupted(interrupted)
	n.layout().ReportPlaces(id, old)
	return nil
}
