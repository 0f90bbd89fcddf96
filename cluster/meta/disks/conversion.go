package disks

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A conversion is a disk copy that replaces both a disk and its snapshots. It copies the snapshots in the
// order of their creation, and transfers only the blocks in which each differs from an earlier one. For each
// snapshot of the original, the copy gets a snapshot of the same name, called its twin. When the disk
// switches to the copy, each original snapshot takes over the epoch of its twin. See "Converting snapshots"
// in docs/internals/protocol.md.

// Conversion records how far a conversion has progressed. Both fields name snapshots of the original disk.
// The copy started with the contents of Base, and is receiving the blocks in which Next differs from Base.
type Conversion struct {
	Base string // empty until the first snapshot is complete
	Next string // empty between two passes
}

// Convertible reports whether a conversion moves the snapshot to the new family. Internal snapshots are not
// moved. Neither is a snapshot that has lost data, because copying it would hide the loss.
func (x *Snapshot) Convertible() bool { return !x.Internal() && x.Loss == Loss{} }

// ByCreation orders the snapshots of one disk by their creation, without relying on clocks.
func ByCreation(a, b *Snapshot) int {
	return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.firstEpoch(), b.firstEpoch()))
}

// CommonEpoch returns the youngest epoch that two snapshots both read, or 0 if there is none.
func (s *Catalog) CommonEpoch(x *Snapshot, other *Snapshot) placement.Epoch {
	if x.Family != other.Family {
		return 0
	}
	f, a, b := s.Family(x.Family), x.Epoch, other.Epoch
	for a != b {
		a, b = f.Epoch(max(a, b)).Parent, min(a, b)
	}
	return a
}

// Unconverted returns the snapshots that have lost data or that are in another family than their disk. The
// result is sorted by disk and name, and omits internal snapshots and the trash.
func (s *Catalog) Unconverted() (out []*Snapshot) {
	var d *Disk
	for _, x := range s.snapshots.All() {
		if d == nil || d.ID != x.Disk {
			d = s.disks.Get(x.Disk)
		}
		if (x.Family != d.Family || !x.LostSince.IsZero()) && !x.Internal() && d.Trash == nil {
			out = append(out, x)
		}
	}
	return out
}

// converts reports whether d is the copy in a conversion of the given disk. d may be nil.
func (d *Disk) converts(disk uuid.ID) bool {
	return d != nil && d.Copy != nil && d.Copy.Conversion != nil && d.Copy.Of == disk
}

// beginConversion turns the new copy d into a conversion. The copy must be as large as the largest snapshot.
func (s *Catalog) beginConversion(d *Disk) {
	d.Copy.Conversion = &Conversion{}
	for _, x := range s.Snapshots(d.Copy.Of) {
		d.Size = max(d.Size, x.Size)
	}
}

// advanceConversion records that the snapshot Conversion.Next has been copied completely, and chooses the
// following snapshot. It also increments DiskCopy.Run, so that late writes and progress reports for the
// previous snapshot are refused.
func (n Edit) advanceConversion(c *metapb.AdvanceConversion) error {
	d, err := n.copyInRun(c.Disk, c.Run)
	if err != nil {
		return err
	}
	if d.Copy.Conversion == nil {
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "it is a plain copy, which does not include the snapshots of its source", "")
	}
	source, at := n.disks.Get(d.Copy.Of), *d.Copy.Conversion
	last := n.Snapshot(source.ID, d.PassSnapshot(c.Pass))
	if last == nil {
		return noSnapshot(source.Name, d.PassSnapshot(c.Pass))
	}
	for _, name := range []string{at.Base, at.Next} {
		// A snapshot that has lost data no longer lists all its blocks, so its differences from the copy are
		// unknown.
		if x := n.Snapshot(source.ID, name); x != nil && !x.LostSince.IsZero() {
			return change.Refuse(change.ErrInvalid, DiskThing(source.Name), "it has lost data while it was being copied",
				fmt.Sprintf("run `petal disk delete %s`, and start again", d.Name))
		}
	}
	if done := n.Snapshot(source.ID, at.Next); done != nil {
		if at.Base = done.Name; done.Convertible() {
			if err := n.cutCopy(d, &metapb.CutDisk{Snapshot: done.Name}, done); err != nil {
				return err
			}
		}
	}
	at.Next = ""
	base := n.Snapshot(source.ID, at.Base)
	if next := n.nextToConvert(d, base, last); next != nil {
		at.Next = next.Name
		if from := n.branchPoint(d, base, next); from != nil {
			at.Base = from.Name
			if err := n.cutCopy(d, &metapb.CutDisk{BackTo: from.Name}, from); err != nil {
				return err
			}
		}
	}
	d.Copy = new(*d.Copy)
	d.Copy.Conversion, d.Copy.Run, d.Copy.At, d.Copy.Waits = &at, d.Copy.Run+1, 0, ""
	n.revoke(d)
	return nil
}

