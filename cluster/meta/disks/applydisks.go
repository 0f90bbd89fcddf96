package disks

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// CreateDisk creates an empty disk, a clone or the destination of a copy. It ignores the target that c names.
// exported is the argument of CheckSwitchable for a copy that will replace its source.
func (n Edit) CreateDisk(c *metapb.CreateDisk, exported bool) error {
	id, err := uuid.Decode(c.Id, "disk id")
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
		return change.Refuse(change.ErrExists, DiskThing(c.Name), "", "choose another name, or see `petal disk list`")
	}
	if n.disks.Get(id) != nil {
		return change.Refuse(change.ErrExists, fmt.Sprintf("disk id %x", id), "", "")
	}
	var d *Disk
	origin := ""
	switch {
	case c.Copy:
		d, err = n.copyDisk(c, exported)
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
	if err := n.checkInService(d, c.Name); err != nil {
		return err
	}
	if d.Labels, err = n.changeLabels(nil, c.Labels, nil); err != nil {
		return err
	}
	d.ID, d.Name, d.VVer, d.Created = id, c.Name, 1, time.Unix(c.CreatedUnix, 0).UTC()
	d.WriteBack, d.ReadOnly, d.Replica, d.Sender = c.WriteBack, c.ReadOnly && !c.Copy, c.Replica, c.Sender
	n.disks.Set(id, d)
	n.diskNames.Set(c.Name, id)
	if d.Copy != nil {
		n.diskCopies.Set(d.Copy.Of, id)
	}
	if !n.IsQuiet(c.Name) {
		n.Log("disk.created", AboutDisk(d), "created disk %s (%s)%s", c.Name, phrase.Size(d.Size), origin)
	}
	return nil
}

// checkInService refuses a new disk of which hosts could not use all parts. That remains for a clone, and if too few drives work.
// The copy of a conversion may wait for its drives, because hosts use the original meanwhile.
func (s *Catalog) checkInService(d *Disk, name string) error {
	if d.Copy != nil && d.Copy.Replaces {
		return nil
	}
	g := s.PlacementOf(d.Family)
	out := s.OutFor(g, func(position uint32) bool {
		return uint64(g.Chunks(d.Family, position)(0))*placement.ChunkSize < d.Size
	})
	if len(out) == 0 {
		return nil
	}
	who := phrase.And(s.BrickNames(out))
	return change.Refuse(change.ErrInUse, DiskThing(name), "a part of it would be out of service, because that part would be stored only on "+who,
		"bring "+who+" back into service; if that is impossible, `petal status --cluster` shows how to replace the drive or give it up")
}

// blankDisk creates a new family, and returns an empty disk in it. It takes the home and the numbers of links from c.
// The argument "classes" applies unless c names classes.
func (n Edit) blankDisk(size uint64, blockSize int, scheme string, classes placement.Classes, c *metapb.CreateDisk) (_ *Disk, err error) {
	if c.Classes != nil {
		classes = layout.DecodeClasses(c.Classes)
	}
	var g *placement.GMap
	switch {
	case c.Home != 0:
		g, err = n.layout().PlacementAtHome(scheme, classes, placement.NodeID(c.Home))
	case n.Supports(change.DataMoves):
		g, err = n.layout().PlacementFor(scheme, classes, layout.Spread{Links: int(c.Links), PerBrick: int(min(c.PerBrick, 255)), Loads: n.loads})
	default: // petal 0.1 ignores the number of links, and all nodes must reach the same state
		g, err = n.layout().PlacementFor(scheme, classes, layout.Spread{})
	}
	if err != nil {
		return nil, err
	}
	fam := &Family{ID: n.newFamily(g), GMap: g.ID, NextEpoch: 1}
	fam.add(0)
	if fam.ID > placement.MaxFamily {
		return nil, change.Refuse(change.ErrInUse, "cluster", "it has used up the internal numbers for new disks",
			"clone a snapshot instead; a clone needs no new number")
	}
	n.setFamily(fam)
	return &Disk{Size: size, BlockSize: blockSize, Family: fam.ID, Epoch: 1, FirstEpoch: 1}, nil
}

