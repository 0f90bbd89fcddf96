package brick

import (
	"cmp"
	"slices"

	"petal/cluster/brick/extent"
	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
)

// findWhole locates the blocks of a whole chunk, and reports whether they are all in the data files.
func (b *Brick) findWhole(op *ReadOp) bool {
	err := b.find(op, &op.place)
	op.place.release()
	for i := 0; err == nil && i < len(op.place); i++ {
		p := &op.place[i]
		if p.kind != placeExtent || (i == 0 || !p.follows(&op.place[i-1])) && !b.alloc.Exists(p.slot.Extent()) {
			return false
		}
	}
	return err == nil
}

// readWhole reads the chunks for which findWhole has returned true, with as few concurrent requests as possible. Each
// intact chunk is added to its op's Bufs. readWhole reports no errors. It leaves Bufs empty if the chunk fails its
// checksums or if any request fails, and the chunk must then be read by itself.
func (b *Brick) readWhole(ops []*ReadOp) {
	bufs, pieces := make([]*slab.Buf, len(ops)), make([]piece, 0, len(ops))
	for i, op := range ops {
		bufs[i] = b.o.Pool.Get(extent.Size)
		pieces = op.place.appendPieces(pieces, bufs[i].Bytes())
	}
	err := b.readPieces(pieces)
	for i, op := range ops {
		intact := err == nil
		for k := range op.place {
			intact = intact && blockSum(block(bufs[i].Bytes(), k)) == op.place[k].sum
		}
		if intact {
			op.Bufs.Add(bufs[i], 0, extent.Size)
		}
		bufs[i].Release()
	}
}

// piece is a sequence of adjacent blocks in one extent, and the memory that receives them.
type piece struct {
	first extent.Slot
	to    []byte
}

func (p piece) file() int        { return p.first.File() }
func (p piece) end() extent.Slot { return p.first + extent.Slot(len(p.to)/placement.BlockSize) }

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

// maxGap is the number of unwanted blocks that a request reads and discards, so that it need not be split. Such gaps
// arise in the rows of a snapshot, wherever a disk has overwritten a few blocks since.
const maxGap = 4

// readPieces reads the pieces concurrently. Pieces that are at most maxGap blocks apart share one request. It fails
// instead of waiting if too many files are open.
func (b *Brick) readPieces(pieces []piece) error {
	if len(pieces) == 0 {
		return nil
	}
	slices.SortFunc(pieces, func(x, y piece) int { return cmp.Compare(x.first, y.first) })
	var requests []vfs.Request
	var f *extent.File
	for i, p := range pieces {
		sameFile := i > 0 && p.file() == pieces[i-1].file()
		if !sameFile {
			var err error
			if f, err = b.alloc.Files.Get(p.file(), vfs.Direct); err != nil {
				return err
			}
			defer b.alloc.Files.Put(f)
		}
		if !sameFile || p.first < pieces[i-1].end() || p.first > pieces[i-1].end()+maxGap {
			requests = append(requests, vfs.Request{File: f.File, Off: p.first.Offset()})
		} else if gap := p.first - pieces[i-1].end(); gap > 0 {
			// Gaps must not share memory, because a device with integrity checks verifies the data in place.
			discarded := b.o.Pool.Get(int(gap) * placement.BlockSize)
			defer discarded.Release()
			r := &requests[len(requests)-1]
			r.Vec = append(r.Vec, discarded.Bytes())
		}
		r := &requests[len(requests)-1]
		r.Vec = append(r.Vec, p.to)
	}
	b.stats.reads.Add(uint64(len(requests)))
	return vfs.ReadMany(requests)
}
