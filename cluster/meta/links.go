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
	n.layout().FinishReconfigure(c, r)
	return nil
}

func (n edit) dropMember(c *metapb.DropMember) error {
	vacated, err := n.layout().DropMember(c)
	if vacated {
		n.disks().DropAllFreed()
	}
	return err
}

func (n edit) forceLink(c *metapb.ForceLink) error {
	lostWrites, err := n.layout().ForceLink(c)
	if lostWrites {
		n.disks().RecordLoss(layout.LinkID(c.Gmap, c.Position))
	}
	return err
}
