package replica

import (
	"maps"
	"slices"

	"petal/cluster/brick"
	"petal/placement"
)

// A gap (disks.Gap) is the part of a disk in links that have lost data. In a gap, a read searches only the
// epochs that were created after the loss. A block that none of them holds is lost
// (docs/internals/protocol.md, Giving up data).

// gapAt reports whether a chunk of the disk lies in a gap. If so, it also returns the epochs that may be
// read; the list is empty if the gap hides all epochs.
func (d *diskView) gapAt(f placement.Family, c placement.Chunk) (above []placement.Epoch, ok bool) {
	if d.gaps == nil {
		return nil, false
	}
	g := d.gaps.In(d.gmap.Position(placement.BucketOf(f, c)))
	if !g.Covers(c) {
		return nil, false
	}
	if g.Inferred() {
		return d.lineage, true
	}
	hidden := slices.IndexFunc(d.lineage, func(e placement.Epoch) bool { return e < g.Below })
	return d.lineage[:max(hidden, 0)], hidden >= 0
}

// hidesWrites reports whether a gap hides the epoch that would receive a write to a chunk. The write must wait for the next cut.
func (d *diskView) hidesWrites(k placement.Key) bool {
	above, ok := d.gapAt(k.Family, k.Chunk)
	return ok && len(above) == 0
}

// gapChunks returns a function that finds the next chunk in a gap. That function returns the first chunk at
// or after its argument that lies in a gap and for which "selected" is true, or maxChunk+1 if there is none.
// The argument of the returned function must not decrease from one call to the next. Gaps that hide none of the
// disk's n youngest epochs are ignored.
func (d *diskView) gapChunks(f placement.Family, n int, selected func(placement.Chunk) bool) func(placement.Chunk) placement.Chunk {
	next, known := placement.Chunk(maxChunk+1), d.gaps == nil
	return func(from placement.Chunk) placement.Chunk {
		if known && from <= next {
			return next
		}
		next, known = maxChunk+1, true
		for c := from; c < from+placement.Buckets; c++ { // the assignment of chunks to links repeats after Buckets chunks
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

// add requests a scrub by making Head.LossChanged return true. The scrub then determines which blocks are lost.
// Each chunk causes only one scrub under a link version, even if reads of the chunk fail repeatedly. The zero key
// stands for all blocks that are missing here. The mutex is held.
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

// markedFamilies has an entry for each family in which blocks were marked as lost. The value is the member's
// count of commits (Head.Commits) at the family's last record with a lost seal.
type markedFamilies map[placement.Family]uint64

func (x *markedFamilies) note(r *brick.Record, commits uint64) {
	if r.Kind != brick.Seal || r.Seals.Lost() == 0 {
		return
	}
	if *x == nil {
		*x = markedFamilies{}
	}
	(*x)[r.Key.Family] = commits
}

// Marked returns the families in which this member has marked blocks as lost, in no particular order.
func (h Head) Marked() []placement.Family {
	h.l.lock()
	defer h.l.unlockAndRun()
	return slices.Collect(maps.Keys(h.l.marked))
}

// ForgetMarked takes the result of an earlier call of Commits. It makes Marked ignore the records that had been
// committed at the time of that call.
func (h Head) ForgetMarked(commits uint64) {
	h.l.lock()
	defer h.l.unlockAndRun()
	maps.DeleteFunc(h.l.marked, func(_ placement.Family, at uint64) bool { return at <= commits })
}
