package brick

import (
	"cmp"
	"slices"

	"petal/cluster/brick/extent"
	"petal/cluster/share"
	"petal/cluster/slab"
	"petal/cluster/waits"
	"petal/placement"
)

// ReadRun performs a Raw read of several whole chunks for a job. Chunks in contiguous extents share one request. Only
// Family, Lineage and Chunk of each op are used, and done is called once instead of the ops' Done.
func (b *Brick) ReadRun(ops []ReadOp, done func()) {
	err := b.Failed()
	for i := range ops {
		op := &ops[i]
		op.b, op.Raw, op.Job, op.First, op.Count, op.Err, op.Bufs = b, true, true, 0, placement.BlocksPerChunk, err, op.Bufs[:0]
		op.work = waits.Upkeep
	}
	if err != nil || len(ops) == 0 {
		done()
		return
	}
	b.reader.push(runRead{ops, done})
}

type runRead struct {
	ops  []ReadOp
	done func()
}

// perform reads the chunks that readWhole cannot read one after the other, so that a long run occupies only one reader.
func (r runRead) perform(b *Brick) {
	ops := r.ops
	var whole []*ReadOp
	for i := range ops {
		if op := &ops[i]; b.findWhole(op) {
			whole = append(whole, op)
		}
	}
	b.readWhole(whole)
	for i := range ops {
		if op := &ops[i]; len(op.Bufs) == 0 {
			op.Err = b.serve(op, nil)
		}
	}
	r.done()
}

// ReadTogether is like a Read of each op, except that whole chunks in adjacent extents share one request. The ops must be
// Raw and unused. Unlike in ReadRun, the other chunks are read concurrently, and each op completes by itself.
func (b *Brick) ReadTogether(ops []*ReadOp) {
	if b.Failed() != nil {
		togetherRead(ops).perform(b) // fails each op
		return
	}
	b.reader.push(togetherRead(ops))
}

type togetherRead []*ReadOp

func (ops togetherRead) perform(b *Brick) {
	var whole []*ReadOp
	for _, op := range ops {
		if op.b, op.work = b, waits.Resync; b.Failed() == nil && op.Count == placement.BlocksPerChunk && b.findWhole(op) {
			whole = append(whole, op)
		} else {
			b.Read(op)
		}
	}
	b.readWhole(whole)
	for _, op := range whole {
		if len(op.Bufs) > 0 {
			op.Done(op)
		} else {
			b.Read(op)
		}
	}
}

// findWhole locates the blocks of a whole chunk, and reports whether they are all in the data files. With op.noWait it does
// not ask the allocator, which may be waiting for the drive. Only open files are then read, and these exist.
func (b *Brick) findWhole(op *ReadOp) bool {
	err := b.find(op, &op.place)
	op.place.release()
	for i := 0; err == nil && i < len(op.place); i++ {
		p := &op.place[i]
		if p.kind != placeExtent || !op.noWait && (i == 0 || !p.follows(&op.place[i-1])) && !b.alloc.Exists(p.slot.Extent()) {
			return false
		}
	}
	return err == nil
}

// readWhole reads the chunks for which findWhole has returned true, and waits for the drive. See wholeRead.
func (b *Brick) readWhole(ops []*ReadOp) {
	var w wholeRead
	if w.begin(b, ops, false) {
		w.finish(b, b.readMany(w.gather.requests))
	}
}

// wholeRead reads whole chunks with as few concurrent requests as possible. Each intact chunk is added to its op's Bufs. It reports
// no errors. It leaves Bufs empty if the chunk fails its checksums or if any request fails, and the chunk must then be read by itself.
type wholeRead struct {
	ops    []*ReadOp
	bufs   []*slab.Buf // one for each op, followed by those of the gaps
	gather *gather
	use    share.Use
}

// maxGap is the number of unwanted blocks that a request reads and discards, so that it need not be split. Such gaps
// arise in the rows of a snapshot, wherever a disk has overwritten a few blocks since.
const maxGap = 4

// begin builds the requests. If it returns true, the caller must perform them and call finish. It returns false if there are
// no ops, or if too many files are open. With noWait, the files must be open already.
func (w *wholeRead) begin(b *Brick, ops []*ReadOp, noWait bool) bool {
	if len(ops) == 0 {
		return false
	}
	w.ops, w.bufs, w.gather = ops, make([]*slab.Buf, len(ops)), gathers.Get().(*gather)
	pieces := make([]piece, 0, len(ops))
	for i, op := range ops {
		w.bufs[i] = b.o.Pool.Get(extent.Size)
		pieces = op.place.appendPieces(pieces, w.bufs[i].Bytes())
	}
	slices.SortFunc(pieces, func(x, y piece) int { return cmp.Compare(x.first, y.first) })
	for i, p := range pieces {
		if i == 0 || !p.closeAfter(pieces[i-1]) {
			if !w.gather.add(b, p, noWait) {
				w.release(b)
				return false
			}
			continue
		}
		if gap := p.first - pieces[i-1].end(); gap > 0 {
			// Gaps must not share memory, because a device with integrity checks verifies the data in place.
			discarded := b.o.Pool.Get(int(gap) * placement.BlockSize)
			w.bufs = append(w.bufs, discarded)
			w.gather.extend(discarded.Bytes())
		}
		w.gather.extend(p.to)
	}
	b.stats.reads.Add(uint64(len(w.gather.requests)))
	w.use = b.o.Share.Begin(ops[0].user(), len(w.gather.requests), len(ops)*extent.Size)
	return true
}

// finish verifies the chunks, given the result of the requests.
func (w *wholeRead) finish(b *Brick, err error) {
	b.o.Share.End(w.use)
	for i, op := range w.ops {
		intact := err == nil
		for k := range op.place {
			intact = intact && blockSum(block(w.bufs[i].Bytes(), k)) == op.place[k].sum
		}
		if intact {
			op.Bufs.Add(w.bufs[i], 0, extent.Size)
		}
	}
	w.release(b)
}

func (w *wholeRead) release(b *Brick) {
	w.gather.release(b)
	gathers.Put(w.gather)
	for _, buf := range w.bufs {
		buf.Release()
	}
}

// appendPieces appends the pieces that read a whole chunk into buf.
func (at *places) appendPieces(pieces []piece, buf []byte) []piece {
	for i, n := 0, 1; i < len(at); i, n = i+n, 1 {
		for i+n < len(at) && at[i+n].follows(&at[i+n-1]) {
			n++
		}
		pieces = append(pieces, piece{at[i].slot, buf[i*placement.BlockSize : (i+n)*placement.BlockSize]})
	}
	return pieces
}

// closeAfter reports whether the request that reads q may continue with p.
func (p piece) closeAfter(q piece) bool {
	return p.first.File() == q.first.File() && q.end() <= p.first && p.first <= q.end()+maxGap
}
