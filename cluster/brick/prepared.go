package brick

import (
	"petal/journal"
	"petal/placement"
)

// ReadPrepared reads what a record has written that is Done and neither committed nor abandoned.
// The record may come from Append or from Recovery.Prepared. The result is the blocks of its Mask
// one after another, verified, as of Read. Only Done and Owner of op are used. For a Zero record
// there is nothing to read.
//
// A later record may have overwritten a block of a record from Recovery at its home. That later
// record was committed once, is in doubt now as well, and shares the other's fate. In this case the
// later block is returned, and Sum is changed to match it.
func (b *Brick) ReadPrepared(r *Record, op *ReadOp) {
	op.b, op.Err, op.Bufs, op.record = b, b.Failed(), op.Bufs[:0], r
	op.Missing, op.Zero, op.Absent, op.prefetch = 0, 0, 0, false
	if op.Err != nil || r.Kind != Write {
		op.Done(op)
		return
	}
	b.reads.push(op)
}

// loadRecord does the work of ReadPrepared in a reader's goroutine.
func (b *Brick) loadRecord(op *ReadOp) error {
	r := op.record
	at := r.p.LSN()
	bad, cause := b.loadBlocks(op, 0)
	for bad != 0 && r.p.LSN() != at { // the record was relocated meanwhile
		at = r.p.LSN()
		op.Bufs.Release()
		bad, cause = b.loadBlocks(op, 0)
	}
	if bad != 0 && r.p.typ == typeExtent {
		op.Bufs.Release()
		bad, cause = b.loadBlocks(op, bad)
	}
	if bad != 0 {
		return &MediumError{Key: r.Key, Blocks: bad, Cause: cause}
	}
	return nil
}

// loadBlocks reads a record's blocks. For the blocks of over it reads what the next record above
// has written.
func (b *Brick) loadBlocks(op *ReadOp, over placement.Mask) (bad placement.Mask, cause error) {
	r := op.record
	op.place = places{}
	s := b.pending.shard(r.Key)
	s.mu.Lock()
	for i := range op.place {
		if r.Mask>>i&1 == 0 {
			continue
		}
		p := r.p
		if over>>i&1 != 0 {
			if above := s.chunks[r.Key].nextAbove(r.p.origin(), i); above != nil {
				p = above
			}
		}
		op.place[i] = p.place(i)
		r.Sum[rank(r.Mask, i)] = op.place[i].sum
	}
	s.mu.Unlock()
	return b.collect(op, r.Mask)
}

// nextAbove returns the oldest record after an LSN that has data for block i.
func (c *pendingChunk) nextAbove(x journal.LSN, i int) (next *pendingRecord) {
	for _, list := range []*pendingRecord{c.open, c.newest} {
		for p := list; p != nil; p = p.older {
			if p.origin() > x && p.mask>>i&1 != 0 && p.typ.data() && (next == nil || p.origin() < next.origin()) {
				next = p
			}
		}
	}
	return next
}
