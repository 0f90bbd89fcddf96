package brick

import (
	"errors"
	"syscall"

	"petal/placement"
)

// RunChunks is the number of chunks that background work reads or writes together. At 1 MiB, a hard drive
// spends about as much time transferring as seeking.
const RunChunks = 16

// LongRunChunks is the number of shards that are read or written together at most. At
// 16 MiB, a hard drive spends most of its time transferring, even if it also seeks to its journal.
const LongRunChunks = 16 * RunChunks

// Sums returns the Sums of a chunk after a Raw read of all of it. Unreadable blocks are reported as valid.
func (op *ReadOp) Sums() Sums { return op.place.sums(op.Absent) }

// Bad returns the blocks of a read that are stored on this brick but unreadable. It returns an error if the
// read produced no result at all.
func (op *ReadOp) Bad() (placement.Mask, error) {
	if op.Err == nil || op.Err == ErrBlocksMissing || op.Err == ErrBlocksSealed {
		return 0, nil
	}
	if medium, ok := errors.AsType[*MediumError](op.Err); ok {
		return medium.Blocks, nil
	}
	return 0, op.Err
}

// DriveFailed reports whether the drive has returned an error for some bad blocks of a read. Unlike a wrong checksum,
// such an error may pass.
func (op *ReadOp) DriveFailed() bool {
	medium, ok := errors.AsType[*MediumError](op.Err)
	return ok && medium.Cause != nil
}

// AppendShards appends records that write or zero shards or their labels. A shard's contents never change, so the
// records need no order: they have no link or stamp, and take effect at Done(nil) without Commit. Whole
// shards get contiguous extents if possible, and are then written with one request.
//
// Done is called for every record. An error that Append would return is passed to Done instead, and that call of
// Done may happen before AppendShards returns.
func (b *Brick) AppendShards(records []*Record) {
	var whole []*Record
	extents := b.takeRow(records)
	for i, r := range records {
		p, err := (*pendingRecord)(nil), b.Failed()
		switch {
		case i < len(extents):
			p, err = b.acceptInto(r, extents[i]), nil
		case !r.validShard():
			err = syscall.EINVAL
		case err == nil:
			p, err = b.accept(r, false)
		}
		if err != nil {
			r.Done(r, err)
			continue
		}
		if b.encode(r, p); p.typ.extent() {
			whole = append(whole, r)
		}
		b.journal.Append(&r.Record)
	}
	b.queueWrites(whole...)
}

func (r *Record) validShard() bool { return r.valid() && r.Key.Family.IsShards() }

// takeRow takes extents for records that all write whole shards, in rows of RunChunks. If it finds too few rows, the
// extents are for the first records.
func (b *Brick) takeRow(records []*Record) []uint64 {
	for _, r := range records {
		if !r.validShard() || r.Kind != Write || r.Mask != placement.Full {
			return nil
		}
	}
	n := len(records)
	if n < 2 || n > LongRunChunks || b.Failed() != nil {
		return nil
	}
	return b.alloc.TakeRows(n)
}

// acceptInto is like accept, for a whole chunk whose extent has already been taken.
func (b *Brick) acceptInto(r *Record, extent uint64) *pendingRecord {
	p := b.newPendingRecord(r, false)
	p.typ, p.extent = typeExtent, extent
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.get(p.key)
	c.addOpen(p)
	c.extentWrites++
	b.pending.holdBuffer(p, r.Buf)
	return p
}