// cutCopy applies a cut to the copy d. The cut either creates the twin of the snapshot original, or rolls d
// back to that twin. A new twin gets the size of the original snapshot. Unlike other cuts, this one never
// changes the size of d or its record of lost data. The caller must store d.
func (n Edit) cutCopy(d *Disk, c *metapb.CutDisk, original *Snapshot) error {
	resized := *d
	resized.Size = original.Size
	err := n.endEpoch(&resized, c, original.Cut, []string{d.CopyLabel()})
	d.Epoch, d.VVer = resized.Epoch, resized.VVer
	return err
}

// nextToConvert returns the oldest snapshot that the copy d still lacks, or nil if the current pass is
// complete. The argument last is the snapshot with which the pass ends, and base is the snapshot that
// Conversion.Base names, or nil.
func (s *Catalog) nextToConvert(d *Disk, base, last *Snapshot) *Snapshot {
	if base != nil && ByCreation(base, last) >= 0 {
		return nil
	}
	next := last
	for _, x := range s.Snapshots(d.Copy.Of) {
		if x.Convertible() && s.Snapshot(d.ID, x.Name) == nil && ByCreation(x, next) < 0 {
			next = x
		}
	}
	return next
}

// branchPoint returns the nearest ancestor of the snapshot next that has a twin. The copy d must be rolled
// back to that twin before next is copied, so that the tree of twins has the same shape as the tree of
// originals. The result is nil if no rollback is needed, because that ancestor is base or because no ancestor
// has a twin.
func (s *Catalog) branchPoint(d *Disk, base, next *Snapshot) *Snapshot {
	f := s.Family(next.Family)
	for _, epoch := range f.Lineage(next.Epoch) {
		switch x := s.SnapshotAt(f, epoch); {
		case x == nil || x.Disk != next.Disk:
		case x == base:
			return nil
		case x.Convertible() && s.Snapshot(d.ID, x.Name) != nil:
			return x
		}
	}
	return nil
}

// withdrawSnapshot deletes the snapshot x while its disk is being converted into the copy d. If the
// conversion is reading x, the data of x is kept as an internal snapshot under another name. That way the
// deletion need not wait, and the conversion loses no progress.
func (n Edit) withdrawSnapshot(d *Disk, x *Snapshot) {
	if twin := n.Snapshot(d.ID, x.Name); twin != nil {
		n.dropSnapshots(twin)
	}
	kept, at := *x, *d.Copy.Conversion
	if x.Name != at.Base && x.Name != at.Next {
		n.dropSnapshots(x)
		return
	}
	kept.Name, kept.Labels = n.UnusedSnapshotName(fmt.Sprintf("copy-%x-deleted", d.ID[:4]), x.Disk), []string{d.CopyLabel()}
	for i := range kept.Cut { // change the cut ID, so that a replication no longer finds the deleted snapshot
		kept.Cut[i] ^= d.ID[i]
	}
	n.snapshots.Remove(snapshotKey{x.Disk, x.Name})
	n.snapshots.Set(snapshotKey{x.Disk, kept.Name}, &kept)
	if at.Base == x.Name {
		at.Base = kept.Name
	} else {
		at.Next = kept.Name
	}
	d = d.withOwnCopy()
	d.Copy.Conversion = &at
	n.disks.Set(d.ID, d)
}

// finishConversion moves the snapshots of a disk to the epochs of their twins in the copy d. The snapshots keep
// their names, labels and cut IDs, so other clusters still recognize them.
func (n Edit) finishConversion(d *Disk) error {
	all := slices.DeleteFunc(n.Snapshots(d.Copy.Of), func(x *Snapshot) bool { return !x.Convertible() })
	if d.Copy.Conversion.Next != "" || slices.ContainsFunc(all, func(x *Snapshot) bool { return n.Snapshot(d.ID, x.Name) == nil }) {
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "some snapshots have not been copied to it yet", "")
	}
	for _, old := range all {
		twin, moved := n.Snapshot(d.ID, old.Name), *old
		moved.Family, moved.Epoch, moved.First = twin.Family, twin.Epoch, twin.First
		n.dropSnapshots(old)
		n.snapshots.Remove(snapshotKey{d.ID, old.Name})
		n.snapshots.Set(snapshotKey{old.Disk, old.Name}, &moved)
	}
	n.dropSnapshots(n.Snapshots(d.ID)...) // the twins of snapshots that have lost data since they were copied
	return nil
}

func (x *Conversion) encode() *metapb.Conversion {
	if x == nil {
		return nil
	}
	return &metapb.Conversion{Base: x.Base, Next: x.Next}
}

func conversionOf(p *metapb.Conversion) *Conversion {
	if p == nil {
		return nil
	}
	return &Conversion{Base: p.Base, Next: p.Next}
}
