package disks

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// A snapshot of any number of disks is taken in three steps:
//
//	Hold      new writes to the disks wait; reads continue
//	barriers  all writes that were admitted earlier are committed on every member in sync
//	Cut       each disk gets a new epoch, and the waiting writes go there
//
// The snapshots therefore preserve the order of writes. Suppose that a host sends write B after write A was
// acknowledged. If the snapshots contain B, they also contain A, whichever disks and nodes the writes went
// to. Clones and rollbacks also create epochs; see Cuts in docs/internals/protocol.md.

// Hold makes new writes to some disks wait.
type Hold struct {
	Cut   uuid.ID
	Disks []uuid.ID
	Reads bool // reads wait too
}

// Holds returns the current holds, oldest first.
func (s *Catalog) Holds() []Hold { return s.holds }

func (n Edit) hold(c *metapb.Hold) error {
	h, err := holdOf(c)
	if err != nil {
		return err
	}
	if len(h.Disks) == 0 || len(h.Disks) > MaxCutDisks {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("a snapshot of %d disks", len(h.Disks)), "", fmt.Sprintf("name 1 to %d disks", MaxCutDisks))
	}
	for i, id := range h.Disks {
		d := n.disks.Get(id)
		switch {
		case d == nil:
			return NoDiskWithID(id)
		case d.Held || slices.Contains(h.Disks[:i], id):
			return change.Refuse(change.ErrNotYet, DiskThing(d.Name), "another snapshot of it is being created", "try again in a moment")
		}
	}
	for _, id := range h.Disks {
		d := *n.disks.Get(id)
		d.VVer++
		n.disks.Set(id, &d)
	}
	n.setHold(h)
	return nil
}

// setHold adds a hold, omitting disks that have been deleted.
func (n Edit) setHold(h Hold) {
	h.Disks = slices.DeleteFunc(slices.Clone(h.Disks), func(id uuid.ID) bool { return n.disks.Get(id) == nil })
	for _, id := range h.Disks {
		d := *n.disks.Get(id)
		d.Held, d.ReadsHeld = true, h.Reads
		n.disks.Set(id, &d)
	}
	n.holds = append(slices.Clip(n.holds), h)
}

// unhold removes a hold, and returns it with modifiable copies of its disks.
func (n Edit) unhold(cut uuid.ID) (h Hold, disks []*Disk, err error) {
	at := slices.IndexFunc(n.holds, func(h Hold) bool { return h.Cut == cut })
	if at < 0 {
		return h, nil, change.Refuse(change.ErrStale, "snapshot", "it was canceled, or some nodes did not answer in time", "try again")
	}
	h = n.holds[at]
	for _, id := range h.Disks {
		d := *n.disks.Get(id)
		d.Held, d.ReadsHeld = false, false
		n.disks.Set(id, &d)
		disks = append(disks, new(d))
	}
	n.holds = slices.Delete(slices.Clone(n.holds), at, at+1)
	return h, disks, nil
}

func (n Edit) releaseHold(c *metapb.ReleaseHold) error {
	id, err := uuid.Decode(c.Cut, "cut id")
	if err == nil {
		_, _, err = n.unhold(id)
	}
	return err
}

// BeginCut ends the hold of a cut, and returns it with modifiable copies of its disks. For each disk, the caller then
// calls PartOfCut, and either PrepareCut and CutDisk, or BeginSwitch and FinishSwitch. FinishCut comes last.
func (n Edit) BeginCut(c *metapb.Cut) (Hold, []*Disk, error) {
	id, err := uuid.Decode(c.Cut, "cut id")
	if err != nil {
		return Hold{}, nil, err
	}
	h, disks, err := n.unhold(id)
	return h, disks, cmp.Or(err, checkLabels(c.Labels))
}

