package cluster

import (
	"cmp"
	"iter"
	"slices"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// This file decides which blocks of a kept copy belong to a disk, and where. salvage.go copies them, and salvagerest.go deals with the others.

// salvageOrigin is the disk itself, or a source of its offloaded copies, as a kept copy holds it.
type salvageOrigin struct {
	*disks.Disk
	family     *disks.Family
	lineage    []placement.Epoch
	references []disks.ReferenceIn // its own, which hide its older epochs
	referrers  []disks.Reference   // those of the disk that point to it; nil for the disk itself

	chunks   func(placement.Chunk) placement.Chunk // returns its first chunk in the link at or after the argument
	gap      *disks.Gap                            // in the link, or nil
	oldest   placement.Epoch                       // another kept copy has newer data of the epochs with lower numbers
	exact    *exactCopy                            // nil if no copy in service can tell which blocks were unwritten when the gap began
	ifAbsent bool                                  // see replica.Op.IfAbsent
	sealed   bool                                  // the kept copy has seals or shards

	// Older data must not replace the blocks in these maps. salvage.mu guards them while chunks are filled concurrently.
	damaged  map[placement.Chunk]placement.Mask // the kept copy lists them, but cannot supply them
	doubtful map[placement.Chunk]placement.Mask // a forgotten epoch or a damaged shard holds them
}

// origins returns the disk, followed by its sources that have lost blocks in the link. Those must wait until the link has left the disk's gap.
//
// It also returns the references that may lead to lost blocks in the link, and cannot be followed. A block that comes from two blocks of a
// source, or through a chain of references, may need several kept copies at once.
func (x *salvage) origins() (all []*salvageOrigin, untraceable []disks.Reference) {
	own := x.newOrigin(x.disk)
	// The blocks that a newer copy has marked as lost must stay so.
	own.ifAbsent = slices.ContainsFunc(x.state.KeptOf(x.kept.Link), func(k layout.KeptCopy) bool {
		return k.Rank() > x.kept.Rank() && k.SinceMs >= x.kept.SinceMs && x.state.KeptReadable(k) || own.gap.BoundOf(k) > own.gap.BoundOf(x.kept)
	})
	all = append(all, own)
	if own.gap != nil {
		return all, nil
	}
	lacks := func(source *disks.Snapshot) bool { return x.state.Lacks(source.AsDisk(), x.kept.Link) }
	for _, source := range x.state.SourcesOf(x.disk) {
		o := x.newOrigin(source.AsDisk())
		o.ifAbsent = true // whatever a host has written over a reference is newer than the source
		direct, nested := lacks(source), slices.ContainsFunc(x.state.SourcesOf(o.Disk), lacks)
		for _, r := range own.references {
			if r.Source != (disks.Source{Disk: source.Disk, Snapshot: source.Name}) {
				continue
			}
			aligned := r.Off%placement.BlockSize == 0
			if direct && aligned {
				o.referrers = append(o.referrers, r.Reference)
			}
			if direct && !aligned || nested && r.Depth > 1 {
				untraceable = append(untraceable, r.Reference)
			}
		}
		if o.referrers != nil {
			all = append(all, o)
		}
	}
	return all, untraceable
}

func (x *salvage) newOrigin(d *disks.Disk) *salvageOrigin {
	f, link := x.state.Family(d.Family), x.kept.Link
	o := &salvageOrigin{Disk: d, family: f, lineage: f.Lineage(d.Epoch), references: f.ReferencesRead(d.Epoch),
		chunks: x.state.GMap(link.GMap).Chunks(f.ID, link.Position), gap: d.Gaps.Lost().In(link.Position),
		damaged: map[placement.Chunk]placement.Mask{}, doubtful: map[placement.Chunk]placement.Mask{}}
	for _, k := range x.later() {
		if bound := o.gap.BoundOf(k); bound != o.gap.BoundOf(x.kept) {
			o.oldest = max(o.oldest, bound)
		}
	}
	for _, k := range x.state.KeptOf(link) {
		if at, _ := x.state.KeptAt(k); o.gap.BeganWith(k) && x.state.KeptReadable(k) && (o.exact == nil || k.Brick == x.kept.Brick) {
			o.exact = &exactCopy{at: at, below: o.gap.BoundOf(k)}
		}
	}
	return o
}

// later returns the older copies of the link that will fill the disk after this one.
func (x *salvage) later() (older []layout.KeptCopy) {
	for _, k := range x.state.KeptOf(x.kept.Link) {
		if k.Brick == x.kept.Brick {
			break
		}
		if k.Salvaging(x.disk.ID) {
			older = append(older, k)
		}
	}
	return older
}

// superseded reports whether the kept copy may be outdated in an epoch that the exact copy supplies.
func (x *salvage) superseded(epoch placement.Epoch) bool {
	return x.exact != nil && epoch < x.exact.below && !x.gap.BeganWith(x.kept)
}

// reads reports whether the disk takes from the kept copy the blocks of a chunk that were written in an epoch of the origin. If nothing
// tells, the blocks that the epoch holds become doubtful. The epochs of a chunk must be passed from the newest to the oldest.
func (x *salvage) reads(epoch placement.Epoch, chunk placement.Chunk, held placement.Mask) bool {
	if epoch < x.oldest || !x.isUsed(chunk) {
		return false
	}
	// For a copy that it has kept, petal 0.4 records the merges, but not the epochs that it drops with their data.
	if x.family.Forgot(epoch) && held != 0 && (x.kept.SinceMs != 0 || x.family.MayHaveOverflowed()) {
		x.doubtful[chunk] |= held
	}
	return x.inherits(epoch, chunk)
}

// inherits reports whether the origin reads the blocks of a chunk that were written in an epoch, which may have been merged since.
func (o *salvageOrigin) inherits(epoch placement.Epoch, chunk placement.Chunk) bool {
	heir, ok := o.family.HeirOf(epoch)
	return ok && heir >= o.referringEpoch(chunk) && slices.Contains(o.lineage, heir)
}

// referringEpoch returns the epoch whose reference hides the older data of a chunk, or 0.
func (o *salvageOrigin) referringEpoch(chunk placement.Chunk) placement.Epoch {
	i, _ := slices.BinarySearchFunc(o.references, chunk+1, func(r disks.ReferenceIn, end placement.Chunk) int { return cmp.Compare(r.End, end) })
	if i == len(o.references) || chunk < o.references[i].At {
		return 0
	}
	return o.references[i].Epoch
}

func (x *salvage) isUsed(chunk placement.Chunk) bool {
	for range x.destinations(chunk) {
		return true
	}
	return false
}

// inGap reports whether a chunk of the disk is in a gap.
func (x *salvage) inGap(c placement.Chunk) bool {
	position := x.state.PlacementOf(x.disk.Family).Position(placement.BucketOf(x.disk.Family, c))
	return x.disk.Gaps.In(position).Covers(c)
}

// destinations iterates over the chunks of the disk that have blocks from a chunk of the origin. It yields the block of the origin's
// chunk with which each begins, which is negative if it begins earlier, and its offset in the disk, in bytes.
func (x *salvage) destinations(chunk placement.Chunk) iter.Seq2[int, uint64] {
	return func(yield func(int, uint64) bool) {
		off := uint64(chunk) * placement.ChunkSize
		if x.referrers == nil {
			yield(0, off)
			return
		}
		for _, r := range x.referrers {
			first := r.At + placement.Chunk((max(off, r.Off)-r.Off)/placement.ChunkSize)
			for c := first; c < r.End && r.OffsetOf(c) < off+placement.ChunkSize; c++ {
				if x.inGap(c) {
					continue // hosts may have overwritten the reference, so the chunk waits for the copy that fills its gap
				}
				if !yield(int(int64(r.OffsetOf(c)-off)/placement.BlockSize), uint64(c)*placement.ChunkSize) {
					return
				}
			}
		}
	}
}
