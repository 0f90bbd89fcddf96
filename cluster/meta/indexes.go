package meta

import (
	"cmp"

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

func (byEpochKey) compare(a, b epochKey) int {
	return cmp.Or(cmp.Compare(a.family, b.family), cmp.Compare(a.epoch, b.epoch))
}

// epochIndex finds a disk or a snapshot by its current epoch and by its first epoch. One index serves both
// purposes, because the first epoch of a disk or snapshot is never the current epoch of another.
type epochIndex[V comparable] struct {
	table[epochKey, V, byEpochKey]
}

func (x *epochIndex[V]) add(v V, family placement.Family, epochs ...placement.Epoch) {
	for _, e := range epochs {
		if old, had := x.find(epochKey{family, e}); !had || old != v {
			x.set(epochKey{family, e}, v)
		}
	}
}

// forget removes the entries of v, except those that another disk or snapshot has taken over.
func (x *epochIndex[V]) forget(v V, family placement.Family, epochs ...placement.Epoch) {
	for _, e := range epochs {
		if k := (epochKey{family, e}); x.get(k) == v {
			x.remove(k)
		}
	}
}

// diskTable holds the disks by ID.
type diskTable struct {
	table[ID, *Disk, byID]
	byEpoch epochIndex[ID]
}

// set stores d, whose family and epochs must not be modified afterwards.
func (t *diskTable) set(id ID, d *Disk) {
	if old := t.get(id); old != nil && (old.Family != d.Family || old.Epoch != d.Epoch || old.FirstEpoch != d.FirstEpoch) {
		t.byEpoch.forget(id, old.Family, old.Epoch, old.FirstEpoch)
	}
	t.table.set(id, d)
	t.byEpoch.add(id, d.Family, d.Epoch, d.FirstEpoch)
}

func (t *diskTable) remove(id ID) {
	if old := t.get(id); old != nil {
		t.byEpoch.forget(id, old.Family, old.Epoch, old.FirstEpoch)
		t.table.remove(id)
	}
}

// at returns the disk whose current or first epoch is the given one, or nil.
func (t *diskTable) at(family placement.Family, epoch placement.Epoch) *Disk {
	if id, ok := t.byEpoch.find(epochKey{family, epoch}); ok {
		return t.get(id)
	}
	return nil
}

// snapshotTable holds the snapshots by disk and name.
type snapshotTable struct {
	table[snapshotKey, *Snapshot, bySnapshot]
	byEpoch  epochIndex[*Snapshot]
	internal table[snapshotKey, *Snapshot, bySnapshot] // see Snapshot.Internal
	locked   table[snapshotKey, *Snapshot, bySnapshot] // see Snapshot.Locked
	counts   table[ID, int, byID]                      // number of snapshots of each disk that has any
	bytes    int                                       // sum of storedSize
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
	t.loading, t.byEpoch.loading, t.counts.loading, t.locked.loading = on, on, on, on
}

func (t *snapshotTable) set(k snapshotKey, x *Snapshot) {
	t.remove(k)
	t.table.set(k, x)
	t.bytes += x.storedSize()
	t.byEpoch.add(x, x.Family, x.Epoch, x.firstEpoch())
	t.counts.set(k.disk, t.counts.get(k.disk)+1)
	if x.Internal() {
		t.internal.set(k, x)
	}
	if x.Locked() {
		t.locked.set(k, x)
	}
}

func (t *snapshotTable) remove(k snapshotKey) {
	old := t.get(k)
	if old == nil {
		return
	}
	t.table.remove(k)
	t.bytes -= old.storedSize()
	t.byEpoch.forget(old, old.Family, old.Epoch, old.firstEpoch())
	t.internal.remove(k)
	t.locked.remove(k)
	if n := t.counts.get(k.disk); n > 1 {
		t.counts.set(k.disk, n-1)
	} else {
		t.counts.remove(k.disk)
	}
}

// DiskAt returns the disk that writes to an epoch of the family in the state s, or nil.
func (s *State) DiskAt(f *Family, epoch placement.Epoch) *Disk {
	if d := s.disks.at(f.ID, epoch); d != nil && d.Epoch == epoch {
		return d
	}
	return nil
}

// DiskFrom returns the disk whose FirstEpoch is an epoch of the family in the state s, or nil.
func (s *State) DiskFrom(f *Family, first placement.Epoch) *Disk {
	if d := s.disks.at(f.ID, first); d != nil && d.FirstEpoch == first {
		return d
	}
	return nil
}

// SnapshotAt returns the snapshot that an epoch of the family belongs to in the state s, or nil.
func (s *State) SnapshotAt(f *Family, epoch placement.Epoch) *Snapshot {
	if x := s.snapshots.byEpoch.get(epochKey{f.ID, epoch}); x != nil && x.Epoch == epoch {
		return x
	}
	return nil
}

// AnyDisk returns a disk that is in the family or has a snapshot in it, or nil. It prefers the oldest disk.
func (s *State) AnyDisk(f *Family) *Disk {
	for k, id := range s.disks.byEpoch.from(epochKey{family: f.ID}) {
		if k.family == f.ID {
			return s.disks.get(id)
		}
		break
	}
	for k, x := range s.snapshots.byEpoch.from(epochKey{family: f.ID}) {
		if k.family == f.ID {
			return s.disks.get(x.Disk)
		}
		break
	}
	return nil
}

// Addressed looks up the disk to which an operation is addressed. Operations identify a disk by its family
// and its Disk.FirstEpoch. The result is a real disk, a snapshot (see Snapshot.AsDisk), a merge (see
// Merge.AsDisk), or nil. The second result is zero unless the disk stands for a merge.
func (s *State) Addressed(f *Family, first placement.Epoch) (d *Disk, merge Merge) {
	epoch := first & (ownEpoch - 1)
	switch first - epoch {
	case 0:
		return s.DiskFrom(f, first), Merge{}
	case readOnlyEpoch:
		if x := s.snapshots.byEpoch.get(epochKey{f.ID, epoch}); x != nil && x.firstEpoch() == epoch {
			return x.AsDisk(), Merge{}
		}
		return nil, Merge{}
	}
	from := f.epochs.get(epoch)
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
