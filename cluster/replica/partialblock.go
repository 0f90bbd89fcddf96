package replica

import (
	"hash/crc32"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/wire"
	"petal/placement"
)

// This file implements read-modify-write. An operation that changes part of a block reads the rest of the
// block under the block lock before it creates its record.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const bs = placement.BlockSize

// mergeFirst fills in the partial first block of a write, and then the last block if that is partial too. The
// two may be the same block.
func (t *task) mergeFirst() {
	op := t.op
	t.rec.Sum = op.Sum
	old := t.reader.rd.Bufs[0].Bytes()
	block := op.Buf.Bytes()[:bs]
	copy(block, old[:op.From%bs])
	if op.partialLast() && op.count() > 1 {
		t.rec.Sum[0] = crc32.Checksum(block, castagnoli)
		t.reader.rd.Bufs.Release()
		t.reader.start(op.first()+op.count()-1, 1, (*task).completeLast)
		return
	}
	if op.partialLast() {
		copy(block[op.To%bs:], old[op.To%bs:])
	}
	t.rec.Sum[0] = crc32.Checksum(block, castagnoli)
	t.merged()
}

// mergeLast fills in the partial last block of a write that starts at a block boundary.
func (t *task) mergeLast() {
	t.rec.Sum = t.op.Sum
	t.completeLast()
}

func (t *task) completeLast() {
	op := t.op
	old := t.reader.rd.Bufs[0].Bytes()
	i := op.count() - 1
	block := op.Buf.Bytes()[i*bs : (i+1)*bs]
	copy(block[op.To%bs:], old[op.To%bs:])
	t.rec.Sum[i] = crc32.Checksum(block, castagnoli)
	t.merged()
}

// endsDisk reports whether the operation reaches the end of the disk. A disk may end in the middle of a block. The
// rest of that block holds no data, so a write need not read it. If a write did read the rest, a lost last block
// could never be overwritten, because that read would always fail.
func (t *task) endsDisk() bool {
	return uint64(t.op.Key.Chunk)*placement.ChunkSize+uint64(t.op.To) == t.d.size
}

// padLast fills the part of the last block that lies beyond the end of the disk with zeros.
func (t *task) padLast() {
	op, i := t.op, t.op.count()-1
	block := op.Buf.Bytes()[i*bs:]
	clear(block[op.To%bs:])
	t.rec.Sum = op.Sum
	t.rec.Sum[i] = crc32.Checksum(block, castagnoli)
	t.submit(brick.Write, op.Buf.Retain())
}

func (t *task) merged() {
	t.reader.rd.Bufs.Release()
	t.submit(brick.Write, t.op.Buf.Retain())
}

// compare compares the current bytes with the first half of Buf. If they are equal, it writes the
// second half.
func (t *task) compare() {
	op, n := t.op, t.op.bytes()
	buf := t.s.c.Pool.Get(op.count() * bs)
	mem := buf.Bytes()
	copyBlocks(mem, t.reader.rd.Bufs)
	t.reader.rd.Bufs.Release()
	from := int(op.From) % bs
	old, want, data := mem[from:from+n], op.Buf.Bytes()[:n], op.Buf.Bytes()[n:2*n]
	if string(old) != string(want) {
		i := 0
		for old[i] == want[i] {
			i++
		}
		buf.Release()
		op.At = op.From + uint32(i)
		t.reply(wire.Miscompare)
		return
	}
	copy(old, data)
	t.sum(mem)
	t.submit(brick.Write, buf)
}

func (t *task) sum(mem []byte) {
	for i := 0; i < len(mem)/bs; i++ {
		t.rec.Sum[i] = crc32.Checksum(mem[i*bs:(i+1)*bs], castagnoli)
	}
}

// zeroEdges zeroes a range that is not block-aligned. It skips a range that is already zero, unless the disk
// copies by map. If all affected blocks end up zero, they are freed.
func (t *task) zeroEdges() {
	op, refs := t.op, t.reader.rd.Bufs
	n := op.count() * bs
	buf := t.s.c.Pool.Get(n)
	mem := buf.Bytes()
	copyBlocks(mem, refs)
	t.reader.rd.Bufs.Release()
	from := int(op.From) % bs
	part := mem[from : from+op.bytes()]
	if onlyZeros(part) && !t.d.byMap { // otherwise the record must hide a reference that is committed late (R13)
		buf.Release()
		t.reply(wire.OK)
		return
	}
	clear(part)
	if onlyZeros(mem) {
		buf.Release()
		t.submit(brick.Zero, nil)
		return
	}
	t.sum(mem)
	t.submit(brick.Write, buf)
}

func onlyZeros(b []byte) bool {
	var zeros [512]byte
	for len(b) > len(zeros) {
		if string(b[:len(zeros)]) != string(zeros[:]) {
			return false
		}
		b = b[len(zeros):]
	}
	return string(b) == string(zeros[:len(b)])
}

func copyBlocks(dst []byte, refs cache.Refs) {
	for _, r := range refs {
		dst = dst[copy(dst, r.Bytes()):]
	}
}
