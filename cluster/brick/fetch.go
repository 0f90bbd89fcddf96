package brick

import (
	"hash/crc32"
	"math/bits"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
)

// target is the memory into which the blocks of a chunk are read. Element i starts with block i, and may
// extend over the following blocks if they are contiguous in memory.
type target [placement.BlocksPerChunk][]byte

// set directs n blocks, starting at block i, into buf.
func (t *target) set(i, n int, buf []byte) {
	for k := range n {
		t[i+k] = buf[k*placement.BlockSize:]
	}
}

func (t *target) block(i int) []byte { return t[i][:placement.BlockSize] }

// adjacent reports whether block i+1 follows block i in memory.
func (t *target) adjacent(i int) bool {
	return i+1 < len(t) && len(t[i]) > placement.BlockSize && len(t[i+1]) > 0 && &t[i][placement.BlockSize] == &t[i+1][0]
}

// fetch reads blocks from extents or journal segments, and returns those that are unreadable or fail their
// checksums. Adjacent blocks share one request. A chunk that is stored in slots, or was partly overwritten
// after a snapshot, needs several requests, which run concurrently.
func (b *Brick) fetch(at *places, want placement.Mask, to *target) (bad placement.Mask, cause error) {
	done := b.readScattered(at, want, to)
	for want != 0 {
		run := at.firstRun(want, to)
		want &^= run
		var err error
		if run&^done != 0 {
			err = b.readRun(at, run, to)
		}
		for m := run; m != 0; m &= m - 1 {
			i := bits.TrailingZeros16(uint16(m))
			e := err
			if err != nil && run != 1<<i { // the run failed, so read its blocks one at a time to find the bad ones
				e = b.readRun(at, 1<<i, to)
			}
			if e != nil {
				cause = e
				b.readWatch.note(at[i], e)
			}
			if e != nil || blockSum(to.block(i)) != at[i].sum {
				bad |= 1 << i
			}
		}
	}
	return bad, cause
}

// firstRun returns the first blocks of m that one request can read.
func (at *places) firstRun(m placement.Mask, to *target) placement.Mask {
	i := bits.TrailingZeros16(uint16(m))
	n := 1
	for m>>(i+n)&1 != 0 && at[i+n].follows(&at[i+n-1]) && to.adjacent(i+n-1) {
		n++
	}
	return placement.Span(i, n)
}

// readRun reads a run without verifying it.
func (b *Brick) readRun(at *places, run placement.Mask, to *target) error {
	i := bits.TrailingZeros16(uint16(run))
	p, dst := &at[i], to[i][:blocks(run)*placement.BlockSize]
	b.stats.reads.Add(1)
	if p.kind == placeJournal {
		defer b.hangWatch.requests.End(b.hangWatch.begin()) // not a response, because the journal may be on another drive
		return b.journal.ReadBlocks(p.pos, p.rank, dst)
	}
	if !b.alloc.Exists(p.slot.Extent()) {
		return defect.Corrupt("map", "refers to extent %d, which does not exist", p.slot.Extent())
	}
	return b.readExtents(p.slot, dst)
}

// readExtents fills dst, starting at a slot. The range must lie within one file.
func (b *Brick) readExtents(at extent.Slot, dst []byte) error {
	f, err := b.awaitFile(at.File(), vfs.Direct)
	if err != nil {
		return err
	}
	defer b.alloc.Files.Put(f)
	defer b.hangWatch.end(b.hangWatch.begin())
	_, err = f.ReadAt(dst, at.Offset())
	return err
}

// readScattered reads several runs from extents concurrently, and returns the blocks that it read. It reads
// nothing if there is only one run. The result omits a run whose file cannot be opened immediately, and is
// empty if any read fails. The caller reads the omitted blocks with readRun.
func (b *Brick) readScattered(at *places, want placement.Mask, to *target) (done placement.Mask) {
	if at.firstRun(want, to) == want {
		return 0
	}
	g := gathers.Get().(*gather)
	defer gathers.Put(g)
	defer g.release(b)
	for want != 0 {
		run := at.firstRun(want, to)
		if want &^= run; g.addRun(b, at, run, to, false) {
			done |= run
		}
	}
	if len(g.requests) < 2 || b.readMany(g.requests) != nil {
		return 0
	}
	b.stats.reads.Add(uint64(len(g.requests)))
	return done
}

// follows reports whether the block lies directly after another one.
func (p *place) follows(q *place) bool {
	if p.kind != q.kind {
		return false
	}
	if p.kind == placeJournal {
		return p.pos == q.pos && p.rank == q.rank+1
	}
	return p.slot == q.slot+1 && p.slot.Extent() == q.slot.Extent()
}

func blockSum(b []byte) uint32 {
	slab.Preload(b)
	return crc32.Checksum(b, castagnoli)
}

func (b *Brick) readMany(requests []vfs.Request) error {
	defer b.hangWatch.end(b.hangWatch.begin())
	return vfs.ReadMany(requests)
}
