package disks

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Merge is the cleanup of an unnamed epoch, Into, which belongs to neither a disk nor a snapshot. Such an
// epoch is read only through its children, and no command adds children to it. One of its blocks is covered
// if every disk and snapshot reads a newer version of the block instead. Covered blocks only waste space.
// There are three kinds of merges.
//
// The first kind applies if the epoch has a single child, From, that takes no more writes. The child's blocks
// move into the epoch a few at a time, and then the child is dropped. Deleting a snapshot therefore costs
// only as much as was written between it and the next one. In this example, the child belongs to the snapshot
// s2:
//
//	before   Into (unnamed) -> From (s2) -> later epochs
//	after    Into (s2) -> later epochs
//
// The second kind keeps the children, and periodically erases the covered blocks from the epoch. It applies
// if the child cannot be dropped, for any of these reasons:
//   - A disk writes to the child, or the child is the FirstEpoch of a disk.
//   - The child has references or siblings.
//   - A gap hides the epoch but not the child.
//
// The third kind applies to any epoch that has references to a snapshot which is being deleted. The
// referenced data is written to the epoch, which is said to be merged into itself.
type Merge struct {
	Family     placement.Family
	Into, From placement.Epoch // From is the youngest child
	Stays      bool            // no child is dropped; the merge only erases covered blocks
	Round      uint32          // Epoch.Round if the epoch is merged into itself, Family.Losses if the child moves, otherwise 0
}

// Itself reports whether the merge replaces references by data.
func (x Merge) Itself() bool { return x.Into == x.From }

// Moves reports whether the child's blocks move into the epoch, after which the child is dropped.
func (x Merge) Moves() bool { return !x.Stays && !x.Itself() }

// MergeTrouble is the Trouble.Kind of failing merges. The subject is the number of the family.
const MergeTrouble = "merge"

// MergeAwaitsSpace reports whether a merge must wait, because it would use space that hosts need.
func (s *Catalog) MergeAwaitsSpace(x Merge) bool {
	if x.Itself() {
		return s.FullHolder(x.AsDisk()) != nil
	}
	return x.Moves() && !s.Supports(change.MovingMerges) && s.fillsUp(s.Family(x.Family))
}

// fillsUp reports whether a node that holds data of the family has a brick for it that is at least 80% full.
func (s *Catalog) fillsUp(f *Family) bool {
	g := s.GMap(f.GMap)
	return s.HolderAbove(g, g.Classes, 1) != nil
}

// maxPausedMerges is the number of pending merges at which a family's merges cannot wait any longer. Each pending
// merge lengthens the lineage of a disk, which is limited to maxLineage.
const maxPausedMerges = maxLineage / 4

// MergesPaused reports whether the merges of a family must wait for a member that is out of sync. A merge rewrites
// blocks, which makes them obsolete on that member (R8), although their contents stay the same. The blocks would
// then have one copy less until the member has caught up. The pause ends when the member has returned, or has been
// replaced or given up. It also ends when hosts need the space, or when too many merges are pending.
func (s *Catalog) MergesPaused(f *Family) bool {
	lacksMember := func(id placement.LinkID) bool {
		l := s.LinkInfo(id)
		return !l.Degraded.IsZero() && l.Slots&^(l.InSync|l.Blank) != 0
	}
	return f != nil && slices.ContainsFunc(s.LinksIn(f.GMap), lacksMember) && f.absorbing.Len() < maxPausedMerges && !s.fillsUp(f)
}

// MergeMayComplete reports whether a merge that has processed all blocks may end. The merge must wait if a link of its
// placement has recently been reduced to one member in sync. The absent member has missed the merge, and so has the
// child's blocks only in the child. If the merge ended, that member would drop the child and lose those blocks,
// which are needed if the remaining member is lost too. The wait ends when the missing copy is due to be rebuilt
// elsewhere, or when the absent member's brick is short of space.
func (s *Catalog) MergeMayComplete(x Merge, now time.Time) bool {
	f := s.Family(x.Family)
	return f == nil || !slices.ContainsFunc(s.LinksIn(f.GMap), func(id placement.LinkID) bool {
		l := s.LinkInfo(id)
		for m, node := range l.Members() {
			if v := s.Node(node); v != nil && !(l.InSync | l.Blank).Has(m) && v.Brick(l.Bricks[m]).Full == 0 {
				return l.InSync.Len() == 1 && !l.Degraded.IsZero() && !s.FailedForLong(l.Degraded, now.UnixMilli())
			}
		}
		return false
	})
}

// Merges returns the pending merges of a family. If any merge drops a child, Merges returns only the first
// such merge.
func (s *Catalog) Merges(f *Family) (stay []Merge) {
	if f == nil || f.Dropped || f.hasOrphans() {
		return nil
	}
	if x, ok := s.firstMove(f); ok {
		return []Merge{x}
	}
	for x := range f.Referring() {
		if x.Frozen && slices.ContainsFunc(x.References, isEnding) {
			stay = append(stay, Merge{Family: f.ID, Into: x.ID, From: x.ID, Round: x.Round})
		}
	}
	for id := range f.unnamed.All() {
		if youngest, n := f.youngestChild(id); n > 0 {
			stay = append(stay, Merge{Family: f.ID, Into: id, From: youngest.ID, Stays: true})
		}
	}
	slices.SortStableFunc(stay, func(a, b Merge) int { return cmp.Compare(a.Into, b.Into) })
	return stay
}

