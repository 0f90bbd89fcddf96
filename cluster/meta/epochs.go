package meta

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"petal/placement"
)

// maxUnmerged bounds the epoch nodes of a family together with those of deleted snapshots. Only a family whose
// folds have been waiting for a long time reaches it.
const maxUnmerged = 8 * MaxEpochs

// SnapshotsLeft returns how many more snapshots and clones a family can have. Deleted ones count only as long as
// a server has a release before 4.
func (s *State) SnapshotsLeft(f *Family) int {
	left, all := MaxEpochs, !s.Supports(LazyEpochs)
	for i := range f.Epochs {
		if all || !f.Epochs[i].Unnamed {
			left--
		}
	}
	return left
}

// addEpoch returns a copy of a family with one more node, for the disk of that name. counts says that the family
// gets one more snapshot or disk with it.
func (n *State) addEpoch(family placement.Family, parent placement.Epoch, disk string, counts bool) (*Family, error) {
	f := n.families.get(family).clone()
	if (counts || !n.Supports(LazyEpochs)) && n.SnapshotsLeft(f) <= 0 {
		return nil, refuse(ErrInUse, diskThing(disk), fmt.Sprintf("it has reached the limit of %d snapshots and clones", MaxEpochs),
			"delete old snapshots: `petal snapshot list` shows them")
	}
	if len(f.Epochs) >= maxUnmerged {
		return nil, refuse(ErrInUse, diskThing(disk), "thousands of its deleted snapshots have not been merged yet",
			"`petal cluster status` says what the merge waits for")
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

// at returns the index of a node in Nodes, which ascend, or -1.
func (f *Family) at(epoch placement.Epoch) int {
	i, found := sort.Find(len(f.Epochs), func(i int) int { return cmp.Compare(epoch, f.Epochs[i].ID) })
	if !found {
		return -1
	}
	return i
}

// Has reports whether a node is in the family, even if it is dropped.
func (f *Family) Has(epoch placement.Epoch) bool { return f.at(epoch) >= 0 }
