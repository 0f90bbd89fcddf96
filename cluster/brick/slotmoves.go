package brick

import (
	"errors"
	"math/bits"
	"sync"
	"sync/atomic"

	"petal/cluster/slab"
	"petal/placement"
)

// slotMove is what a chunk takes along from its slots when it gets an extent: the blocks that no
// record touches.
type slotMove struct {
	plan   *chunkPlan
	blocks placement.Mask
	bad    placement.Mask
	buf    *slab.Buf
	err    error
}

// noteMove notes for queueMoves what the chunk takes along. The cache mostly has it.
func (b *Brick) noteMove(p *chunkPlan) {
	if p.before.Kind != kindFrags || p.after.Kind != kindExtent {
		return
	}
	x := slotMove{plan: p}
	for m := p.before.Valid &^ p.touched; m != 0; m &= m - 1 {
		if i := bits.TrailingZeros16(uint16(m)); !b.cached(p, i, p.before.Sum[i]) {
			x.blocks |= 1 << i
		}
	}
	if x.blocks != 0 {
		b.destager.moves = append(b.destager.moves, x)
	}
}

// queueMoves reads what the chunks of a batch take along, many at a time, and queues the writes. A
// block that cannot be read stays unreadable, because its checksum moves with it.
func (b *Brick) queueMoves() error {
	d := &b.destager
	defer func() {
		clear(d.moves)
		d.moves = d.moves[:0]
	}()
	var next atomic.Int64
	read := func() {
		for i := next.Add(1); int(i) <= len(d.moves); i = next.Add(1) {
			d.moves[i-1].read(b)
		}
	}
	if b.o.Manual {
		read()
	} else {
		var readers sync.WaitGroup
		for range min(b.o.Readers, len(d.moves)) {
			readers.Go(read)
		}
		readers.Wait()
	}
	var err error
	for _, x := range d.moves {
		x.plan.temp = append(x.plan.temp, x.buf)
		err = errors.Join(err, x.err)
		for m, k := x.blocks, 0; m != 0; m, k = m&(m-1), k+1 {
			if i := bits.TrailingZeros16(uint16(m)); x.bad>>i&1 == 0 {
				d.writes = append(d.writes, homeWrite{x.plan.after.place(i), block(x.buf.Bytes(), k)})
			}
		}
	}
	return err
}

// read reads the blocks of a move.
func (x *slotMove) read(b *Brick) {
	var at places
	var to target
	x.buf = b.o.Pool.Get(blocks(x.blocks) * placement.BlockSize)
	for m, k := x.blocks, 0; m != 0; m, k = m&(m-1), k+1 {
		i := bits.TrailingZeros16(uint16(m))
		at[i] = place{kind: placeDisk, slot: x.plan.before.Slot[i], sum: x.plan.before.Sum[i]}
		to.set(i, 1, block(x.buf.Bytes(), k))
	}
	x.bad, _, x.err = b.fetchOrFail(&at, x.blocks, &to)
}
