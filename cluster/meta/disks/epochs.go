package disks

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

const (
	// MaxSnapshots limits the snapshots of one disk. The snapshots of its clones, and of the disk from which
	// it was cloned, do not count. While any node lacks the feature DiskHistories, MaxSnapshots instead
	// limits the epochs of a whole family.
	MaxSnapshots = 512
	// maxLineage limits the number of epochs that a read searches. These include the epochs of the disk's
	// snapshots, of deleted snapshots that are not merged yet, and of the disks from which it was cloned.
	maxLineage = 8 * MaxSnapshots
	// maxSnapshotBytes limits the sum of Snapshot.storedSize over the cluster, because an encoded state of more
	// than 1 GiB could not be read again. It allows about six million snapshots with the names and labels of
	// schedules.
	maxSnapshotBytes = 768 << 20
	// lastEpoch is the limit for ordinary epoch numbers. All epoch numbers must stay below ownEpoch, because that
	// bit and the higher bits are flags (see Merge.AsDisk). The numbers between lastEpoch and ownEpoch are reserved
	// for recoveries, and for the snapshots that are needed to copy a disk to a new family.
	lastEpoch = ownEpoch - ownEpoch/16
)

// SnapshotsLeft returns how many more snapshots a disk can have.
func (s *Catalog) SnapshotsLeft(d *Disk) int {
	if !s.Supports(change.DiskHistories) {
		return max(0, MaxSnapshots-s.Family(d.Family).EpochCount())
	}
	return max(0, MaxSnapshots-s.snapshots.counts.Get(d.ID))
}

// addEpoch returns a copy of a family with one more epoch, which is meant for disk d or for a clone of d. It
// fails if that would exceed a limit. The argument snapshot states whether the caller will also create a
// snapshot of d, with the given labels.
func (s *Catalog) addEpoch(family placement.Family, parent placement.Epoch, d *Disk, snapshot bool, labels []string) (*Family, error) {
	f, thing := s.families.Get(family).clone(), DiskThing(d.Name)
	forCopy := slices.ContainsFunc(labels, func(l string) bool { return strings.HasPrefix(l, copyLabel) })
	flatten := fmt.Sprintf("`petal disk flatten %s` makes the disk independent of the disks that it shares data with", d.Name)
	switch {
	case !s.Supports(change.DiskHistories):
		if f.EpochCount() >= MaxSnapshots {
			return nil, change.Refuse(change.ErrInUse, thing, fmt.Sprintf("it has reached the limit of %d snapshots and clones", MaxSnapshots),
				"delete old snapshots: `petal snapshot list` shows them")
		}
	case snapshot && s.SnapshotsLeft(d) == 0:
		return nil, change.Refuse(change.ErrInUse, thing, fmt.Sprintf("it has reached the limit of %d snapshots", MaxSnapshots),
			fmt.Sprintf("delete old snapshots: `petal snapshot list %s` shows them", d.Name))
	case snapshot && !forCopy && s.snapshots.bytes >= maxSnapshotBytes:
		return nil, change.Refuse(change.ErrInUse, "cluster", fmt.Sprintf("it has %d snapshots, and no room to record more", s.snapshots.Len()),
			"delete snapshots of any disk, or let the schedules keep fewer (see `petal snapshot schedule list`)")
	case f.NextEpoch >= ownEpoch-1 || f.NextEpoch >= lastEpoch && !forCopy:
		return nil, change.Refuse(change.ErrInUse, thing,
			"no more snapshots can be created, because this disk and the disks that share its data have used up their internal snapshot numbers", flatten)
	case f.EpochCount() >= maxLineage && !forCopy && len(f.Lineage(parent)) >= maxLineage:
		return nil, change.Refuse(change.ErrInUse, thing,
			fmt.Sprintf("it depends on a chain of %d snapshots, which is the limit; "+
				"the chain includes the snapshots of the disks that it was cloned from, and deleted snapshots that are not merged yet", maxLineage),
			"`petal status --cluster` shows whether deleted snapshots are waiting to be merged; if none are, "+flatten)
	}
	f.add(parent)
	return f, nil
}

