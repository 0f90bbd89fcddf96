package meta

import (
	"encoding/binary"
	"math"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Merge is an epoch node at which there is neither a disk nor a snapshot. Nobody reads it but through
// its children, and it never gets new ones from outside. So a block of it that is there again on the
// way from each disk and snapshot is covered: it takes space for nobody.
//
// An only child that takes no more writes is moved into the node, a few blocks at a time, and then dropped.
// So to delete a snapshot costs what was written between it and the next one, however much is older.
//
//	into -> from -> others         into -> others
//	     unnamed   s2                   s2
//
// Other children stay: those to which a disk writes, those by which operations name a disk, those with
// references, and more than one. Then the blocks that are covered are erased from the node, again and again.
//
// A node whose references end is folded into itself: what it reads through them is written to it.
type Merge struct {
	Family     placement.Family
	Into, From placement.Epoch // From is the youngest child
	Stays      bool            // all children stay
	Round      uint32          // of a node that is folded into itself
}

// Itself reports whether the fold is to end references.
func (x Merge) Itself() bool { return x.Into == x.From }

// Moves reports whether the child's blocks move into the node, after which the child is dropped.
func (x Merge) Moves() bool { return !x.Stays && !x.Itself() }

// MergeTrouble is the kind of the troubles of folds. The subject is the number of the family.
const MergeTrouble = "merge"

// MergeAwaitsSpace reports whether a fold must not run at present, because it would take space that hosts need.
func (s *State) MergeAwaitsSpace(x Merge) bool {
	if x.Itself() {
		return s.FullHolder(x.AsDisk()) != nil
	}
	fillsUp := func(id placement.NodeID) bool { return s.nodes[id] != nil && s.nodes[id].Fullest() > 0 }
	return x.Moves() && !s.Supports(MovingMerges) && slices.ContainsFunc(s.Holders(s.Family(x.Family).GMap), fillsUp)
}

// FullPercent is the usage of a brick, in percent, at which it gets no more copies and background work stops adding data to it.
const FullPercent = 95

// NearlyFull reports whether a brick has only the space left that background work leaves to hosts.
func (s *State) NearlyFull(b placement.Brick) bool {
	v := s.nodes[b.Server]
	return v != nil && v.Brick(b.Number).Full >= FullPercent
}

// AwaitsCopies reports whether a link of a placement has a member that may return with its data, because it is
// out of sync or its brick is not open. A block that cannot be read is not lost as long as that is so. All links
// count, because a reference reads its source in another link.
func (s *State) AwaitsCopies(gmap uint32) bool {
	return slices.ContainsFunc(s.LinksIn(gmap), func(id placement.LinkID) bool {
		l, bricks := s.LinkInfo(id), s.LinkBricks(id)
		for m := range l.Members() {
			if !l.Blank.Has(m) && (!l.InSync.Has(m) || !s.Serves(bricks[m])) {
				return true
			}
		}
		return false
	})
}

// Merges returns what is to be done in a family: the first fold whose child goes, or else all of nodes into
// themselves and all whose children stay.
func (s *State) Merges(f *Family) (stay []Merge) {
	if f == nil || f.Dropped {
		return nil
	}
	for i, x := range f.Epochs {
		if x.Frozen && slices.ContainsFunc(x.References, isEnding) {
			stay = append(stay, Merge{Family: f.ID, Into: x.ID, From: x.ID, Round: x.Round})
		}
		if !x.Unnamed || x.Dropped {
			continue
		}
		n, youngest := 0, Epoch{}
		for _, c := range f.Epochs[i:] {
			if c.Parent == x.ID && !c.Dropped {
				n, youngest = n+1, c
			}
		}
		switch {
		case n == 1 && youngest.Frozen && len(youngest.References) == 0 && !s.isFirst(f.ID, youngest.ID):
			return []Merge{{Family: f.ID, Into: x.ID, From: youngest.ID}}
		case n > 0:
			stay = append(stay, Merge{Family: f.ID, Into: x.ID, From: youngest.ID, Stays: true})
		}
	}
	return stay
}

// Over returns the nodes through which a fold's node is read, youngest first: those at which there is
// a disk or a snapshot, and those in between.
func (f *Family) Over(epoch placement.Epoch) (all []Epoch) {
	for _, x := range f.Epochs { // parents come first
		if !x.Dropped && (x.Parent == epoch || slices.ContainsFunc(all, func(o Epoch) bool { return o.ID == x.Parent && o.Unnamed })) {
			all = append(all, x)
		}
	}
	slices.Reverse(all)
	return all
}

// SoleReader returns the disk through which alone a fold's node is read, or nil.
func (s *State) SoleReader(x Merge) *Disk {
	over := s.Family(x.Family).Over(x.Into)
	if slices.ContainsFunc(over[1:], func(n Epoch) bool { return !n.Unnamed }) {
		return nil
	}
	for _, d := range s.Disks() {
		if d.Family == x.Family && d.Epoch == over[0].ID {
			return d
		}
	}
	return nil
}

// isFirst reports whether a node is the first one of a disk, by which operations name the disk.
func (s *State) isFirst(f placement.Family, epoch placement.Epoch) bool {
	return slices.ContainsFunc(s.Disks(), func(d *Disk) bool { return d.Family == f && d.FirstEpoch == epoch })
}

// These are set in the first node of what AsDisk of a fold returns, by which its operations name it.
const (
	mergedEpoch  placement.Epoch = 1 << 30
	coveredEpoch placement.Epoch = 1 << 29 // if the children stay
	ownEpoch     placement.Epoch = 1 << 28 // if it is folded into itself
)

// AsDisk returns a fold as a disk: it reads what the child does, and what is written to it goes to
// the node. Its version rises when the node of a child is another one, so that no write goes to the
// node before. While the children stay it is another disk than later, when the last of them is written
// into the node: what was covered until then must not be erased any more. A fold of a node into itself
// has a version for each round, so that it never writes what it has read before a child was folded in.
func (x Merge) AsDisk() *Disk {
	d := &Disk{Size: 1 << 62, BlockSize: placement.BlockSize, Family: x.Family, Epoch: x.From, FirstEpoch: x.From | mergedEpoch, VVer: uint64(math.MaxUint32 - x.Into)}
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

// mergeEpoch ends a fold: every member in sync has in the node what the child has.
func (n *State) mergeEpoch(c *metapb.MergeEpoch) error {
	f := n.families.get(placement.Family(c.Family))
	x := Merge{placement.Family(c.Family), placement.Epoch(c.Into), placement.Epoch(c.From), false, c.Round}
	if !slices.Contains(n.Merges(f), x) {
		return refuse(ErrStale, "fold", "the nodes are not as they were", "")
	}
	f = f.clone()
	into, from := &f.Epochs[f.at(x.Into)], &f.Epochs[f.at(x.From)]
	if x.Itself() {
		into.References = append(References(nil), slices.DeleteFunc(slices.Clone(into.References), isEnding)...)
		n.setFamily(f)
		return nil
	}
	if len(into.References) > 0 {
		into.Round++
	}
	for i := range f.Epochs {
		if f.Epochs[i].Parent == x.From {
			f.Epochs[i].Parent = x.Into
		}
	}
	for _, snap := range n.snapshots.all() {
		if snap.Family == x.Family && snap.Epoch == x.From {
			moved := *snap
			moved.First, moved.Epoch = snap.firstEpoch(), x.Into
			n.snapshots.set(snapshotKey{snap.Disk, snap.Name}, &moved)
		}
	}
	into.Unnamed, from.Unnamed = from.Unnamed, true
	n.setFamily(n.pruned(f))
	return nil
}
