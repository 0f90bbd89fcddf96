package disks

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"petal/cluster/meta/internal/table"
	"petal/placement"
)

// Family is a disk with its snapshots and clones, which form a tree of epochs. A family can have hundreds of
// thousands of epochs, so they are kept in copy-on-write trees (see table). The cost of changing or finding
// an epoch grows only with the logarithm of their number.
type Family struct {
	ID        placement.Family
	GMap      uint32
	NextEpoch placement.Epoch
	Dropped   bool               // no disk uses it; its space is being freed
	Freed     []placement.NodeID // once it is dropped, the nodes that have freed it, ascending
	GapBounds []placement.Epoch  // includes Gap.Below of every gap in the family; replaced, not modified
	Frozen    time.Time          // time of the latest request to seal all its data; never decreases

	Losses   uint32              // number of times that links of its placement have lost data (see addGaps)
	Orphaned placement.Positions // links whose seals are still to be restored from labels
	merged   []mergedPair        // the latest merges, oldest first; replaced, not modified
	heirs    heirs

	epochs table.Table[placement.Epoch, *Epoch, byEpoch]

	// The methods set and remove derive these indexes from epochs.
	edges     table.Table[edge, struct{}, byEdge]
	dropped   epochSet
	referring epochSet // epochs with references
	unnamed   epochSet // unnamed epochs that are not dropped
	absorbing epochSet // unnamed epochs whose only child is frozen and has no references
}

// Epoch is one level of a family's tree. It holds the blocks that were written between two snapshots.
type Epoch struct {
	ID, Parent placement.Epoch // Parent is lower than ID, and zero for the root
	Frozen     bool            // takes no more writes
	Unnamed    bool            // belongs to neither a disk nor a snapshot
	Dropped    bool            // nothing reads it; its space is being freed
	// Round is incremented when a source to which the epoch refers is being deleted. If the epoch has
	// references, Round is also incremented when a child is merged into it.
	Round      uint32
	Freed      []placement.NodeID // once it is dropped, the nodes that have freed it, ascending
	References References
}

type byEpoch struct{}

func (byEpoch) Compare(a, b placement.Epoch) int { return cmp.Compare(a, b) }

type epochSet = table.Table[placement.Epoch, struct{}, byEpoch]

// edge connects an epoch to its parent. The children of an epoch are sorted youngest first.
type edge struct{ parent, child placement.Epoch }

type byEdge struct{}

func (byEdge) Compare(a, b edge) int {
	return cmp.Or(cmp.Compare(a.parent, b.parent), cmp.Compare(b.child, a.child))
}

// Has reports whether an epoch is in the family, even if it is dropped.
func (f *Family) Has(epoch placement.Epoch) bool { return f.epochs.Get(epoch) != nil }

// Epoch returns an epoch of the family. It panics if there is no such epoch.
func (f *Family) Epoch(id placement.Epoch) Epoch { return *f.epochs.Get(id) }

// Keeps reports whether an epoch is in the family and is not dropped.
func (f *Family) Keeps(epoch placement.Epoch) bool {
	x := f.epochs.Get(epoch)
	return x != nil && !x.Dropped
}

// EpochCount returns the number of epochs, including dropped ones.
func (f *Family) EpochCount() int { return f.epochs.Len() }

// UnnamedCount returns the number of epochs that belong to neither a disk nor a snapshot, but are still read.
func (f *Family) UnnamedCount() int { return f.unnamed.Len() }

// Epochs iterates over all epochs in ascending order, so parents come before their children.
func (f *Family) Epochs() iter.Seq[Epoch] {
	return func(yield func(Epoch) bool) {
		f.epochs.All()(func(_ placement.Epoch, x *Epoch) bool { return yield(*x) })
	}
}

// Referring iterates over the epochs that have references, in ascending order.
func (f *Family) Referring() iter.Seq[Epoch] { return f.among(f.referring) }

// DroppedEpochs iterates over the dropped epochs in ascending order.
func (f *Family) DroppedEpochs() iter.Seq[Epoch] { return f.among(f.dropped) }

func (f *Family) among(set epochSet) iter.Seq[Epoch] {
	return func(yield func(Epoch) bool) {
		set.All()(func(id placement.Epoch, _ struct{}) bool { return yield(f.Epoch(id)) })
	}
}

// Children iterates over the children of an epoch that are not dropped, youngest first.
func (f *Family) Children(parent placement.Epoch) iter.Seq[Epoch] {
	return func(yield func(Epoch) bool) {
		for e := range f.edges.From(edge{parent, math.MaxUint32}) {
			if e.parent != parent || !yield(f.Epoch(e.child)) {
				return
			}
		}
	}
}

