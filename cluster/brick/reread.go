package brick

import (
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/slab"
	"petal/placement"
)

// reread describes the blocks of a chunk that must be destaged but are not in memory. The destager must read them
// from the drive first. There are three cases. The records of the blocks have released their buffers, so that the
// data is only in the journal; or the chunk changes from slots to an extent; or a move copies the blocks between
// two epochs. unreadable.go describes what happens if such a read fails.
type reread struct {
	plan        *chunkPlan
	blocks, bad placement.Mask
	buf         *slab.Buf
	cause       error // the read error; nil if the bad blocks only fail their checksums
}

// need takes blocks of a plan from the cache, and leaves those that are not cached to the next call of rereadAll.
func (d *destager) need(b *Brick, p *chunkPlan, m placement.Mask) {
	for i := range m.All() {
		if p.child == nil && d.cached(b, p, i) {
			m &^= 1 << i
		}
	}
	if m != 0 {
		d.rereads = append(d.rereads, reread{plan: p, blocks: m})
	}
}

// cached takes block i from the cache, and reports whether it could. It compares the checksum, because the cache
// may hold the block of a newer record.
func (d *destager) cached(b *Brick, p *chunkPlan, i int) bool {
	d.refs = d.refs[:0]
	if b.o.Cache == nil || !b.o.Cache.Get(p.key, i, 1, &d.refs) {
		return false
	}
	ref := d.refs[0]
	if blockSum(ref.Bytes()) != p.from(i).sum {
		ref.Buf.Release()
		return false
	}
	p.temp = append(p.temp, ref.Buf)
	p.src[i].buf, p.src[i].rank = ref.Buf, ref.Off/placement.BlockSize
	return true
}

// from returns the current location on the drive of a block that must be destaged and is not in memory.
func (p *chunkPlan) from(i int) place {
	if p.copyFrom != nil {
		return p.copyFrom[i]
	}
	if s := &p.src[i]; s.rec != nil {
		return place{kind: placeJournal, pos: s.rec.pos, rank: s.rank, sum: s.rec.sums()[s.rank]}
	}
	return place{kind: placeExtent, slot: p.before.Slot[i], sum: p.before.Sum[i]}
}

// rereadAll reads the needed blocks into their plans, and passes each reread with bad blocks to the function "failed". It
// reads concurrently, because the destager could otherwise not keep up with new writes.
func (d *destager) rereadAll(b *Brick, failed func(*reread)) {
	if len(d.rereads) == 0 {
		return
	}
	var next atomic.Int64
	read := func() {
		for i := next.Add(1); int(i) <= len(d.rereads); i = next.Add(1) {
			d.rereads[i-1].read(b)
		}
	}
	if b.o.Manual {
		read()
	} else {
		var readers sync.WaitGroup
		for range min(b.o.Readers, busyReads, len(d.rereads)) {
			readers.Go(read)
		}
		readers.Wait()
	}
	for n := range d.rereads {
		x := &d.rereads[n]
		p := x.plan
		p.temp = append(p.temp, x.buf)
		for i := range (x.blocks &^ x.bad).All() {
			p.src[i].buf, p.src[i].rank = x.buf, rank(x.blocks, i)
		}
		if x.bad != 0 {
			failed(x)
		}
	}
	d.rereads = slices.Delete(d.rereads, 0, len(d.rereads))
}

func (x *reread) read(b *Brick) {
	var at places
	var to target
	x.buf = b.o.Pool.Get(blocks(x.blocks) * placement.BlockSize)
	for i := range x.blocks.All() {
		at[i], to[i] = x.plan.from(i), x.buf.Bytes()[rank(x.blocks, i)*placement.BlockSize:]
	}
	x.bad, x.cause = b.fetch(&at, x.blocks, &to)
	if x.bad != 0 && x.cause == nil { // as in serve, one mismatch does not prove that a block is damaged
		x.bad, x.cause = b.fetch(&at, x.bad, &to)
	}
}

// queueWrites queues the writes of the batch's blocks, which are all in memory now.
func (d *destager) queueWrites() {
	for _, p := range d.batch {
		for i := range p.src {
			if s := &p.src[i]; s.buf != nil {
				d.writes = append(d.writes, blockWrite{p.after.Place(i), block(s.buf.Bytes(), s.rank)})
			}
		}
	}
}
