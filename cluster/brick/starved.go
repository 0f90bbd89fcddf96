package brick

import (
	"errors"
	"sync/atomic"

	"petal/placement"
)

// Every record has a reservation of space, but a restart returns the unused extents to the file system and then
// allocates them again. Another program may take the space in between. The destager then postpones the chunks that
// need an extent, and continues with the others. The postponed records stay in the journal, where reads find them.

// errNoExtent means that no extent is free, and that the file system has no room for another.
var errNoExtent = errors.New("brick: no free extent")

// starvation records that the brick waits for space in its file system.
type starvation struct {
	inBatch   bool         // the current batch has found no extent; used only by the destager
	postponed atomic.Bool  // the last batch has postponed a chunk
	waiters   atomic.Int32 // writes that wait in awaitSpace
}

func (s *starvation) waits() bool { return s.postponed.Load() || s.waiters.Load() > 0 }

// planBatch plans the chunks of the batch and brings their blocks into memory. It removes the chunks from the batch that
// must wait for space, or for blocks in the journal.
func (d *destager) planBatch(b *Brick) error {
	if err := d.lookUpBatch(b); err != nil {
		return err
	}
	for _, p := range d.batch {
		if err := p.applyRecords(b); err != nil {
			return err
		}
	}
	d.rereadAll(b, func(x *reread) { d.waits.failed(b, x) })
	d.starved.inBatch = false
	kept, starved := 0, false
	for i, p := range d.batch {
		if p.postponed {
			continue
		}
		switch err := b.plan(p); {
		case err == nil:
			delete(d.waits, p.key)
			d.batch[kept], d.batch[i] = p, d.batch[kept]
			kept++
		case err != errNoExtent || p.child != nil: // a move takes an extent only if it could reserve one
			return err
		default:
			starved = true
		}
	}
	for _, p := range d.batch[kept:] {
		p.release()
	}
	if was := d.starved.postponed.Swap(starved); starved && !was {
		b.o.Log.Warn("the brick's file system is full; data stays in the journal until space is freed")
	}
	d.batch = d.batch[:kept]
	d.rereadAll(b, func(x *reread) { x.leaveInPlace(b) })
	return nil
}

// undoAllocation is called when allocateBlocks has found no extent. It releases the slots that were taken for the
// given blocks. If the plan took over the chunk's reservation, undoAllocation gives it back to the chunk.
func (p *chunkPlan) undoAllocation(b *Brick, slots placement.Mask, reserved bool) {
	for i := range slots.All() {
		b.alloc.RestSlot(p.after.Slot[i])
	}
	if !reserved {
		return
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.chunks[p.key]; c.reserved { // a new record has made another reservation
		b.alloc.Unreserve(1)
	} else {
		c.reserved = true
	}
}