func (n Edit) updateDisk(c *metapb.UpdateDisk) error {
	d, err := n.DiskForChange(c.Name)
	if err != nil {
		return err
	}
	if d.Replica && (c.Size != nil || c.Rename != "") {
		return RefuseReplica(d)
	}
	if c.IfSize != nil && *c.IfSize != d.Size {
		why := fmt.Sprintf("another request has changed its size from %s to %s", exactSize(*c.IfSize), exactSize(d.Size))
		return change.Refuse(change.ErrStale, DiskThing(c.Name), why, "check its size with `petal disk list`")
	}
	if err := n.CheckReceived(d, c.IfReceived); err != nil {
		return err
	}
	old := *d
	if err := n.renameDisk(d, c.Rename); err != nil {
		return err
	}
	if d.Labels, err = n.changeLabels(d.Labels, c.Labels, c.RemoveLabels); err != nil {
		return err
	}
	if err := n.checkNotDisguised(&old, d); err != nil {
		return err
	}
	if c.Size != nil || c.ReadOnly != nil || c.ClearLoss {
		if err := d.CheckWhole(); err != nil {
			return err
		}
	}
	if c.Size != nil || c.ClearLoss {
		if err := n.checkNoOrphans(d); err != nil {
			return err
		}
	}
	if c.ClearLoss && n.Supports(change.LastingRepairs) {
		if err := n.CheckNoneAway(d); err != nil {
			return err
		}
	}
	if c.IfNoGaps && d.Gaps.Lost() != nil {
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "it has just lost data", "see `petal status`")
	}
	if c.Size != nil {
		if err := CheckSize(*c.Size, d.BlockSize); err != nil {
			return err
		}
		if *c.Size < d.Size && !c.AllowShrink {
			return change.Refuse(change.ErrInvalid, DiskThing(c.Name),
				fmt.Sprintf("the new size, %s, is less than its present size, %s", exactSize(*c.Size), exactSize(d.Size)),
				fmt.Sprintf("to grow the disk by that amount, write +%s; shrinking discards data and requires --shrink", exactSize(*c.Size)))
		}
		if err := n.resizeReplacement(d, *c.Size); err != nil {
			return err
		}
		if *c.Size != d.Size && !n.IsQuiet(d.Name) {
			n.Log("disk.resized", AboutDisk(d), "resized disk %s from %s to %s", d.Name, phrase.Size(d.Size), phrase.Size(*c.Size))
		}
		d.Size = *c.Size
		d.VVer++
	}
	if c.WriteBack != nil {
		if *c.WriteBack != d.WriteBack {
			how := map[bool]string{true: "before they are durable", false: "when they are durable"}
			n.Log("disk.write-back", AboutDisk(d), "disk %s acknowledges writes %s", d.Name, how[*c.WriteBack])
		}
		d.WriteBack = *c.WriteBack
	}
	if c.ReadOnly != nil {
		// A discard leaves no record in a first epoch, so its blocks would stay in the gap. A salvage needs a writable disk, though.
		if d.ReadOnly && !*c.ReadOnly && !c.ClearLoss && d.Gaps.Inferred() && n.Supports(change.InferredGaps) && len(n.NeededBy(d)) == 0 {
			return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "a recovery has found it, and some of its data may be out of reach",
				"check the disk from a host; to keep it as it is, add --clear-loss")
		}
		if *c.ReadOnly != d.ReadOnly {
			how := map[bool]string{true: "read-only", false: "writable"}
			n.Log("disk.read-only", AboutDisk(d), "made disk %s %s", d.Name, how[*c.ReadOnly])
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
	n.disks.Set(d.ID, d)
	return nil
}

// renameDisk gives d a new name, unless name is empty. d must be a modifiable copy. Nothing else needs to
// change, because the rest of the state refers to disks by ID.
func (n Edit) renameDisk(d *Disk, name string) error {
	if name == "" || name == d.Name {
		return nil
	}
	if err := cmp.Or(CheckDiskName(name), n.checkKeepsTrash(d, name)); err != nil {
		return err
	}
	if n.Disk(name) != nil {
		return change.Refuse(change.ErrExists, DiskThing(name), "", "choose another name, or see `petal disk list`")
	}
	n.diskNames.Remove(d.Name)
	n.diskNames.Set(name, d.ID)
	n.Log("disk.renamed", AboutDisk(d), "renamed disk %s to %s", d.Name, name)
	d.Name = name
	return nil
}

