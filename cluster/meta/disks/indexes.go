package disks

import (
	"cmp"

	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/placement"
)

// The tables of disks and snapshots maintain secondary indexes, so that no command and no periodic job has to
// visit all disks or all snapshots to find a few of them.

// epochKey identifies an epoch among those of all families.
type epochKey struct {
	family placement.Family
	epoch  placement.Epoch
}

//lint:ignore U1000 staticcheck overlooks the type arguments of an embedded field.
type byEpochKey struct{}

func (byEpochKey) Compare(a, b epochKey) int {
	return cmp.Or(cmp.Compare(a.family, b.family), cmp.Compare(a.epoch, b.epoch))
}

// epochIndex finds a disk or a snapshot by its current epoch and by its first epoch. One index serves both
// purposes, because the first epoch of a disk or snapshot is never the current epoch of another.
type epochIndex[V comparable] struct {
	table.Table[epochKey, V, byEpochKey]
}

func (x *epochIndex[V]) add(v V, family placement.Family, epochs ...placement.Epoch) {
	for _, e := range epochs {
		if old, had := x.Find(epochKey{family, e}); !had || old != v {
			x.Set(epochKey{family, e}, v)
		}
	}
}

// forget removes the entries of v, except those that another disk or snapshot has taken over.
func (x *epochIndex[V]) forget(v V, family placement.Family, epochs ...placement.Epoch) {
	for _, e := range epochs {
		if k := (epochKey{family, e}); x.Get(k) == v {
			x.Remove(k)
		}
	}
}

// diskTable holds the disks by ID.
type diskTable struct {
	table.Table[uuid.ID, *Disk, uuid.Order]
	byEpoch epochIndex[uuid.ID]
}

// Set stores d, whose family and epochs must not be modified afterwards.
func (t *diskTable) Set(id uuid.ID, d *Disk) {
	if old := t.Get(id); old != nil && (old.Family != d.Family || old.Epoch != d.Epoch || old.FirstEpoch != d.FirstEpoch) {
		t.byEpoch.forget(id, old.Family, old.Epoch, old.FirstEpoch)
	}
	t.Table.Set(id, d)
	t.byEpoch.add(id, d.Family, d.Epoch, d.FirstEpoch)
}

// Remove hides the method of the embedded table, in order to update the index.
func (t *diskTable) Remove(id uuid.ID) {
	if old := t.Get(id); old != nil {
		t.byEpoch.forget(id, old.Family, old.Epoch, old.FirstEpoch)
		t.Table.Remove(id)
	}
}

// at returns the disk whose current or first epoch is the given one, or nil.
func (t *diskTable) at(family placement.Family, epoch placement.Epoch) *Disk {
	if id, ok := t.byEpoch.Find(epochKey{family, epoch}); ok {
		return t.Get(id)
	}
	return nil
}

// snapshotTable holds the snapshots by disk and name.
type snapshotTable struct {
	table.Table[snapshotKey, *Snapshot, bySnapshot]
	byEpoch  epochIndex[*Snapshot]
	internal table.Table[snapshotKey, *Snapshot, bySnapshot] // see Snapshot.Internal
	locked   table.Table[snapshotKey, *Snapshot, bySnapshot] // see Snapshot.Locked
	counts   table.Table[uuid.ID, int, uuid.Order]           // number of snapshots of each disk that has any
	bytes    int                                             // sum of storedSize
}

// storedSize estimates the bytes that a snapshot and its epoch take in the encoded state. The formula must
// never change, because it decides whether a command is refused, and all releases must decide in the same
// way.
func (x *Snapshot) storedSize() int {
	size := 90 + len(x.Name)
	for _, l := range x.Labels {
		size += 3 + len(l)
	}
	return size
}

func (t *snapshotTable) setLoading(on bool) {
	t.Loading, t.byEpoch.Loading, t.counts.Loading, t.locked.Loading = on, on, on, on
}

