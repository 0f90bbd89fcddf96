package meta

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"petal/placement"
)

// maxUnmerged limits the epochs of a family, including those of deleted snapshots. A family reaches it only
// if its merges have been waiting for a long time.
const maxUnmerged = 8 * MaxEpochs

// SnapshotsLeft returns how many more snapshots and clones a family can have. Deleted ones count towards the
// limit only until all nodes support LazyEpochs.
func (s *State) SnapshotsLeft(f *Family) int {
	left, all := MaxEpochs, !s.Supports(LazyEpochs)
	for i := range f.Epochs {
		if all || !f.Epochs[i].Unnamed {
			left--
		}
	}
	return left
}

// addEpoch returns a copy of a family with one more epoch. counts is set if the epoch adds a snapshot or a
// disk to the family. disk names the disk in errors.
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
