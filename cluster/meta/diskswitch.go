package meta

import (
	"fmt"
	"slices"
)

// A disk switches to the data of its copy, which is in another family, in two cuts under one hold:
//
//	Hold, reads too   all commands of hosts wait
//	barriers          no member answers new reads, and all earlier writes are committed
//	Cut, hold on      takes the last snapshot of the old family; the copy reads the final changes from it
//	barriers          again
//	Cut, become       the disk takes over the family and the epoch of the copy
//
// The old family remains for the disk's snapshots. See docs/internals/protocol.md, Disk copies.

// CheckSwitch checks that the disk d can switch to the data of the disk to.
func (n *State) CheckSwitch(d, to *Disk) error {
	switch {
	case to.ID == d.ID:
		return refuse(ErrInvalid, diskThing(d.Name), "it cannot replace itself", "name its copy")
	case d.Replica:
		return RefuseReplica(d)
	case to.Replica:
		return RefuseReplica(to)
	case to.Size != d.Size || to.BlockSize != d.BlockSize:
		why := fmt.Sprintf("it has %d bytes in blocks of %d, and %s has %d in blocks of %d", to.Size, to.BlockSize, diskThing(d.Name), d.Size, d.BlockSize)
		return refuse(ErrInvalid, diskThing(to.Name), why, "give the copy the same size as the disk")
	case len(n.Exports(to.ID)) > 0:
		return refuse(ErrInUse, diskThing(to.Name), "it is exported to hosts", "unmap it: `petal target unmap`")
	case len(n.Snapshots(to.ID)) > 0:
		return refuse(ErrInUse, diskThing(to.Name), "it has snapshots", "delete them: `petal snapshot delete`")
	case !d.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(d.Name), "it has lost data permanently, and a copy would hide that",
			fmt.Sprintf("restore it, then run `petal disk set %s --clear-loss`", d.Name))
	case !to.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(to.Name), "it has lost data permanently, so "+diskThing(d.Name)+" is left unchanged",
			fmt.Sprintf("run `petal disk delete %s`, and start again", to.Name))
	}
	return nil
}

// switchDisk gives d the data of another disk, and deletes that disk. The hold must include reads, because no
// host may read the old data afterwards.
func (n *State) switchDisk(d *Disk, other []byte, h Hold) error {
	to, err := n.diskWithID(other)
	if err != nil {
		return err
	}
	if !h.Reads {
		return refuse(ErrInvalid, diskThing(d.Name), "its reads are not held", "")
	}
	if err := n.CheckSwitch(d, to); err != nil {
		return err
	}
	n.dropSnapshots(d.asSnapshot())
	d.Family, d.Epoch, d.FirstEpoch, d.VVer = to.Family, to.Epoch, to.FirstEpoch, max(d.VVer, to.VVer)+1
	n.forgetDisk(to)
	d.Slowed = 0
	n.disks.set(d.ID, d)
	n.event("disk.converted", AboutDisk(d), "converted disk %s to the scheme %s", d.Name, n.gmaps[n.families.get(d.Family).GMap].Scheme)
	return nil
}

// asSnapshot describes the disk's current epoch for dropSnapshots.
func (d *Disk) asSnapshot() *Snapshot { return &Snapshot{Disk: d.ID, Family: d.Family, Epoch: d.Epoch} }

// forgetDisk removes a disk from the state, but leaves its epochs to the caller.
func (n *State) forgetDisk(d *Disk) {
	if d.Copy != nil {
		n.endCopy(d.Copy.Of)
	}
	n.disks.remove(d.ID)
	n.diskNames.remove(d.Name)
	n.reservations.remove(d.ID)
	n.guards.remove(d.ID)
	n.unschedule(d.ID)
	n.unreplicate(d.ID)
	for i, h := range n.holds {
		if slices.Contains(h.Disks, d.ID) {
			n.holds = slices.Clone(n.holds)
			n.holds[i].Disks = slices.DeleteFunc(slices.Clone(h.Disks), func(id ID) bool { return id == d.ID })
		}
	}
}
