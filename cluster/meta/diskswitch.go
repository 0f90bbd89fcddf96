package meta

import (
	"fmt"
	"slices"
)

// A disk goes on with the data of another one, a copy of it in another family, in two cuts under
// one hold:
//
//	Hold, reads too   hosts' commands wait
//	barriers          no member answers a read that comes now, and what was written is committed
//	Cut, hold on      the last snapshot of the old family, from which the copy gets what it lacks
//	barriers          still
//	Cut, become       the disk is where the copy was
//
// The old family stays for the snapshots: docs/internals/protocol.md, Cuts.

// CheckSwitch says whether a disk can go on with the data of another one.
func (n *State) CheckSwitch(d, to *Disk) error {
	switch {
	case to.ID == d.ID:
		return refuse(ErrInvalid, diskThing(d.Name), "it is to become itself", "name its copy")
	case d.Replica:
		return RefuseReplica(d)
	case to.Replica:
		return RefuseReplica(to)
	case to.Size != d.Size || to.BlockSize != d.BlockSize:
		return refuse(ErrInvalid, diskThing(to.Name), fmt.Sprintf("it has %d bytes in blocks of %d, and %s has %d in blocks of %d", to.Size, to.BlockSize, diskThing(d.Name), d.Size, d.BlockSize), "make the copy as long as the disk")
	case len(n.Exports(to.ID)) > 0:
		return refuse(ErrInUse, diskThing(to.Name), "hosts can reach it", "take it out of its targets: `petal target unmap`")
	case len(n.Snapshots(to.ID)) > 0:
		return refuse(ErrInUse, diskThing(to.Name), "it has snapshots", "delete them: `petal snapshot delete`")
	case !d.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(d.Name), "it has lost data for good, and a copy would not tell", fmt.Sprintf("restore it, then `petal disk set %s --clear-loss`", d.Name))
	case !to.LostSince.IsZero():
		return refuse(ErrInvalid, diskThing(to.Name), "it has lost data for good, so "+diskThing(d.Name)+" stays as it is", fmt.Sprintf("`petal disk delete %s`, and begin anew", to.Name))
	}
	return nil
}

// switchDisk has a disk go on with the data of another one, which is no more. Nobody may read the old
// data any more, so reads have to be held.
func (n *State) switchDisk(d *Disk, other []byte, h Hold) error {
	to, err := n.diskWithID(other)
	if err != nil {
		return err
	}
	if !h.Reads {
		return refuse(ErrInvalid, diskThing(d.Name), "its readers do not wait", "")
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

// asSnapshot names the epoch node that a disk writes to, to give it up.
func (d *Disk) asSnapshot() *Snapshot { return &Snapshot{Disk: d.ID, Family: d.Family, Epoch: d.Epoch} }

// forgetDisk removes what is agreed on a disk, but for its data.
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
