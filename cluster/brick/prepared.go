package brick

import (
	"petal/journal"
	"petal/placement"
)

// ReadPrepared reads the data of a record that is Done but neither committed nor abandoned. The record may
// come from Append or from Recovery.Prepared. As with Read, op receives the verified blocks of the record's
// Mask, in order. The only inputs in op are Done and Owner. Only Write records have data.
//
// An extent-write from Recovery may have lost some of its data. Before the crash, a later record may have
// been committed and destaged into the same extent. ReadPrepared then returns the later record's blocks in
// place of the overwritten ones, and updates Sum to match. That is safe because the crash has left both
// records in doubt, and they will be committed or abandoned together.
func (b *Brick) ReadPrepared(r *Record, op *ReadOp) {
	op.b, op.Err, op.Bufs = b, b.Failed(), op.Bufs[:0]
	op.Missing, op.Zero, op.Absent, op.prefetch = 0, 0, 0, false
	if op.Err != nil || r.Kind != Write {
		op.Done(op)
		return
	}
	b.reader.push(preparedRead{r, op})
}

type preparedRead struct {
	record *Record
	op     *ReadOp
}

func (p preparedRead) perform(b *Brick) {
	p.op.Err = b.loadRecord(p.record, p.op)
	p.op.Done(p.op)
}

// loadRecord does the work of ReadPrepared in a reader's goroutine.
func (b *Brick) loadRecord(r *Record, op *ReadOp) error {
	at := r.p.LSN()
	bad, cause := b.loadBlocks(r, op, 0)
	for bad != 0 && r.p.LSN() != at { // the record was relocated meanwhile
		at = r.p.LSN()
		op.Bufs.Release()
		bad, cause = b.loadBlocks(r, op, 0)
	}
	if bad != 0 && r.p.typ == typeExtent {
		op.Bufs.Release()
		bad, cause = b.loadBlocks(r, op, bad)
	}
	if bad != 0 {
		return &MediumError{Key: r.Key, Blocks: bad, Cause: cause}
	}
	return nil
}

// loadBlocks reads a record's blocks. For each block in the mask "over", it instead reads the data of the next
// later record that wrote the block, if there is one.
func (b *Brick) loadBlocks(r *Record, op *ReadOp, over placement.Mask) (bad placement.Mask, cause error) {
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
