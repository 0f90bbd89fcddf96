package brick

import (
	"errors"
	"syscall"

	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
)

// RunChunks is the number of chunks that background work reads or writes together. At 1 MiB, a hard drive
// spends about as much time transferring as seeking.
const RunChunks = 16

// ReadRun performs a Raw read of several whole chunks. Chunks in contiguous extents share one request. Only
// Family, Lineage and Chunk of each op are used, and done is called once instead of the ops' Done.
func (b *Brick) ReadRun(ops []ReadOp, done func()) {
	err := b.Failed()
	for i := range ops {
		op := &ops[i]
		op.b, op.Raw, op.First, op.Count, op.Err, op.Bufs = b, true, 0, placement.BlocksPerChunk, err, op.Bufs[:0]
	}
	if err != nil || len(ops) == 0 {
		done()
		return
	}
	b.reads.push(&ReadOp{several: ops, Done: func(*ReadOp) { done() }})
}

// serveRun implements ReadRun. It calls serve for any chunk that is not one whole, intact extent.
func (b *Brick) serveRun(ops []ReadOp) {
	var whole []*ReadOp
	for i := range ops {
		if op := &ops[i]; findWhole(b, op) {
			whole = append(whole, op)
		}
	}
	readWhole(b, whole)
	for i := range ops {
		if op := &ops[i]; len(op.Bufs) == 0 {
			op.Err = b.serve(op, nil)
		}
	}
}

// findWhole locates the blocks of a whole chunk, and reports whether they fill one extent.
func findWhole(b *Brick, op *ReadOp) bool {
	err := b.find(op, &op.place)
	op.place.release()
	return err == nil && op.place.wholeExtent() && b.alloc.file(op.place[0].slot.extent()) != nil
}

// wholeExtent reports whether all blocks are in one extent, in order.
func (at *places) wholeExtent() bool {
	for i := 1; i < len(at); i++ {
		if !at[i].follows(&at[i-1]) {
			return false
		}
	}
	return at[0].kind == placeExtent
}

// readWhole reads the chunks for which findWhole has returned true. Chunks in adjacent extents share one request, and the
// requests run concurrently. Each intact chunk is added to its op's Bufs. readWhole reports no errors. It leaves Bufs
// empty if the chunk fails its checksums or if any request fails, and the chunk must then be read by itself.
func readWhole(b *Brick, ops []*ReadOp) {
	bufs, vec := make([]*slab.Buf, len(ops)), make([][]byte, len(ops))
	for i := range ops {
		bufs[i] = b.o.Pool.Get(extentSize)
		vec[i] = bufs[i].Bytes()
	}
	err := readRows(b, ops, vec)
	for i, op := range ops {
		intact := err == nil
		for k := range op.place {
			intact = intact && blockSum(block(vec[i], k)) == op.place[k].sum
		}
		if intact {
			op.Bufs.Add(bufs[i], 0, extentSize)
		}
		bufs[i].Release()
	}
}

// readRows reads the extent of ops[i] into vec[i]. It fails instead of waiting if too many files are open.
func readRows(b *Brick, ops []*ReadOp, vec [][]byte) error {
	var requests []vfs.Request
	for len(ops) > 0 {
		first, n := ops[0].place[0].slot.extent(), uint64(1)
		for n < uint64(len(ops)) && ops[n].place[0].slot.extent() == first+n && (first+n)%extentsPerFile != 0 {
			n++
		}
		f, err := b.alloc.open.get(int(first/extentsPerFile), vfs.Direct)
		if err != nil {
			return err
		}
		defer b.alloc.open.put(f)
		requests = append(requests, vfs.Request{File: f.File, Vec: vec[:n], Off: int64(first%extentsPerFile) * extentSize})
		ops, vec = ops[n:], vec[n:]
	}
	if len(requests) == 0 {
		return nil
	}
	b.stats.reads.Add(uint64(len(requests)))
	return vfs.ReadMany(requests)
}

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
		case len(extents) > 0:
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
	b.writes.push(whole...)
}

func (r *Record) validShard() bool { return r.valid() && r.Key.Family.IsShards() }

// takeRow takes contiguous extents for records that all write whole shards, or returns nil.
func (b *Brick) takeRow(records []*Record) []uint64 {
	for _, r := range records {
		if !r.validShard() || r.Kind != Write || r.Mask != placement.Full {
			return nil
		}
	}
	n := len(records)
	if n < 2 || n > RunChunks || b.Failed() != nil || b.alloc.reserve(int64(n)) != nil {
		return nil
	}
	row := takeRun(&b.alloc, n)
	if row == nil {
		if grew, _ := b.alloc.grow(b.alloc.slack()+RunChunks, true); grew { // the next write that needs space reports any error
			row = takeRun(&b.alloc, n)
		}
	}
	b.alloc.unreserve(int64(n))
	return row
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
