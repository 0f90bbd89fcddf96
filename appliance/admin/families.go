package admin

import (
	"cmp"
	"slices"
	"sync"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// epoch identifies an epoch among those of all families.
type epoch struct {
	family placement.Family
	epoch  placement.Epoch
}

// tree determines how the snapshots in one cluster state are related. It visits only the ancestors and children of the
// requested snapshots.
type tree struct {
	state      *meta.State
	stored     func(placement.Family, placement.Epoch) uint64 // see cluster.Node.Stored
	referenced func() map[disks.Source]uint64
	upTo       map[epoch]base // caches the results of tree.including
}

// base describes an epoch together with its ancestors.
type base struct {
	snapshot string // the youngest snapshot among them, as DISK@NAME
	bytes    uint64 // total bytes stored in them
}

// including returns the description of an epoch and all its ancestors. The result is the base on which each
// child of the epoch builds.
func (t tree) including(f *disks.Family, at placement.Epoch) base {
	b, known := t.upTo[epoch{f.ID, at}]
	if !known && at != 0 {
		b = t.including(f, f.Epoch(at).Parent)
		b = base{cmp.Or(liveSnapshotAt(t.state, f, at), b.snapshot), b.bytes + t.stored(f.ID, at)}
		t.upTo[epoch{f.ID, at}] = b
	}
	return b
}

func newTree(s *meta.State, stored func(placement.Family, placement.Epoch) uint64, snapshots int) tree {
	return tree{s, stored, sync.OnceValue(s.Referenced), make(map[epoch]base, snapshots)}
}

// snapshotAt returns the snapshot that an epoch belongs to, as DISK@NAME, or "".
func snapshotAt(s *meta.State, f *disks.Family, at placement.Epoch) string {
	if x := s.SnapshotAt(f, at); x != nil {
		return s.DiskByID(x.Disk).Name + "@" + x.Name
	}
	return ""
}

// liveSnapshotAt is like snapshotAt, but treats a snapshot in the trash as deleted.
func liveSnapshotAt(s *meta.State, f *disks.Family, at placement.Epoch) string {
	if x := s.SnapshotAt(f, at); x != nil && s.DiskByID(x.Disk).Trash != nil {
		return ""
	}
	return snapshotAt(s, f, at)
}

// clonesOf returns the sorted names of the disks that were cloned from a snapshot.
func clonesOf(s *meta.State, x *disks.Snapshot) []string {
	names, f := []string{}, s.Family(x.Family)
	for child := range f.Children(x.Epoch) {
		if d := s.DiskFrom(f, child.ID); d != nil && d.ID != x.Disk && d.Trash == nil {
			names = append(names, d.Name)
		}
	}
	slices.Sort(names)
	return names
}

// originOf reports whether a disk is a clone, and returns the snapshot from which it was cloned, as
// DISK@NAME. The name is "" if that snapshot was deleted. It is also "" if the snapshot belongs to the disk
// itself, which is the case for a disk that was received from a stream.
func originOf(s *meta.State, d *disks.Disk) (snapshot string, clone bool) {
	f := s.Family(d.Family)
	if !f.Has(d.FirstEpoch) {
		return "", false
	}
	parent := f.Epoch(d.FirstEpoch).Parent
	if x := s.SnapshotAt(f, parent); x != nil && x.Disk != d.ID {
		snapshot = liveSnapshotAt(s, f, parent)
	}
	return snapshot, parent != 0
}
