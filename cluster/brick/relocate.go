package brick

import (
	"encoding/binary"
	"time"

	"petal/cluster/brick/defect"
	"petal/cluster/slab"
	"petal/journal"
	"petal/placement"
)

// relocate prevents uncommitted records from blocking the trimming of the journal. When another member of a
// link dies, that link commits nothing for several seconds, while other links keep filling the journal. Once
// the journal is half full, relocate copies the uncommitted records in its older half to its end. Each copy
// keeps the original's position in the order of records, through its origin field. Records that hold up a
// Checkpoint are relocated too, so that a link that is down does not stop the merges of other links.
//
//	before   [ 7 prepared | 8 | 9 ......... | 90 ]            7 pins 8 .. 90
//	after    [ 7 -------- | 8 | 9 ......... | 90 | 91: 7 ]    8 .. 90 may be trimmed
//
// Without relocation there could be a deadlock. The journal could fill up behind records that cannot be
// committed until their link opens with a new configuration. But the link cannot open until the journal has
// written more records: marks, aborts, missing blocks and the writes that were already accepted.
//
// Recovery replays all records after the applied mark. A copy has a high LSN but old data, so replaying it
// could overwrite newer records that are below the mark and are not replayed. When a copy is destaged, the
// map therefore lists its LSN until the mark passes it, and recovery skips the listed records. There is one
// exception: if recovery replays an older record of the same chunk, it replays all newer records of the chunk
// too, including the copy.
//
// The same list holds other records that must not be replayed: moves (see skipBeforeMoves), discards, and the
// records of a dropped family or epoch, whose extents may have been reused by other chunks. Its keys are:
//
//	'c' | LSN u64, big-endian -> empty value
//
// relocate runs in the destager, so a record cannot be destaged and its struct reused before its copy has
// been appended.
func (b *Brick) relocate() {
	used, capacity := b.journal.Fill()
	halfFull, overdue := used >= capacity/2, b.destager.checkpoint.overdue(b)
	if !halfFull && overdue == 0 {
		return
	}
	if halfFull && b.destager.trimWaitsForQueue(b) && b.journal.Extend() {
		b.o.Log.Warn("the brick's journal has filled up behind an unfinished write; petal lets it use one more file")
	}
	bytes := int64(0)
	for _, p := range b.order.oldUncommitted(overdue, halfFull) {
		if bytes >= capacity/8 {
			return
		}
		bytes += b.relocateOne(p)
	}
}

// trimWaitsForQueue reports whether the journal is trimmed up to a record whose copy or abort record is not durable
// yet. If the journal is full then, only another segment helps, because records are written in order. That happens if
// the journal's second half fills while the destager is held up, so that relocate comes too late.
func (d *destager) trimWaitsForQueue(b *Brick) bool {
	b.order.mu.Lock()
	p := b.order.peek(uint64(d.flushed) + 1)
	b.order.mu.Unlock()
	if p == nil {
		return false
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	return p.relocating || p.pinned && !p.abandoned
}

// isRelocating reports whether a committed record of the chunk is being copied. The caller holds the shard's lock.
func (c *pendingChunk) isRelocating() bool {
	for p := c.newest; p != nil; p = p.older {
		if p.relocating {
			return true
		}
	}
	return false
}

// relocateRetry is the delay before an unreadable record is read again.
const relocateRetry = 2 * time.Second

const keyRelocated = 'c'

func relocatedKey(l journal.LSN) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyRelocated}, uint64(l))
}

// loadRelocated returns the records that the map lists as destaged ahead of the applied mark.
func (b *Brick) loadRelocated() (map[journal.LSN]bool, error) {
	destaged := map[journal.LSN]bool{}
	return destaged, b.pmap.ScanRaw([]byte{keyRelocated}, []byte{keyRelocated + 1}, func(k, _ []byte) error {
		if len(k) != 9 {
			return defect.Corrupt("map", "has a malformed key %x for a relocated record", k)
		}
		destaged[journal.LSN(binary.BigEndian.Uint64(k[1:]))] = true
		return nil
	})
}

// relocateOne appends a copy of a record to the journal and returns the copy's size.
func (b *Brick) relocateOne(p *pendingRecord) int64 {
	s := b.pending.shard(p.key)
	s.mu.Lock()
	if p.relocating || p.pinned || p.abandoned || p.retryAt > b.now() || p.state.Load()&stateCommitted != 0 {
		s.mu.Unlock()
		return 0
	}
	p.relocating = true
	pos, buf := p.pos, p.buf
	if buf != nil {
		buf.Retain()
	}
	s.mu.Unlock()
	if p.typ == typeWrite && buf == nil {
		if buf = b.readRelocated(p, pos); buf == nil {
			s.mu.Lock()
			p.relocating, p.retryAt = false, b.now()+relocateRetry.Nanoseconds()
			s.mu.Unlock()
			return 0
		}
	}
	h := header{Type: p.typ, Mask: p.mask, Key: p.key, Link: p.progress.link, Bucket: p.progress.bucket, Ver: p.stamp.Ver, Seq: p.stamp.Seq,
		Op: p.op, Excluded: p.excluded, Seals: p.seals, Origin: p.origin()}
	b.setWatermarks(&h)
	r := &journal.Record{}
	size := int64(0)
	switch {
	case p.typ == typeExtent:
		h.Target = p.extent
		copy(h.Sum[:], p.sums())
	case p.typ == typeMove:
		h.Target = uint64(p.twin.key.Node)
	case p.typ == typeWrite:
		r.Data, r.CRC = [][]byte{buf.Bytes()}, p.sums()
		size = int64(buf.Len())
	}
	r.Head = h.append(nil)
	r.Done = func(r *journal.Record, err error) {
		if buf != nil {
			buf.Release()
		}
		if err != nil {
			b.fail(err)
			return
		}
		b.relocated(p, r)
	}
	b.stats.relocated.Add(1)
	b.journal.Append(r)
	return size + placement.BlockSize
}

// relocated points a record at its copy, once the copy is durable.
func (b *Brick) relocated(p *pendingRecord, r *journal.Record) {
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	p.relocating = false
	if p.abandoned {
		b.order.skip(r.LSN)
		return
	}
	if p.typ == typeWrite {
		p.pos = r.Position
	}
	b.order.relocate(p, r.LSN)
}

// readRelocated reads a record's data back from the journal. It returns nil if the data is corrupt or unreadable.
func (b *Brick) readRelocated(p *pendingRecord, pos journal.Position) *slab.Buf {
	buf := b.o.Pool.Get(len(p.sums()) * placement.BlockSize)
	err := b.journal.ReadBlocks(pos, 0, buf.Bytes())
	for i, sum := range p.sums() {
		if err != nil || blockSum(block(buf.Bytes(), i)) != sum {
			b.badBlockLog.Do(func() {
				b.o.Log.Error("cannot move a record within the brick's journal, because the record is unreadable", "lsn", p.LSN(), "cause", err)
			})
			buf.Release()
			return nil
		}
	}
	return buf
}