// PartOfCut returns what a cut requests for the disk d. It fails if the links of d have changed since the barriers.
func (s *Catalog) PartOfCut(c *metapb.Cut, d *Disk) (*metapb.CutDisk, error) {
	at := slices.IndexFunc(c.Disks, func(x *metapb.CutDisk) bool { return bytes.Equal(x.Disk, d.ID[:]) })
	if at < 0 {
		return nil, change.Refuse(change.ErrInvalid, DiskThing(d.Name), "its writes are paused for a snapshot that does not include it", "")
	}
	gmap := s.families.Get(d.Family).GMap
	if !slices.ContainsFunc(c.Versions, func(v *metapb.GMapVersions) bool { return v.Gmap == gmap && v.Sum == s.Versions(gmap) }) {
		return nil, change.Refuse(change.ErrNotYet, DiskThing(d.Name), "some of its copies moved or failed while the snapshot was being created", "")
	}
	return c.Disks[at], nil
}

// CheckCut returns an error unless a cut of disk d is allowed. The cut would create a snapshot with the given
// name, and roll d back to the snapshot backTo. Either name may be empty, to leave out that step.
func (s *Catalog) CheckCut(d *Disk, snapshot, backTo string) error {
	if d.Trash != nil && snapshot+backTo != "" {
		return NoDisk(d.FormerName())
	}
	if backTo != "" {
		switch back := s.Snapshot(d.ID, backTo); {
		case back == nil:
			return noSnapshot(d.Name, backTo)
		case back.Family != d.Family:
			advice := "clone the snapshot instead: `petal snapshot clone`"
			if back.Convertible() && !d.Replica && s.Supports(change.Conversions) {
				advice = fmt.Sprintf("first convert it with `petal disk set %s --scheme %s`, or %s", d.Name, s.PlacementOf(d.Family).Scheme, advice)
			}
			return change.Refuse(change.ErrInvalid, SnapshotThing(d.Name, backTo),
				"the disk cannot be rolled back to this snapshot, which was left out when the disk was flattened or converted to another scheme", advice)
		}
	}
	if x := s.replacement(d.ID); x != nil && backTo != "" {
		return beingCopied(DiskThing(d.Name), x)
	}
	if snapshot == "" && backTo == "" {
		return nil
	}
	if err := d.CheckWhole(); err != nil || snapshot == "" {
		return err
	}
	if s.Snapshot(d.ID, snapshot) != nil {
		return change.Refuse(change.ErrExists, SnapshotThing(d.Name, snapshot), "",
			"choose another name, or delete the existing snapshot: `petal snapshot delete`")
	}
	return CheckSnapshotName(snapshot)
}

// PrepareCut checks the part of a cut that concerns d, and makes d a replica or an ordinary disk if c requests that.
func (n Edit) PrepareCut(d *Disk, c *metapb.CutDisk) error {
	if err := n.adoptSnapshot(d, c); err != nil {
		return err
	}
	if err := n.CheckCut(d, c.Snapshot, c.BackTo); err != nil {
		return err
	}
	return n.applyReplicaRule(d, c)
}

// adoptSnapshot transfers the snapshot c.BackTo from the disk c.TakenFrom to d, so that the cut can roll d
// back to that snapshot. It does not create a snapshot.
func (n Edit) adoptSnapshot(d *Disk, c *metapb.CutDisk) error {
	if len(c.TakenFrom) == 0 {
		return nil
	}
	id, err := uuid.Decode(c.TakenFrom, "disk id")
	if err != nil {
		return err
	}
	old := n.Snapshot(id, c.BackTo)
	if old == nil || old.Family != d.Family || n.disks.Get(id).Copy != nil || n.disks.Get(id).Trash != nil || n.CopyOf(id).converts(id) {
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("snapshot %q for disk %q", c.BackTo, d.Name), "", "")
	}
	if err := n.CheckCut(d, c.BackTo, ""); err != nil {
		return err
	}
	if same := slices.IndexFunc(n.Snapshots(d.ID), func(x *Snapshot) bool { return x.Cut == old.Cut }); same >= 0 {
		return change.Refuse(change.ErrExists, SnapshotThing(d.Name, n.Snapshots(d.ID)[same].Name),
			fmt.Sprintf("the disk cannot also receive snapshot %q, because both were created at the same moment", c.BackTo), "")
	}
	now := *old
	now.Disk = d.ID
	n.snapshots.Remove(snapshotKey{id, c.BackTo})
	n.snapshots.Set(snapshotKey{d.ID, c.BackTo}, &now)
	return nil
}