// Set hides the method of the embedded table, in order to update the indexes. So does Remove.
func (t *snapshotTable) Set(k snapshotKey, x *Snapshot) {
	t.Remove(k)
	t.Table.Set(k, x)
	t.bytes += x.storedSize()
	t.byEpoch.add(x, x.Family, x.Epoch, x.firstEpoch())
	t.counts.Set(k.disk, t.counts.Get(k.disk)+1)
	if x.Internal() {
		t.internal.Set(k, x)
	}
	if x.Locked() {
		t.locked.Set(k, x)
	}
}

func (t *snapshotTable) Remove(k snapshotKey) {
	old := t.Get(k)
	if old == nil {
		return
	}
	t.Table.Remove(k)
	t.bytes -= old.storedSize()
	t.byEpoch.forget(old, old.Family, old.Epoch, old.firstEpoch())
	t.internal.Remove(k)
	t.locked.Remove(k)
	if n := t.counts.Get(k.disk); n > 1 {
		t.counts.Set(k.disk, n-1)
	} else {
		t.counts.Remove(k.disk)
	}
}

// DiskAt returns the disk that writes to an epoch of the family in the state s, or nil.
func (s *Catalog) DiskAt(f *Family, epoch placement.Epoch) *Disk {
	if d := s.disks.at(f.ID, epoch); d != nil && d.Epoch == epoch {
		return d
	}
	return nil
}

// DiskFrom returns the disk whose FirstEpoch is an epoch of the family in the state s, or nil.
func (s *Catalog) DiskFrom(f *Family, first placement.Epoch) *Disk {
	if d := s.disks.at(f.ID, first); d != nil && d.FirstEpoch == first {
		return d
	}
	return nil
}

// SnapshotAt returns the snapshot that an epoch of the family belongs to in the state s, or nil.
func (s *Catalog) SnapshotAt(f *Family, epoch placement.Epoch) *Snapshot {
	if x := s.snapshots.byEpoch.Get(epochKey{f.ID, epoch}); x != nil && x.Epoch == epoch {
		return x
	}
	return nil
}

// AnyDisk returns a disk that is in the family or has a snapshot in it, or nil. It prefers the oldest disk.
func (s *Catalog) AnyDisk(f *Family) *Disk {
	for k, id := range s.disks.byEpoch.From(epochKey{family: f.ID}) {
		if k.family == f.ID {
			return s.disks.Get(id)
		}
		break
	}
	for k, x := range s.snapshots.byEpoch.From(epochKey{family: f.ID}) {
		if k.family == f.ID {
			return s.disks.Get(x.Disk)
		}
		break
	}
	return nil
}

// Addressed looks up the disk to which an operation is addressed. Operations identify a disk by its family
// and its Disk.FirstEpoch. The result is a real disk, a snapshot (see Snapshot.AsDisk), a merge (see
// Merge.AsDisk), or nil. The second result is zero unless the disk stands for a merge.
func (s *Catalog) Addressed(f *Family, first placement.Epoch) (d *Disk, merge Merge) {
	epoch := first & (ownEpoch - 1)
	switch first - epoch {
	case 0:
		return s.DiskFrom(f, first), Merge{}
	case readOnlyEpoch:
		if x := s.snapshots.byEpoch.Get(epochKey{f.ID, epoch}); x != nil && x.firstEpoch() == epoch {
			return x.AsDisk(), Merge{}
		}
		return nil, Merge{}
	}
	from := f.epochs.Get(epoch)
	if from == nil {
		return nil, Merge{}
	}
	merge = Merge{Family: f.ID, Into: from.Parent, From: epoch, Stays: first&coveredEpoch != 0}
	if first&ownEpoch != 0 {
		merge = Merge{Family: f.ID, Into: epoch, From: epoch, Round: from.Round}
	} else if !merge.Stays {
		merge.Round = f.Losses
	}
	if d = merge.AsDisk(); d.FirstEpoch != first || !s.MergeDue(merge) {
		return nil, Merge{}
	}
	return d, merge
}
