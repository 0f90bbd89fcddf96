package replica

import (
	"errors"
	"slices"

	"petal/cluster/cache"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/wire"
	"petal/placement"
)

// A chunk with a reference (disks.Reference) is read from the reference's epoch and younger epochs. Blocks
// that none of them has are read from the source snapshot (docs/internals/protocol.md, References).

// ReadSource fills buf with the bytes of a source at off, and calls done once, from any goroutine. The
// cluster state s contains the source. ReadSource must not block.
type ReadSource func(s *meta.State, from disks.Source, off uint64, buf []byte, done func(error))

// layer holds the references of one epoch of a disk's lineage.
type layer struct {
	epochs int // number of epochs at the start of the lineage that a read searches before these references
	disks.References
}

// layersOf returns the references along a lineage, youngest first.
func layersOf(f *disks.Family, lineage []placement.Epoch) (all []layer) {
	for x := range f.Referring() {
		if i := slices.Index(lineage, x.ID); i >= 0 {
			all = append(all, layer{i + 1, x.References})
		}
	}
	slices.Reverse(all)
	return all
}

// referenceAt returns a chunk's youngest reference, and the epochs that a read searches before it follows
// that reference. If the chunk has no reference, referenceAt returns nil and the whole lineage.
func (d *diskView) referenceAt(c placement.Chunk) (*disks.Reference, []placement.Epoch) {
	for _, l := range d.layers {
		if rest := l.From(c); len(rest) > 0 && rest[0].At <= c {
			return &rest[0], d.lineage[:l.epochs]
		}
	}
	return nil, d.lineage
}

// nextReferenced returns the first chunk at or after c that has a reference in one of the disk's n youngest
// epochs, or maxChunk+1.
func (d *diskView) nextReferenced(n int, c placement.Chunk) placement.Chunk {
	next := placement.Chunk(maxChunk + 1)
	for _, l := range d.layers {
		if rest := l.From(c); len(rest) > 0 && l.epochs <= n {
			next = min(next, max(c, rest[0].At))
		}
	}
	return next
}

// reads reports whether an epoch is still in a disk's lineage. If the epoch has left the lineage, a merge may have
// erased its blocks. The absence of a block from that epoch then does not prove that the block was never written.
func (s *Server) reads(disk placement.Key, epoch placement.Epoch) bool {
	d := s.view.Load().disk(disk)
	return d != nil && slices.Contains(d.lineage, epoch)
}

// floor returns the oldest epoch that the read searches if a reference or a gap hides the older ones. It
// returns 0 if the read searches the whole lineage.
func (x *blockReader) floor() placement.Epoch {
	if x.reference == nil && !x.inGap {
		return 0
	}
	return x.rd.Lineage[len(x.rd.Lineage)-1]
}

// readSource reads the referenced blocks, if any, from their source and finishes the read. It is called after all
// other blocks have been read.
func (x *blockReader) readSource() {
	t, absent := x.t, x.rd.Absent&x.mask()
	if absent == 0 {
		x.finish()
		return
	}
	if !t.s.reads(t.op.Key, x.floor()) {
		t.reply(wire.NotReady)
		return
	}
	if x.inGap {
		x.endLost(absent)
		return
	}
	x.readAbsent(absent, 0)
}

// readAbsent reads the blocks in the mask "absent" from the source snapshot, and afterwards the blocks in the
// mask "later". It uses one request for the whole range from the first absent block to the last, which may
// include blocks that are not needed. If the source has lost one of those, sourceFailed splits the request so
// that it skips the lost block.
func (x *blockReader) readAbsent(absent, later placement.Mask) {
	t, first := x.t, firstBlock(absent)
	buf, off := t.s.c.Pool.Get((lastBlock(absent)-first+1)*bs), x.reference.OffsetOf(t.op.Key.Chunk)
	t.s.c.ReadSource(t.s.view.Load().state, x.reference.Source, off+uint64(first*bs), buf.Bytes(), func(err error) {
		defer buf.Release()
		if err != nil {
			x.sourceFailed(err, absent, later)
			return
		}
		var noSums [placement.BlocksPerChunk]uint32
		for i := range absent.All() {
			x.fetched.Add(1<<i, cache.Refs{{Buf: buf, Off: (i - first) * bs, Len: bs}}, noSums[:])
		}
		if later != 0 {
			x.readAbsent(later, 0)
			return
		}
		x.merge()
		x.finish()
	})
}

// sourceFailed handles an error of readAbsent. It fails the read, unless only unneeded blocks are lost, in
// which case it splits the request.
func (x *blockReader) sourceFailed(err error, absent, later placement.Mask) {
	lost, cause := lostBlocks(err, x.reference.OffsetOf(x.t.op.Key.Chunk))
	before := absent & (lost&-lost - 1)
	switch {
	case x.t.op.IfLost && cause != Declared && x.t.s.view.Load().state.AwaitsCopies(x.t.l.id.GMap): // see endIncomplete
		x.t.reply(wire.NotReady)
	case lost&absent != 0:
		x.t.op.Bad, x.t.op.Cause = lost&absent, cause
		x.t.reply(wire.Medium)
	case before == 0 || before == absent:
		x.t.reply(wire.NotReady)
	default:
		x.readAbsent(before, absent&^before|later)
	}
}

// lostBlocks returns the blocks that the source's error reports as lost, and the cause. off is the chunk's offset
// in the source.
func lostBlocks(err error, off uint64) (m placement.Mask, _ Cause) {
	var lost interface {
		BadRange() (off, n uint64)
		Cause() Cause
	}
	if !errors.As(err, &lost) {
		return 0, Corrupt
	}
	from, n := lost.BadRange()
	for i := range placement.BlocksPerChunk {
		if at := off + uint64(i*bs); at < from+n && from < at+bs {
			m |= 1 << i
		}
	}
	return m, lost.Cause()
}