// firstMove returns the first merge of the family that drops a child. The result includes Family.Losses as its
// Round, so that a loss of data makes the merge start over. That is necessary because an outdated copy or restored
// seals may have put blocks back into the child.
func (s *Catalog) firstMove(f *Family) (Merge, bool) {
	for id := range f.absorbing.All() {
		if child, _ := f.youngestChild(id); s.DiskFrom(f, child.ID) == nil && !f.separates(id, child.ID) {
			return Merge{Family: f.ID, Into: id, From: child.ID, Round: f.Losses}, true
		}
	}
	return Merge{}, false
}

// MergeDue reports whether x is among the results of Merges. The cost of Due does not depend on the number of pending
// merges.
func (s *Catalog) MergeDue(x Merge) bool {
	f := s.Family(x.Family)
	if f == nil || f.Dropped || f.hasOrphans() || !f.Keeps(x.Into) {
		return false
	}
	if move, ok := s.firstMove(f); ok {
		return x == move
	}
	into := f.Epoch(x.Into)
	if x.Itself() {
		return !x.Stays && x.Round == into.Round && into.Frozen && slices.ContainsFunc(into.References, isEnding)
	}
	youngest, n := f.youngestChild(x.Into)
	return into.Unnamed && n > 0 && x == Merge{Family: f.ID, Into: x.Into, From: youngest.ID, Stays: true}
}

// SoleReader returns the disk that is the only reader of x.Into, or nil.
func (s *Catalog) SoleReader(x Merge) *Disk {
	f := s.Family(x.Family)
	for id := x.Into; ; {
		child, n := f.youngestChild(id)
		if n != 1 {
			return nil
		}
		if id = child.ID; !child.Unnamed {
			return s.DiskAt(f, id)
		}
	}
}

// Merge.AsDisk sets one of these flags in FirstEpoch, so that operations can tell the merge from a real disk.
const (
	mergedEpoch  placement.Epoch = 1 << 30
	coveredEpoch placement.Epoch = 1 << 29 // if the children stay
	ownEpoch     placement.Epoch = 1 << 28 // if the epoch is merged into itself
)

// AsDisk presents a merge as a disk that reads from the child and writes to Into. The identity and the
// version of that disk are chosen so that outdated operations are refused:
//   - The version rises when the child gets a different parent, so that no write reaches the previous parent.
//   - A merge that keeps the children is a different disk from the later merge that moves the last child.
//     Covered blocks must not be erased once the move has begun.
//   - A merge of an epoch into itself has a new version for each Epoch.Round. It therefore never writes data
//     that it had read before a child was merged into the epoch.
func (x Merge) AsDisk() *Disk {
	d := &Disk{Size: MaxDiskSize, BlockSize: placement.BlockSize, Family: x.Family, Epoch: x.From,
		FirstEpoch: x.From | mergedEpoch, VVer: uint64(math.MaxUint32 - x.Into)}
	copy(d.ID[:], "fold")
	if x.Stays {
		d.FirstEpoch = x.From | coveredEpoch
		copy(d.ID[:], "hide")
	}
	binary.BigEndian.PutUint32(d.ID[4:], uint32(x.Family))
	binary.BigEndian.PutUint32(d.ID[8:], uint32(x.Into))
	binary.BigEndian.PutUint32(d.ID[12:], uint32(x.From))
	if x.Itself() {
		d.FirstEpoch, d.VVer = x.From|ownEpoch, uint64(x.Round)
		copy(d.ID[:], "self")
		binary.BigEndian.PutUint32(d.ID[12:], x.Round)
	}
	return d
}

// mergeEpoch completes a merge, after every member in sync has stored the child's blocks in the parent.
func (n Edit) mergeEpoch(c *metapb.MergeEpoch) error {
	f := n.families.Get(placement.Family(c.Family))
	x := Merge{placement.Family(c.Family), placement.Epoch(c.Into), placement.Epoch(c.From), false, c.Round}
	if !n.MergeDue(x) {
		return change.Refuse(change.ErrStale, "merge", "its snapshots have changed", "")
	}
	f = f.clone()
	into, from := f.Epoch(x.Into), f.Epoch(x.From)
	if x.Itself() {
		into.References = append(References(nil), slices.DeleteFunc(slices.Clone(into.References), isEnding)...)
		f.set(into)
		n.setFamily(f)
		return nil
	}
	if len(into.References) > 0 {
		into.Round++
	}
	for _, child := range slices.AppendSeq(slices.Collect(f.Children(x.From)), f.DroppedEpochs()) {
		if child.Parent == x.From {
			child.Parent = x.Into
			f.set(child)
		}
	}
	if snap := n.SnapshotAt(f, x.From); snap != nil {
		moved := *snap
		moved.First, moved.Epoch = snap.firstEpoch(), x.Into
		n.snapshots.Set(snapshotKey{snap.Disk, snap.Name}, &moved)
	}
	into.Unnamed, from.Unnamed = from.Unnamed, true
	f.set(into)
	f.set(from)
	f.prune(x.From)
	n.rememberMerge(f, x)
	n.setFamily(f)
	return nil
}
