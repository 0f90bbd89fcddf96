package cluster

import (
	"cmp"
	"iter"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// This file decides which blocks of a kept copy belong to a disk, and where. salvage.go copies them.

// salvageOrigin is the disk itself, or a source of its offloaded copies, as a kept copy holds it.
type salvageOrigin struct {
	*disks.Disk
	family     *disks.Family
	lineage    []placement.Epoch
	references []disks.ReferenceIn // its own, which hide its older epochs
	referrers  []disks.Reference   // those of the disk that point to it; nil for the disk itself
	oldest     placement.Epoch     // another kept copy has newer data of the epochs with lower numbers

	doubtful  map[placement.Chunk]placement.Mask // blocks that a forgotten epoch holds, so that older data must not replace them
	elsewhere bool                               // the kept copy lists blocks whose data is on other drives
}

// origins returns the disk, followed by its sources that have lost blocks in the link. Those must wait until the link has left the disk's gap.
func (x *salvage) origins() []*salvageOrigin {
	own := x.newOrigin(x.disk)
	all := []*salvageOrigin{own}
	if !x.state.Supports(change.LastingRepairs) || x.disk.Gaps.Lost().In(x.kept.Link.Position) != nil {
		return all
	}
	lacks := func(source *disks.Snapshot) bool { return x.state.Lacks(source.AsDisk(), x.kept.Link) }
	for _, source := range x.state.SourcesOf(x.disk) {
		o := x.newOrigin(source.AsDisk())
		for _, r := range own.references {
			if r.Source != (disks.Source{Disk: source.Disk, Snapshot: source.Name}) {
				continue
			}
			// A block that comes from two blocks of a source, or through a chain of references, may need several kept copies at once.
			unaligned := r.Off%placement.BlockSize != 0
			if unaligned && lacks(source) || r.Depth > 1 && slices.ContainsFunc(x.state.SourcesOf(o.Disk), lacks) {
				x.incomplete = true
			}
			if !unaligned && lacks(source) {
				o.referrers = append(o.referrers, r.Reference)
			}
		}
		if o.referrers != nil {
			all = append(all, o)
		}
	}
	return all
}

func (x *salvage) newOrigin(d *disks.Disk) *salvageOrigin {
	f := x.state.Family(d.Family)
	o := &salvageOrigin{Disk: d, family: f, lineage: f.Lineage(d.Epoch), references: f.ReferencesRead(d.Epoch),
		doubtful: map[placement.Chunk]placement.Mask{}}
	wasLatest := func(k layout.KeptCopy) bool { return k.WasLatest }
	if gap := d.Gaps.In(x.kept.Link.Position); gap != nil && slices.ContainsFunc(x.later(), wasLatest) {
		o.oldest = gap.First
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

// reads reports whether the disk reads the blocks of a chunk that were written in an epoch of the origin, which may have been merged
// since. If nothing tells, the blocks that the epoch holds become doubtful. The epochs of a chunk must be passed from the newest to the oldest.
func (x *salvage) reads(epoch placement.Epoch, chunk placement.Chunk, held placement.Mask) bool {
	if epoch < x.oldest || !x.isUsed(chunk) {
		return false
	}
	// For a copy that it has kept, petal 0.4 records the merges, but not the epochs that it drops with their data.
	if x.family.Forgot(epoch) && held != 0 && (x.kept.SinceMs != 0 || x.family.MayHaveOverflowed()) {
		x.doubtful[chunk] |= held
		x.incomplete = true
	}
	heir, ok := x.family.HeirOf(epoch)
	return ok && heir >= x.referringEpoch(chunk) && slices.Contains(x.lineage, heir)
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

// destinations iterates over the chunks of the disk that have blocks from a chunk of the origin. It yields the block of the origin's
// chunk with which each begins, which is negative if it begins earlier, and its offset in the disk, in bytes.
func (x *salvage) destinations(chunk placement.Chunk) iter.Seq2[int, uint64] {
	return func(yield func(int, uint64) bool) {
		off := uint64(chunk) * placement.ChunkSize
		if x.referrers == nil {
			yield(0, off)
			return
		}
		g := x.state.PlacementOf(x.disk.Family)
		for _, r := range x.referrers {
			first := r.At + placement.Chunk((max(off, r.Off)-r.Off)/placement.ChunkSize)
			for c := first; c < r.End && r.OffsetOf(c) < off+placement.ChunkSize; c++ {
				if x.disk.Gaps.In(g.Position(placement.BucketOf(x.disk.Family, c))).Covers(c) {
					continue // hosts may have overwritten the reference, so the chunk waits for the copy that fills its gap
				}
				if !yield(int(int64(r.OffsetOf(c)-off)/placement.BlockSize), uint64(c)*placement.ChunkSize) {
					return
				}
			}
		}
	}
}

// zeroRest fills the disk with zeros where it refers to blocks in the gap of a source that no kept copy holds. They were never written,
// but a snapshot keeps its gap. Only the last copy to fill the disk can tell, and only if it was complete.
func (x *salvage) zeroRest(t *job.Task, next func(placement.Chunk) placement.Chunk) error {
	gap := x.Gaps.In(x.kept.Link.Position)
	if x.referrers == nil || gap == nil || len(x.later()) > 0 {
		return nil
	}
	if !x.kept.Latest && !x.kept.WasLatest || x.elsewhere {
		x.incomplete = true
		return nil
	}
	zeros := make([]byte, placement.ChunkSize)
	for _, r := range x.referrers {
		for c := next(placement.Chunk(r.Off / placement.ChunkSize)); uint64(c)*placement.ChunkSize < r.OffsetOf(r.End); c = next(c + 1) {
			if !gap.Covers(c) || x.referringEpoch(c) != 0 {
				x.incomplete = x.incomplete || gap.Covers(c)
				continue
			}
			if _, err := x.offer(t, c, placement.Full&^x.doubtful[c], zeros); err != nil {
				return err
			}
		}
	}
	return nil
}
