package replica

import (
	"slices"

	"petal/placement"
)

// In a gap (meta.Gap), a read searches only the epochs that are younger than the loss. A block that none of them holds is
// lost (docs/internals/protocol.md, Giving up data).

// gapAt reports whether a chunk of the disk lies in a gap. If so, it returns the epochs that may be read, which can be none.
func (d *diskView) gapAt(f placement.Family, c placement.Chunk) (above []placement.Epoch, ok bool) {
	if d.gaps == nil {
		return nil, false
	}
	g := d.gaps.In(d.gmap.Position(placement.BucketOf(f, c)))
	if !g.Covers(c) {
		return nil, false
	}
	hidden := slices.IndexFunc(d.lineage, func(e placement.Epoch) bool { return e < g.Below })
	return d.lineage[:max(hidden, 0)], hidden >= 0
}

// hidesWrites reports whether a gap hides the epoch that would receive a write to a chunk. The write must wait for the next cut.
func (d *diskView) hidesWrites(k placement.Key) bool {
	above, ok := d.gapAt(k.Family, k.Chunk)
	return ok && len(above) == 0
}

// gapChunks returns a search function. Given a chunk, that function returns the first selected chunk at or after it
// that lies in a gap, or maxChunk+1 if there is none. Only a gap that hides one of the disk's n youngest epochs is
// considered. The arguments must not decrease.
func (d *diskView) gapChunks(f placement.Family, n int, selected func(placement.Chunk) bool) func(placement.Chunk) placement.Chunk {
	next, known := placement.Chunk(maxChunk+1), d.gaps == nil
	return func(from placement.Chunk) placement.Chunk {
		if known && from <= next {
			return next
		}
		next, known = maxChunk+1, true
		for c := from; c < from+placement.Buckets; c++ { // the links repeat after that many chunks
			if above, ok := d.gapAt(f, c); ok && len(above) < n && selected(c) {
				next = c
				break
			}
		}
		return next
	}
}

// suspicionsMax limits the chunks for which a member requests a scrub under one version of its link.
const suspicionsMax = 16

// suspicions holds the chunks that this member could neither read nor get from another member.
type suspicions struct {
	ver  uint64
	keys []placement.Key
}

// add makes Head.LossChanged return true, so that a scrub determines which blocks are lost. A chunk that fails
// repeatedly causes one scrub. The zero key stands for the blocks that are missing here. The mutex is held.
func (x *suspicions) add(l *linkMember, k placement.Key) {
	if x.ver != l.ver {
		*x = suspicions{ver: l.ver}
	}
	if l.m.Head() && len(x.keys) < suspicionsMax && !slices.Contains(x.keys, k) {
		x.keys, l.losses.changed = append(x.keys, k), true
	}
}

// Commits returns the number of records that this member has committed since it was created.
func (h Head) Commits() uint64 {
	h.l.lock()
	defer h.l.unlockAndRun()
	return h.l.commits
}
