package meta

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// cut takes the snapshots of the disks in a hold, and ends the hold. The proposer must have completed the
// barriers, so that every member in sync has committed all writes that it had admitted. The command names the
// link versions under which the barriers were completed, and is refused if they have changed.
func (n edit) cut(c *metapb.Cut) error {
	h, held, err := n.disks().BeginCut(c)
	if err != nil {
		return err
	}
	for _, d := range held {
		part, err := n.PartOfCut(c, d)
		if err != nil {
			return err
		}
		if len(part.Become) > 0 {
			err = n.switchDisk(d, part.Become, h)
		} else {
			err = n.cutDisk(d, part, h.Cut, c.Labels)
		}
		if err != nil {
			return err
		}
	}
	n.disks().FinishCut(c, h, held)
	return nil
}

// cutDisk performs the part of a cut that concerns one disk.
func (n edit) cutDisk(d *disks.Disk, c *metapb.CutDisk, cut ID, labels []string) error {
	if err := n.disks().PrepareCut(d, c); err != nil {
		return err
	}
	if c.Replica == metapb.ReplicaRule_YIELD {
		n.exports().Unexport(d, true)
		n.plans().StopSnapshots(d.ID)
	}
	switch discarded, err := n.disks().CutDisk(d, c, cut, n.LabelsFor(d.ID, labels)); {
	case err != nil:
		return err
	case discarded != nil:
		n.exports().InheritGuard(discarded.Entry.ID, d.ID)
		if err := n.makeRoomInTrash(d.Name, c.Trash); err != nil {
			return err
		}
		n.disks().KeepDiscarded(d, discarded)
	case c.Snapshot != "":
		n.plans().LockScheduled(n.Snapshot(d.ID, c.Snapshot), labels)
	}
	return nil
}

// CheckSwitch returns an error unless disk d can switch to the data of the second disk.
func (s *State) CheckSwitch(d, to *disks.Disk) error {
	return s.CheckSwitchable(d, to, len(s.Exports(to.ID)) > 0)
}

// switchDisk gives d the data of another disk, and deletes the other disk. The hold must include reads, because
// hosts must not read the old data of d after the switch.
func (n edit) switchDisk(d *disks.Disk, other []byte, h disks.Hold) error {
	to, err := n.DiskWithID(other)
	if err != nil {
		return err
	}
	if !h.Reads {
		return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "it cannot switch to its copy, because its reads are not paused", "")
	}
	if err := n.CheckSwitch(d, to); err != nil {
		return err
	}
	if err := n.disks().BeginSwitch(d, to); err != nil {
		return err
	}
	n.forgetDisk(to)
	n.disks().FinishSwitch(d, to)
	return nil
}
