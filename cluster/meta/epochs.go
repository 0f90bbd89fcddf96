package meta

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// maxUnmerged limits the epochs of a family, including those of deleted snapshots. A family reaches it only
// if its merges have been waiting for a long time.
const maxUnmerged = 8 * MaxEpochs

// SnapshotsLeft returns how many more snapshots and clones a family can have. Deleted ones count towards the
// limit while any node lacks LazyEpochs.
func (s *State) SnapshotsLeft(f *Family) int {
	left, all := MaxEpochs, !s.Supports(LazyEpochs)
	for i := range f.Epochs {
		if all || !f.Epochs[i].Unnamed {
			left--
		}
	}
	return left
}

// addEpoch returns a copy of a family with one more epoch. The caller sets counts if the family also gains a
// snapshot or a clone, which MaxEpochs limits. disk names the disk in errors.
func (n *State) addEpoch(family placement.Family, parent placement.Epoch, disk string, counts bool) (*Family, error) {
	f := n.families.get(family).clone()
	if (counts || !n.Supports(LazyEpochs)) && n.SnapshotsLeft(f) <= 0 {
		return nil, refuse(ErrInUse, diskThing(disk), fmt.Sprintf("it has reached the limit of %d snapshots and clones", MaxEpochs),
			"delete old snapshots: `petal snapshot list` shows them")
	}
	if len(f.Epochs) >= maxUnmerged {
		return nil, refuse(ErrInUse, diskThing(disk), "thousands of its deleted snapshots have not been merged yet",
			"`petal cluster status` shows what the merge is waiting for")
	}
	f.Epochs = append(f.Epochs, Epoch{ID: f.NextEpoch, Parent: parent})
	f.NextEpoch++
	return f, nil
}

func (f *Family) clone() *Family {
	c := *f
	c.Epochs = slices.Clone(f.Epochs)
	return &c
}

// at returns the index of an epoch in the sorted list f.Epochs, or -1.
func (f *Family) at(epoch placement.Epoch) int {
	i, found := sort.Find(len(f.Epochs), func(i int) int { return cmp.Compare(epoch, f.Epochs[i].ID) })
	if !found {
		return -1
	}
	return i
}

// Has reports whether an epoch is in the family, even if it is dropped.
func (f *Family) Has(epoch placement.Epoch) bool { return f.at(epoch) >= 0 }

// familyFreed records that a node has freed its part of a dropped family or epoch.
func (n *State) familyFreed(c *metapb.FamilyFreed) error {
	old := n.families.get(placement.Family(c.Family))
	if old == nil || !old.Dropped && c.Epoch == 0 {
		return refuse(ErrNotFound, fmt.Sprintf("dropped family %d", c.Family), "", "")
	}
	holders := n.Holders(old.GMap)
	who := placement.NodeID(c.Holder)
	if who == 0 && len(holders) == 1 {
		who = holders[0]
	}
	if !slices.Contains(holders, who) {
		return refuse(ErrInvalid, nodeThing(who), fmt.Sprintf("it has no part of family %d", c.Family), "")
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

func (n *State) epochFreed(f *Family, epoch placement.Epoch, who placement.NodeID) error {
	at := f.at(epoch)
	if at < 0 || !f.Epochs[at].Dropped {
		return refuse(ErrNotFound, fmt.Sprintf("dropped epoch %d of family %d", epoch, f.ID), "", "")
	}
	f = f.clone()
	f.Epochs[at].Freed = withNode(f.Epochs[at].Freed, who)
	n.setFamily(f)
	n.dropFreed(f)
	return nil
}

// withNode returns an ascending list of nodes with id added. It does not modify ids.
func withNode(ids []placement.NodeID, id placement.NodeID) []placement.NodeID {
	if at, had := slices.BinarySearch(ids, id); !had {
		return slices.Insert(slices.Clone(ids), at, id)
	}
	return ids
}

// dropFreed deletes the dropped epochs of a family that all nodes have freed. If the whole family is dropped
// and freed, it deletes the family, and also its placement unless another family uses it. With LazyEpochs, it
// does not wait for a node that is down, because dropped epochs would pile up. That node finds their data on
// its bricks when it returns.
func (n *State) dropFreed(f *Family) {
	if !f.Dropped {
		c := f.clone()
		c.Epochs = slices.DeleteFunc(c.Epochs, func(x Epoch) bool { return x.Dropped && n.allFreed(f.GMap, x.Freed, n.Supports(LazyEpochs)) })
		if len(c.Epochs) < len(f.Epochs) {
			n.setFamily(c)
		}
		return
	}
	if !n.allFreed(f.GMap, f.Freed, false) {
		return
	}
	n.families.remove(f.ID)
	n.dropped.remove(f.ID)
	n.dropGMap(f.GMap)
}

// allFreed reports whether freed includes all nodes that hold data of a placement. With onlyUp, it ignores
// nodes that are down.
func (n *State) allFreed(gmap uint32, freed []placement.NodeID, onlyUp bool) bool {
	return !slices.ContainsFunc(n.Holders(gmap), func(id placement.NodeID) bool {
		v := n.nodes[id]
		return v != nil && !slices.Contains(freed, id) && (!onlyUp || v.Down.IsZero())
	})
}

// dropAllFreed calls dropFreed for all families. It is needed whenever a node stops holding data of a
// placement.
func (n *State) dropAllFreed() {
	for _, f := range n.dropped.all() {
		n.dropFreed(f)
	}
}
