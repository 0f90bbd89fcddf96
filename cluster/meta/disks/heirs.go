package disks

import (
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A copy that misses a merge still has the blocks under the number of the child. So do the labels of shards, for a few seconds.
// A family therefore remembers what has become of its epochs, in two ways:
//   - It remembers its latest merges.
//   - While copies are kept or absent, it remembers the end of every epoch that they may hold. These are the epochs that existed
//     when they left, so the record does not grow with later snapshots.

// mergedPair records that the epoch from was merged into its parent.
type mergedPair struct{ from, into placement.Epoch }

const (
	mergesRemembered = 16
	mergesKept       = 256 // replaces mergesRemembered while there are kept copies, until all nodes have change.LastingRepairs
)

// heirs records the ends of the epochs that kept or absent copies may hold.
type heirs struct {
	of       table.Table[placement.Epoch, placement.Epoch, byEpoch] // the epoch into which each was merged; 0 if it was dropped with its data
	below    placement.Epoch                                        // those copies hold only epochs with lower numbers
	absences uint64                                                 // Layout.Absences at the time when below was set
}

// rememberMerge records a completed merge in f, which must be a modifiable copy.
func (s *Catalog) rememberMerge(f *Family, x Merge) {
	s.rememberEnd(f, x.From, x.Into)
	most := 0
	switch {
	case s.Supports(change.LastingRepairs):
		most = mergesRemembered
	case s.KeepsAny(f.GMap):
		most = mergesKept
	case s.Supports(change.ShardLabels) && s.GMap(f.GMap).Scheme.Seals():
		most = mergesRemembered
	}
	if f.merged = append(slices.Clone(f.merged), mergedPair{x.From, x.Into}); len(f.merged) > most {
		f.merged = append([]mergedPair(nil), f.merged[len(f.merged)-most:]...)
	}
}

// removeEpoch deletes a dropped epoch from f, which must be a modifiable copy.
func (s *Catalog) removeEpoch(f *Family, epoch placement.Epoch) {
	s.rememberEnd(f, epoch, 0)
	f.remove(epoch)
}

// rememberEnd records the heir of an epoch if a kept or absent copy may hold the epoch, and it has no heir yet.
func (s *Catalog) rememberEnd(f *Family, epoch, heir placement.Epoch) {
	if !s.Supports(change.LastingRepairs) {
		return
	}
	absences := s.Absences(f.GMap)
	if absences == 0 {
		f.heirs = heirs{}
		return
	}
	if absences != f.heirs.absences {
		f.heirs.absences, f.heirs.below = absences, f.NextEpoch
		for _, x := range f.merged {
			f.heirs.of.Set(x.from, x.into)
		}
	}
	if _, known := f.heirs.of.Find(epoch); !known && epoch < f.heirs.below {
		f.heirs.of.Set(epoch, heir)
	}
}

// HeirOf returns the epoch that holds the blocks which were written in an epoch: the epoch itself, or the one into which it was
// merged. It returns false if nothing reads these blocks, or if the family has forgotten the epoch.
func (f *Family) HeirOf(epoch placement.Epoch) (placement.Epoch, bool) {
	for _, x := range f.merged {
		if x.from == epoch {
			epoch = x.into
		}
	}
	for heir, ended := f.heirs.of.Find(epoch); ended && heir < epoch; heir, ended = f.heirs.of.Find(epoch) {
		epoch = heir
	}
	return epoch, f.Keeps(epoch)
}

// Forgot reports whether it is unknown what has become of an epoch. That concerns a drive that was reverted to an older state, whose
// need for the record could not be foreseen.
func (f *Family) Forgot(epoch placement.Epoch) bool {
	heir, _ := f.HeirOf(epoch)
	return heir != 0 && !f.Has(heir)
}

// MayHaveOverflowed reports whether the family may have had more merges than petal 0.4 remembers for a kept copy.
func (f *Family) MayHaveOverflowed() bool { return max(len(f.merged), f.heirs.of.Len()) >= mergesKept }

func (f *Family) encodeHeirs(p *metapb.Family) {
	p.Merged = conv.Map(f.merged, mergedPair.encode)
	p.HeirsBelow, p.Absences = uint32(f.heirs.below), f.heirs.absences
	for from, into := range f.heirs.of.All() {
		p.Heirs = append(p.Heirs, mergedPair{from, into}.encode())
	}
}

func decodeHeirs(p *metapb.Family, f *Family) {
	f.merged = conv.Map(p.Merged, mergedPairOf)
	f.heirs.below, f.heirs.absences = placement.Epoch(p.HeirsBelow), p.Absences
	for _, x := range conv.Map(p.Heirs, mergedPairOf) {
		f.heirs.of.Set(x.from, x.into)
	}
}

func (x mergedPair) encode() uint64 { return uint64(x.from)<<32 | uint64(x.into) }

func mergedPairOf(x uint64) mergedPair {
	return mergedPair{placement.Epoch(x >> 32), placement.Epoch(x)}
}
