package brick

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"petal/cluster/slab"
	"petal/placement"
)

// reread describes the blocks of a chunk that must be destaged but are not in memory. The destager must read them
// from the drive first. There are three cases. The records of the blocks have released their buffers, so that the
// data is only in the journal; or the chunk changes from slots to an extent; or a move copies the blocks between
// two epochs.
type reread struct {
	plan        *chunkPlan
	blocks, bad placement.Mask
	buf         *slab.Buf
	cause, err  error
}

// queueWrites queues the writes of a chunk's blocks that are in memory, and leaves the others to
// queueRereads.
func (b *Brick) queueWrites(p *chunkPlan) {
	d := &b.destager
	var moving, absent placement.Mask
	if p.before.Kind == kindFrags && p.after.Kind == kindExtent {
		moving = p.before.Valid &^ p.touched
	}
	for i := range p.src {
		switch s := &p.src[i]; {
		case s.rec == nil && moving>>i&1 == 0:
		case s.rec != nil && s.buf != nil:
			d.writes = append(d.writes, blockWrite{p.after.place(i), block(s.buf.Bytes(), s.rank)})
		case !b.cached(p, i, p.from(i).sum):
			absent |= 1 << i
		}
	}
	if absent != 0 {
		d.rereads = append(d.rereads, reread{plan: p, blocks: absent})
	}
}

// from returns the current location on the drive of a block that must be destaged.
func (p *chunkPlan) from(i int) place {
	if p.copyFrom != nil {
		return p.copyFrom[i]
	}
	if s := &p.src[i]; s.rec != nil {
		return place{kind: placeJournal, pos: s.rec.pos, rank: s.rank, sum: s.rec.sums()[s.rank]}
	}
	return place{kind: placeExtent, slot: p.before.Slot[i], sum: p.before.Sum[i]}
}

// queueRereads reads the batch's blocks that are not in memory, and queues their writes. It reads
// concurrently, because the destager could otherwise not keep up with new writes. A damaged block is lost and
// is not written. The new map entry still has the checksum that the block should have, so a read returns a
// medium error and never old data.
func (b *Brick) queueRereads() error {
	d := &b.destager
	defer func() {
		clear(d.rereads)
		d.rereads = d.rereads[:0]
	}()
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
	var err error
	for _, x := range d.rereads {
		p := x.plan
		p.temp = append(p.temp, x.buf)
		err = errors.Join(err, x.err)
		if p.child != nil && x.bad != 0 {
			if x.cause != nil && (movePlan{p, b}).postpone() {
				continue
			}
			x.zeroDamaged(b)
		}
		for i := range x.blocks.All() {
			if x.bad>>i&1 == 0 {
				d.writes = append(d.writes, blockWrite{p.after.place(i), block(x.buf.Bytes(), rank(x.blocks, i))})
			} else if r := p.src[i].rec; r != nil {
				b.stats.lostBlocks.Add(1)
				b.o.Log.Error("a block is lost because it could not be read back from the journal",
					"key", fmt.Sprint(p.key), "block", i, "lsn", r.LSN(), "cause", x.cause)
			}
		}
	}
	return err
}

// zeroDamaged replaces the damaged blocks of a move by zeros, which are then written like the other blocks.
// The zeros do not match the checksum in the map, so a read reports the damage. If the parent's older data
// stayed in place, it might happen to match, and would be returned as valid.
func (x *reread) zeroDamaged(b *Brick) {
	for i := range x.bad.All() {
		clear(block(x.buf.Bytes(), rank(x.blocks, i)))
	}
	b.stats.lostBlocks.Add(uint64(x.bad.Len()))
	b.damage.add(x.plan.key, b.o.Now())
	b.badBlockLog.Do(func() {
		b.o.Log.Error("found damaged blocks while freeing the space of a deleted snapshot", "key", fmt.Sprint(x.plan.key), "blocks", x.bad, "cause", x.cause)
	})
	x.bad = 0
}

func (x *reread) read(b *Brick) {
	var at places
	var to target
	x.buf = b.o.Pool.Get(blocks(x.blocks) * placement.BlockSize)
	for i := range x.blocks.All() {
		at[i], to[i] = x.plan.from(i), x.buf.Bytes()[rank(x.blocks, i)*placement.BlockSize:]
	}
	x.bad, x.cause, x.err = b.fetchOrFail(&at, x.blocks, &to)
	if x.bad != 0 && x.cause == nil { // as in serve, one mismatch does not prove that a block is damaged
		x.bad, x.cause, x.err = b.fetchOrFail(&at, x.blocks, &to)
	}
}

// fetchOrFail is like fetch, for a caller that treats unreadable blocks as lost. A read error alone does not
// prove that a block is lost, because reads also fail on a drive that is gone or briefly unreachable. After a
// read error, fetchOrFail therefore tests the drive with a write and reads once more. If the write fails, the
// brick fails.
func (b *Brick) fetchOrFail(at *places, want placement.Mask, to *target) (bad placement.Mask, cause, err error) {
	if bad, cause = b.fetch(at, want, to); cause == nil {
		return bad, nil, nil
	}
	if err := b.UpdateSuper(func(*Super) error { return nil }); err != nil {
		return 0, nil, err
	}
	bad, cause = b.fetch(at, want, to)
	return bad, cause, nil
}

// cached queues the write of block i from the cache, and reports whether it could. It compares the checksum,
// because the cache may hold the block of a newer record.
func (b *Brick) cached(p *chunkPlan, i int, sum uint32) bool {
	d := &b.destager
	d.refs = d.refs[:0]
	if b.o.Cache == nil || !b.o.Cache.Get(p.key, i, 1, &d.refs) {
		return false
	}
	ref := d.refs[0]
	data := ref.Buf.Bytes()[ref.Off : ref.Off+ref.Len]
	if blockSum(data) != sum {
		ref.Buf.Release()
		return false
	}
	p.temp = append(p.temp, ref.Buf)
	d.writes = append(d.writes, blockWrite{p.after.place(i), data})
	return true
}
