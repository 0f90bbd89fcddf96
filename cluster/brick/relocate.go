package brick

import (
	"encoding/binary"

	"petal/cluster/slab"
	"petal/journal"
	"petal/placement"
)

// relocate keeps the journal from filling up behind records that are not committed. A link whose
// other member has died commits nothing for seconds, while the other links go on. Such records are
// copied to the end of the journal before they get into its older half. Each copy keeps the
// record's place among all records, by its origin.
//
//	before   [ 7 prepared | 8 | 9 ......... | 90 ]            7 holds 8 .. 90
//	after    [ 7 -------- | 8 | 9 ......... | 90 | 91: 7 ]    8 .. 90 may go
//
// Without relocation a journal could be full of records that wait for a new configuration, while
// the configuration waits for the journal: marks, aborts and missing blocks have to be written, and
// records that were taken before have to become durable.
//
// When a copy has been destaged, the map names it until everything before it has been destaged,
// too. Replay repeats all records after the applied mark. It must not apply the copy over records
// that came after it and are not repeated. But if an older record of its chunk is repeated, the
// copy is repeated as well, because then all records after it are. The map names the records of a
// dropped family in the same way: these left nothing, and the extent that the journal has for them
// may belong to another chunk.
//
//	'c' | LSN u64, big-endian -> nothing
//
// The destager calls relocate, so that none of these records can be destaged, and its struct
// reused, before the copy is on its way.
func (b *Brick) relocate() {
	used, capacity := b.journal.Fill()
	if used < capacity/2 {
		return
	}
	bytes := int64(0)
	for _, p := range b.order.oldUncommitted() {
		if bytes >= capacity/8 {
			return
		}
		bytes += b.relocateOne(p)
	}
}

const keyRelocated = 'c'

func relocatedKey(l journal.LSN) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyRelocated}, uint64(l))
}

// loadRelocated returns the records that the map names because it has their effect, but not that of
// all records before them.
func (m *pmap) loadRelocated() (map[journal.LSN]bool, error) {
	home := map[journal.LSN]bool{}
	return home, m.scanRaw([]byte{keyRelocated}, []byte{keyRelocated + 1}, func(k, _ []byte) error {
		if len(k) != 9 {
			return rotten("map", "names a carried record %x", k)
		}
		home[journal.LSN(binary.BigEndian.Uint64(k[1:]))] = true
		return nil
	})
}

// relocateOne appends a copy of a record to the journal and returns the copy's size.
func (b *Brick) relocateOne(p *pendingRecord) int64 {
	s := b.pending.shard(p.key)
	s.mu.Lock()
	if p.relocating || p.pinned || p.abandoned || p.state.Load()&stateCommitted != 0 {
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
			p.relocating, p.pinned = false, true
			s.mu.Unlock()
			return 0
		}
	}
	h := head{Type: p.typ, Mask: p.mask, Key: p.key, Link: p.progress.link, Bucket: p.progress.bucket, Ver: p.stamp.Ver, Seq: p.stamp.Seq,
		Op: p.op, Excluded: p.excluded, Seals: p.seals, Origin: p.origin()}
	b.setWatermarks(&h)
	r := &journal.Record{}
	size := int64(0)
	switch {
	case p.typ == typeExtent:
		h.Target = p.extent
		copy(h.Sum[:], p.sums())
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

// relocated moves a record to the place of its copy.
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

// readRelocated reads a record's data back from the journal. It returns nil if the data has rotted.
func (b *Brick) readRelocated(p *pendingRecord, pos journal.Position) *slab.Buf {
	buf := b.o.Pool.Get(len(p.sums()) * placement.BlockSize)
	err := b.journal.ReadBlocks(pos, 0, buf.Bytes())
	for i, sum := range p.sums() {
		if err != nil || blockSum(block(buf.Bytes(), i)) != sum {
			b.o.Log.Error("a record cannot be carried forward in the journal", "lsn", p.LSN(), "cause", err)
			buf.Release()
			return nil
		}
	}
	return buf
}