// youngestChild returns the youngest child of an epoch, and the number of children, counted up to 2.
func (f *Family) youngestChild(parent placement.Epoch) (youngest Epoch, n int) {
	for x := range f.Children(parent) {
		if n++; n > 1 {
			break
		}
		youngest = x
	}
	return youngest, n
}

// EpochsSince calls the given function for each epoch that differs between f and an older version of the family,
// which may be nil. The function receives the old and the new version of the epoch, and must not modify them. The
// old version is nil for a new epoch, and the new version is nil for a removed one.
func (f *Family) EpochsSince(old *Family, changed func(then, now *Epoch)) {
	table.Changes(&cmp.Or(old, &Family{}).epochs, &f.epochs, changed)
}

// Lineage returns an epoch and its ancestors, newest first. A read of the epoch searches them in that order.
func (f *Family) Lineage(epoch placement.Epoch) (out []placement.Epoch) {
	for x := f.epochs.Get(epoch); x != nil; x = f.epochs.Get(x.Parent) {
		out = append(out, x.ID)
	}
	return out
}

// Over returns the descendants through which an unnamed epoch is read, youngest first. It follows each branch
// of the tree down to the first epoch that belongs to a disk or snapshot, and includes the unnamed epochs on
// the way.
func (f *Family) Over(epoch placement.Epoch) []Epoch {
	all := slices.Collect(f.Children(epoch))
	for i := 0; i < len(all); i++ {
		if all[i].Unnamed {
			all = slices.AppendSeq(all, f.Children(all[i].ID))
		}
	}
	slices.SortFunc(all, func(a, b Epoch) int { return cmp.Compare(b.ID, a.ID) })
	return all
}

// clone returns a copy that may be modified.
func (f *Family) clone() *Family { return new(*f) }

// add appends an epoch to the tree, and returns its number.
func (f *Family) add(parent placement.Epoch) placement.Epoch {
	f.set(Epoch{ID: f.NextEpoch, Parent: parent})
	f.NextEpoch++
	return f.NextEpoch - 1
}

// change applies edit to an epoch, which must exist.
func (f *Family) change(id placement.Epoch, edit func(*Epoch)) {
	x := f.Epoch(id)
	edit(&x)
	f.set(x)
}

// set adds or replaces an epoch.
func (f *Family) set(x Epoch) {
	old := f.epochs.Get(x.ID)
	f.epochs.Set(x.ID, &x)
	table.Include(&f.edges, edge{x.Parent, x.ID}, !x.Dropped)
	table.Include(&f.dropped, x.ID, x.Dropped)
	table.Include(&f.referring, x.ID, len(x.References) > 0)
	table.Include(&f.unnamed, x.ID, x.Unnamed && !x.Dropped)
	if old != nil && old.Parent != x.Parent {
		f.edges.Remove(edge{old.Parent, x.ID})
		f.updateAbsorbing(old.Parent)
	}
	f.updateAbsorbing(x.ID)
	f.updateAbsorbing(x.Parent)
}

func (f *Family) updateAbsorbing(id placement.Epoch) {
	_, absorbs := f.unnamed.Find(id)
	if absorbs {
		child, n := f.youngestChild(id)
		absorbs = n == 1 && child.Frozen && len(child.References) == 0
	}
	table.Include(&f.absorbing, id, absorbs)
}

// remove deletes an epoch, which must be dropped.
func (f *Family) remove(id placement.Epoch) {
	f.epochs.Remove(id)
	f.dropped.Remove(id)
}

// prune drops an epoch if it is unnamed and has no children, and then does the same with its ancestors. If no
// epoch is left, it drops the family.
func (f *Family) prune(id placement.Epoch) {
	for x := f.epochs.Get(id); x != nil && x.Unnamed && !x.Dropped; x = f.epochs.Get(x.Parent) {
		if _, children := f.youngestChild(x.ID); children > 0 {
			break
		}
		f.change(x.ID, func(x *Epoch) { x.Dropped, x.Frozen, x.References = true, true, nil })
	}
	if f.Dropped = f.dropped.Len() == f.epochs.Len(); f.Dropped {
		for _, x := range f.epochs.Values() { // petal 0.1 expects a dropped family to have no flags on its epochs
			f.set(Epoch{ID: x.ID, Parent: x.Parent})
		}
	}
}

type byNumber struct{}

func (byNumber) Compare(a, b placement.Family) int { return cmp.Compare(a, b) }