// familyFreed records that a node has freed its part of a dropped family or epoch.
func (n Edit) familyFreed(c *metapb.FamilyFreed) error {
	old := n.families.Get(placement.Family(c.Family))
	if old == nil || !old.Dropped && c.Epoch == 0 {
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("dropped family %d", c.Family), "", "")
	}
	holders := n.Holders(old.GMap)
	who := placement.NodeID(c.Holder)
	if who == 0 && len(holders) == 1 {
		who = holders[0]
	}
	if !slices.Contains(holders, who) {
		return change.Refuse(change.ErrInvalid, layout.NodeThing(who), fmt.Sprintf("it stores no data of disk family %d", c.Family), "")
	}
	if c.Epoch != 0 {
		return n.epochFreed(old, placement.Epoch(c.Epoch), who)
	}
	f := *old
	f.Freed = withNode(f.Freed, who)
	n.setFamily(&f)
	n.dropFreed(&f)
	return nil
}

func (n Edit) epochFreed(f *Family, epoch placement.Epoch, who placement.NodeID) error {
	if _, dropped := f.dropped.Find(epoch); !dropped {
		return change.Refuse(change.ErrNotFound, fmt.Sprintf("dropped epoch %d of family %d", epoch, f.ID), "", "")
	}
	f = f.clone()
	f.change(epoch, func(x *Epoch) { x.Freed = withNode(x.Freed, who) })
	if n.allFreed(f.GMap, f.Epoch(epoch).Freed, n.Supports(change.LazyEpochs)) {
		n.removeEpoch(f, epoch)
	}
	n.setFamily(f)
	if f.dropped.Len() <= MaxSnapshots { // checking a longer list at every report would take quadratic time
		n.dropFreed(f)
	}
	return nil
}

// withNode returns an ascending list of nodes with id added. It does not modify ids.
func withNode(ids []placement.NodeID, id placement.NodeID) []placement.NodeID {
	if at, had := slices.BinarySearch(ids, id); !had {
		return slices.Insert(slices.Clone(ids), at, id)
	}
	return ids
}

// dropFreed deletes those dropped epochs of a family that all nodes have freed. If the whole family is
// dropped and freed, dropFreed deletes the family, and also its placement unless another family uses it.
//
// If the cluster supports LazyEpochs, an epoch is deleted without waiting for nodes that are down, because
// dropped epochs would otherwise pile up. When such a node returns, it finds the leftover data on its bricks
// and frees it.
func (n Edit) dropFreed(f *Family) {
	if !f.Dropped {
		c := f.clone()
		for x := range f.DroppedEpochs() {
			if n.allFreed(f.GMap, x.Freed, n.Supports(change.LazyEpochs)) {
				n.removeEpoch(c, x.ID)
			}
		}
		if c.EpochCount() < f.EpochCount() {
			n.setFamily(c)
		}
		return
	}
	if !n.allFreed(f.GMap, f.Freed, false) {
		return
	}
	n.families.Remove(f.ID)
	n.dropped.Remove(f.ID)
	n.dropUnusedGMap(f.GMap)
}

// allFreed reports whether every node that holds data of a placement is in the given list. If onlyUp is set, it
// ignores nodes that are down.
func (s *Catalog) allFreed(gmap uint32, freed []placement.NodeID, onlyUp bool) bool {
	return !slices.ContainsFunc(s.Holders(gmap), func(id placement.NodeID) bool {
		v := s.Node(id)
		return v != nil && !slices.Contains(freed, id) && (!onlyUp || v.Down.IsZero())
	})
}

// DropAllFreed calls dropFreed for all families. It is needed whenever a node stops holding data of a
// placement.
func (n Edit) DropAllFreed() {
	for _, f := range n.dropped.All() {
		n.dropFreed(f)
	}
}
