package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

func (n *State) createDisk(c *metapb.CreateDisk) error {
	id, err := idOf(c.Id, "disk id")
	if err != nil {
		return err
	}
	if err := CheckDiskName(c.Name); err != nil {
		return err
	}
	if c.FromDisk == "" {
		if err := CheckSize(c.Size, int(c.BlockSize)); err != nil {
			return err
		}
	}
	if n.Disk(c.Name) != nil {
		return refuse(ErrExists, diskThing(c.Name), "", "choose another name, or see `petal disk list`")
	}
	if n.disks.get(id) != nil {
		return refuse(ErrExists, fmt.Sprintf("disk id %x", id), "", "")
	}
	var d *Disk
	origin := ""
	switch {
	case c.Copy:
		d, err = n.copyDisk(c)
		origin = " as a copy of " + c.FromDisk
	case c.FromDisk != "":
		d, err = n.cloneDisk(c)
		origin = " as a clone of " + c.FromDisk + "@" + c.FromSnapshot
	default:
		d, err = n.blankDisk(c.Size, int(c.BlockSize), c.Scheme, placement.OneClass(n.DefaultClass()), c)
	}
	if err != nil {
		return err
	}
	if d.Labels, err = changeLabels(nil, c.Labels, nil); err != nil {
		return err
	}
	d.ID, d.Name, d.VVer, d.Created = id, c.Name, 1, time.Unix(c.CreatedUnix, 0).UTC()
	d.WriteBack, d.ReadOnly, d.Replica, d.Sender = c.WriteBack, c.ReadOnly && !c.Copy, c.Replica, c.Sender
	n.disks.set(id, d)
	n.diskNames.set(c.Name, id)
	if d.Copy != nil {
		n.diskCopies.set(d.Copy.Of, id)
	}
	if !n.isQuiet(c.Name) {
		n.event("disk.created", AboutDisk(d), "created disk %s (%s)%s", c.Name, phrase.Size(d.Size), origin)
	}
	switch {
	case c.Target == "" && c.Guard != nil:
		return n.storeGuard(c.Id, c.Guard)
	case c.Target == "":
		return nil
	}
	return n.mapLUN(&metapb.MapLun{Target: c.Target, Disk: c.Name, Number: c.Lun, Auto: c.AutoLun, LunRule: c.LunRule,
		Make: !c.TargetExists, Acl: c.Acl, Mask: c.Mask, Guard: c.Guard})
}

// blankDisk creates a new family, and returns an empty disk in it. It takes the home and the number of links from c.
// The argument "classes" applies unless c names classes.
func (n *State) blankDisk(size uint64, blockSize int, scheme string, classes placement.Classes, c *metapb.CreateDisk) (_ *Disk, err error) {
	if c.Classes != nil {
		classes = decodeClasses(c.Classes)
	}
	var g *placement.GMap
	switch {
	case c.Home != 0:
		g, err = n.placementAtHome(scheme, classes, placement.NodeID(c.Home))
	case n.Supports(DataMoves):
		g, err = n.placementFor(scheme, classes, int(c.Links))
	default: // petal 0.1 ignores the number of links, and all nodes must reach the same state
		g, err = n.placementFor(scheme, classes, 0)
	}
	if err != nil {
		return nil, err
	}
	fam := &Family{ID: n.newFamily(g), GMap: g.ID, NextEpoch: 1}
	fam.add(0)
	if fam.ID > placement.MaxFamily {
		return nil, refuse(ErrInUse, "cluster", "it has used up the internal numbers for new disks", "clone a snapshot instead; a clone needs no new number")
	}
	n.setFamily(fam)
	return &Disk{Size: size, BlockSize: blockSize, Family: fam.ID, Epoch: 1, FirstEpoch: 1}, nil
}