// CutDisk gives d a new epoch, and creates a snapshot or rolls d back as c requests. If the trash has to keep the
// previous contents, it returns them, and the caller must pass them to KeepDiscarded.
func (n Edit) CutDisk(d *Disk, c *metapb.CutDisk, cut uuid.ID, labels []string) (*Discarded, error) {
	if len(c.OfCut) > 0 {
		var err error
		if cut, err = uuid.Decode(c.OfCut, "cut id"); err != nil {
			return nil, err
		}
	}
	if c.SourceLostMs != nil {
		d.followSource(conv.Time(*c.SourceLostMs), c.SourceLastWrites)
	}
	if cause := n.discardedBy(d, c); cause != "" {
		return n.endEpochIntoTrash(d, c, cut, cause)
	}
	return nil, n.endEpoch(d, c, cut, labels)
}

// endEpoch ends the current epoch of d, which must be a modifiable copy, and starts a new one.
func (n Edit) endEpoch(d *Disk, c *metapb.CutDisk, cut uuid.ID, labels []string) error {
	parent, old := d.Epoch, *d
	if c.BackTo != "" {
		back := n.Snapshot(d.ID, c.BackTo)
		parent, d.Size, d.Loss = back.Epoch, back.Size, back.Loss
		d.Revoked = d.VVer + 1 // writes that hosts sent before the rollback must not take effect
	}
	f, err := n.addEpoch(d.Family, parent, d, c.Snapshot != "", labels)
	if err != nil {
		return err
	}
	if c.Snapshot != "" {
		x := &Snapshot{Disk: d.ID, Name: c.Snapshot, Family: d.Family, Epoch: d.Epoch, BlockSize: d.BlockSize, Size: old.Size, Loss: old.Loss,
			Created: conv.Time(cmp.Or(c.CreatedMs, n.UnixMs)), Labels: slices.Sorted(slices.Values(labels)), Cut: cut}
		n.snapshots.Set(snapshotKey{d.ID, c.Snapshot}, x)
	}
	f.change(d.Epoch, func(x *Epoch) { x.Frozen, x.Unnamed = true, c.Snapshot == "" })
	f.prune(d.Epoch)
	d.Epoch = f.NextEpoch - 1
	d.VVer++
	n.disks.Set(d.ID, d)
	n.setFamily(f)
	return nil
}

// FinishCut renews the hold if the cut asks for that, and logs the event. h and disks are the results of BeginCut.
func (n Edit) FinishCut(c *metapb.Cut, h Hold, disks []*Disk) {
	if c.HoldOn {
		n.setHold(h)
	}
	if !slices.ContainsFunc(c.Labels, IsAutomatic) && !slices.ContainsFunc(c.Disks, isNext) {
		n.reportCut(disks, c)
	}
}

func isNext(c *metapb.CutDisk) bool { return c.Replica == metapb.ReplicaRule_NEXT }

// reportCut adds one event for a cut, however many disks it has.
func (n Edit) reportCut(disks []*Disk, c *metapb.Cut) {
	if len(disks) == 0 || n.IsQuiet(disks[0].Name) { // the disks were deleted in the meantime, or are temporary (see IsPart)
		return
	}
	first := c.Disks[0]
	names := conv.Map(disks, func(d *Disk) string { return d.Name })
	which := "disk " + names[0]
	if len(disks) > 1 {
		which = "disks " + change.SomeOf(names)
	}
	if first.BackTo != "" {
		n.Log("snapshot.rolled-back", AboutDisk(disks[0]), "rolled back %s to snapshot %s", which, first.BackTo)
	} else if first.Snapshot != "" {
		n.Log("snapshot.created", AboutDisk(disks[0]), "created snapshot %s of %s", first.Snapshot, which)
	}
}

func holdOf(p *metapb.Hold) (h Hold, err error) {
	h.Reads = p.Reads
	if h.Cut, err = uuid.Decode(p.Cut, "cut id"); err != nil {
		return h, err
	}
	h.Disks, err = uuid.DecodeAll(p.Disks, "disk id")
	return h, err
}