// NoDisk returns the error for a disk name that does not exist.
func NoDisk(name string) error {
	return change.Refuse(change.ErrNotFound, DiskThing(name), "", "see `petal disk list`")
}

// NoDiskWithID returns the error for a disk ID that does not exist.
func NoDiskWithID(id uuid.ID) error {
	return change.Refuse(change.ErrNotFound, fmt.Sprintf("disk id %x", id), "", "see `petal disk list`")
}

// DiskWithID returns the disk that a command names by its id. The caller must not modify it.
func (s *Catalog) DiskWithID(b []byte) (*Disk, error) {
	id, err := uuid.Decode(b, "disk id")
	d := s.disks.Get(id)
	if err == nil && d == nil {
		err = NoDiskWithID(id)
	}
	return d, err
}

// DiskForChange returns a modifiable copy of the named disk.
func (s *Catalog) DiskForChange(name string) (*Disk, error) {
	old := s.Disk(name)
	if old == nil {
		return nil, NoDisk(name)
	}
	return new(*old), nil
}

// DiskToDelete returns a modifiable copy of the disk that c names, or the reason why that disk cannot be deleted.
func (s *Catalog) DiskToDelete(c *metapb.DeleteDisk) (*Disk, error) {
	d, err := s.DiskForChange(c.Name)
	if err != nil {
		return nil, err
	}
	if x := s.CopyOf(d.ID); x != nil {
		return nil, beingCopied(DiskThing(c.Name), x)
	}
	snaps := s.Snapshots(d.ID)
	if !c.Snapshots && slices.ContainsFunc(snaps, func(x *Snapshot) bool { return !x.Internal() }) {
		return nil, change.Refuse(change.ErrInUse, DiskThing(c.Name), "it has snapshots", "to delete the snapshots together with the disk, add --snapshots")
	}
	return d, nil
}

// DropData deletes the snapshots of a disk, and drops its current epoch. The caller must then call Forget.
func (n Edit) DropData(d *Disk) { n.dropSnapshots(append(n.Snapshots(d.ID), d.asSnapshot())...) }

func (n Edit) swapReservation(c *metapb.SwapReservation) error {
	d, err := n.DiskWithID(c.Disk)
	if err != nil {
		return err
	}
	if len(c.Value) > MaxReservation {
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), fmt.Sprintf("its SCSI reservations are too large to store (%d bytes)", len(c.Value)), "")
	}
	old := n.reservations.Get(d.ID)
	if old.Version != c.Version {
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "another request has changed its SCSI reservations", "")
	}
	n.reservations.Set(d.ID, Reservation{Version: old.Version + 1, Value: bytes.Clone(c.Value)})
	if c.Revokes {
		n.revoke(d)
	}
	return nil
}

// FirstFamilies begins the numbering of families in a new cluster. Family 1 is reserved for the cluster's own use.
func (n Edit) FirstFamilies() { n.nextFamily = 2 }

// Forget removes a disk from the catalog. The caller must have dropped its data or given it to another disk, and must
// have removed the disk from the other parts of the state.
func (n Edit) Forget(d *Disk) {
	if d.Copy != nil {
		n.endCopy(d.Copy.Of)
	}
	if d.Trash != nil {
		n.trash.entries.Remove(d.Trash.Number)
	}
	n.detachDisk(d)
	n.disks.Remove(d.ID)
	n.reservations.Remove(d.ID)
}

// detachDisk removes the name of a disk that is deleted or goes into the trash, and takes it out of all holds.
func (n Edit) detachDisk(d *Disk) {
	n.diskNames.Remove(d.Name)
	for i, h := range n.holds {
		if slices.Contains(h.Disks, d.ID) {
			n.holds = slices.Clone(n.holds)
			n.holds[i].Disks = slices.DeleteFunc(slices.Clone(h.Disks), func(id uuid.ID) bool { return id == d.ID })
		}
	}
}