func (n *State) updateDisk(c *metapb.UpdateDisk) error {
	d, err := n.diskForChange(c.Name)
	if err != nil {
		return err
	}
	if d.Replica && (c.Size != nil || c.Rename != "") {
		return RefuseReplica(d)
	}
	if c.IfSize != nil && *c.IfSize != d.Size {
		why := fmt.Sprintf("another request has changed its size from %s to %s", exactSize(*c.IfSize), exactSize(d.Size))
		return refuse(ErrStale, diskThing(c.Name), why, "check its size with `petal disk list`")
	}
	if err := n.renameDisk(d, c.Rename); err != nil {
		return err
	}
	if d.Labels, err = changeLabels(d.Labels, c.Labels, c.RemoveLabels); err != nil {
		return err
	}
	if c.Size != nil || c.ReadOnly != nil || c.ClearLoss {
		if err := d.checkWhole(); err != nil {
			return err
		}
	}
	if c.Size != nil || c.ClearLoss {
		if err := n.checkNoOrphans(d); err != nil {
			return err
		}
	}
	if c.Size != nil {
		if err := CheckSize(*c.Size, d.BlockSize); err != nil {
			return err
		}
		if *c.Size < d.Size && !c.AllowShrink {
			return refuse(ErrInvalid, diskThing(c.Name),
				fmt.Sprintf("the new size, %s, is less than its present size, %s", exactSize(*c.Size), exactSize(d.Size)),
				fmt.Sprintf("to grow the disk by that amount, write +%s; shrinking discards data and requires --shrink", exactSize(*c.Size)))
		}
		if err := n.resizeReplacement(d, *c.Size); err != nil {
			return err
		}
		if *c.Size != d.Size && !n.isQuiet(d.Name) {
			n.event("disk.resized", AboutDisk(d), "resized disk %s from %s to %s", d.Name, phrase.Size(d.Size), phrase.Size(*c.Size))
		}
		d.Size = *c.Size
		d.VVer++
	}
	if c.WriteBack != nil {
		if *c.WriteBack != d.WriteBack {
			how := map[bool]string{true: "before they are durable", false: "when they are durable"}
			n.event("disk.write-back", AboutDisk(d), "disk %s acknowledges writes %s", d.Name, how[*c.WriteBack])
		}
		d.WriteBack = *c.WriteBack
	}
	if c.ReadOnly != nil {
		if *c.ReadOnly != d.ReadOnly {
			how := map[bool]string{true: "read-only", false: "writable"}
			n.event("disk.read-only", AboutDisk(d), "made disk %s %s", d.Name, how[*c.ReadOnly])
		}
		d.ReadOnly = *c.ReadOnly
		d.VVer++
	}
	if c.ClearLoss {
		n.clearLoss(d)
	}
	if c.ByMap != nil {
		n.setByMap(d, *c.ByMap)
	}
	if c.Sender != nil {
		if err := n.setSender(d, *c.Sender); err != nil {
			return err
		}
	}
	if c.Limits != nil {
		if err := n.setLimits(d, c.Limits); err != nil {
			return err
		}
	}
	n.disks.set(d.ID, d)
	return nil
}

// renameDisk gives d a new name, unless name is empty. d must be a modifiable copy. Nothing else needs to
// change, because the rest of the state refers to disks by ID.
func (n *State) renameDisk(d *Disk, name string) error {
	if name == "" || name == d.Name {
		return nil
	}
	if err := cmp.Or(CheckDiskName(name), n.checkKeepsTrash(d, name)); err != nil {
		return err
	}
	if n.Disk(name) != nil {
		return refuse(ErrExists, diskThing(name), "", "choose another name, or see `petal disk list`")
	}
	n.diskNames.remove(d.Name)
	n.diskNames.set(name, d.ID)
	n.event("disk.renamed", AboutDisk(d), "renamed disk %s to %s", d.Name, name)
	d.Name = name
	return nil
}

func NoDisk(name string) error {
	return refuse(ErrNotFound, diskThing(name), "", "see `petal disk list`")
}

func noDiskWithID(id ID) error {
	return refuse(ErrNotFound, fmt.Sprintf("disk id %x", id), "", "see `petal disk list`")
}

// diskWithID returns the disk that a command names by its id. The caller must not modify it.
func (s *State) diskWithID(b []byte) (*Disk, error) {
	id, err := idOf(b, "disk id")
	d := s.disks.get(id)
	if err == nil && d == nil {
		err = noDiskWithID(id)
	}
	return d, err
}

// diskForChange returns a modifiable copy of the named disk.
func (n *State) diskForChange(name string) (*Disk, error) {
	old := n.Disk(name)
	if old == nil {
		return nil, NoDisk(name)
	}
	return new(*old), nil
}

func (n *State) deleteDisk(c *metapb.DeleteDisk) error {
	d, err := n.diskForChange(c.Name)
	if err != nil {
		return err
	}
	if x := n.CopyOf(d.ID); x != nil {
		return beingCopied(diskThing(c.Name), x)
	}
	snaps := n.Snapshots(d.ID)
	if !c.Snapshots && slices.ContainsFunc(snaps, func(x *Snapshot) bool { return !x.Internal() }) {
		return refuse(ErrInUse, diskThing(c.Name), "it has snapshots", "to delete the snapshots together with the disk, add --snapshots")
	}
	if n.unexport(d, c.InUse); n.usesTrash(d) {
		n.trashDisk(d)
		return nil
	}
	n.dropSnapshots(append(snaps, d.asSnapshot())...)
	if err := n.checkUnreferenced(d, snaps); err != nil {
		return err
	}
	n.forgetDisk(d)
	if !n.isQuiet(d.Name) {
		n.event("disk.deleted", AboutDisk(d), "deleted disk %s (%s)", d.Name, phrase.Size(d.Size))
	}
	return nil
}

func (n *State) swapReservation(c *metapb.SwapReservation) error {
	d, err := n.diskWithID(c.Disk)
	if err != nil {
		return err
	}
	if len(c.Value) > MaxReservation {
		return refuse(ErrInvalid, diskThing(d.Name), fmt.Sprintf("its SCSI reservations are too large to store (%d bytes)", len(c.Value)), "")
	}
	old := n.reservations.get(d.ID)
	if old.Version != c.Version {
		return refuse(ErrStale, diskThing(d.Name), "another request has changed its SCSI reservations", "")
	}
	n.reservations.set(d.ID, Reservation{Version: old.Version + 1, Value: bytes.Clone(c.Value)})
	if c.Revokes {
		n.revoke(d)
	}
	return nil
}
