package meta

import (
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// These commands create and delete disks, to which targets and plans refer. cut.go and trash.go hold the others.

func (n edit) createDisk(c *metapb.CreateDisk) error {
	// Released versions check a new copy before it has its ID. No real disk has the zero ID, but a log may name it.
	if err := n.disks().CreateDisk(c, len(n.Exports(ID{})) > 0); err != nil {
		return err
	}
	return n.exports().ExportNewDisk(c)
}

func (n edit) deleteDisk(c *metapb.DeleteDisk) error {
	d, err := n.DiskToDelete(c)
	if err != nil {
		return err
	}
	n.exports().Unexport(d, c.InUse)
	if n.UsesTrash(d) {
		n.plans().Unplan(d.ID)
		n.makeRoomInTrash(d.Name)
		n.disks().TrashDisk(d)
		return nil
	}
	snapshots := n.Snapshots(d.ID)
	n.disks().DropData(d)
	if err := n.CheckUnreferenced(d, snapshots); err != nil {
		return err
	}
	n.forgetDisk(d)
	if !n.IsQuiet(d.Name) {
		n.Log("disk.deleted", disks.AboutDisk(d), "deleted disk %s (%s)", d.Name, phrase.Size(d.Size))
	}
	return nil
}

// forgetDisk removes a disk from all parts of the state. The disk must be in no target, and its data must have been
// dropped or given to another disk.
func (n edit) forgetDisk(d *disks.Disk) {
	n.plans().RemoveAutoLock(d, "the disk was deleted")
	n.plans().Unplan(d.ID)
	n.exports().DropGuard(d.ID)
	n.disks().Forget(d)
}
