package brick

import (
	"fmt"
	"math/bits"

	"petal/cluster/slab"
	"petal/placement"
)

// chunkPlan is what a batch does to one chunk.
type chunkPlan struct {
	key           placement.Key
	records       []*pendingRecord // oldest first
	before, after entry
	src           [placement.BlocksPerChunk]source
	bufs          []*slab.Buf // references to the buffers of records, nil where a record has none
	freed         []restingExtent
	slots         []slot // freed
	temp          []*slab.Buf
	touched       placement.Mask // blocks that records changed
	dropped       bool           // the chunk's family or node was dropped, so nothing of it is kept
}

// source says where the data of a block comes from that is to be written home.
type source struct {
	rec  *pendingRecord
	rank int
	buf  *slab.Buf // nil: the data is in the journal
}

// homeWrite is the write of one block to its home.
type homeWrite struct {
	to   slot
	data []byte
}

// retainBuffers keeps the records' buffers for as long as the plan needs them. The shard's lock is
// held.
func (p *chunkPlan) retainBuffers() {
	for _, r := range p.records {
		if p.bufs = append(p.bufs, r.buf); r.buf != nil {
			r.buf.Retain()
		}
	}
}

func (p *chunkPlan) release() {
	for _, b := range p.bufs {
		if b != nil {
			b.Release()
		}
	}
	for _, t := range p.temp {
		t.Release()
	}
}

// plan computes the chunk's new entry and queues the writes of its blocks.
func (b *Brick) plan(p *chunkPlan) error {
	if err := b.pmap.lookup(p.key, &p.before); err != nil {
		return err
	}
	p.after = p.before
	for i, r := range p.records {
		p.apply(r, p.bufs[i])
	}
	if p.dropped = b.isDropped(p.key); p.dropped {
		p.after.Valid, p.after.Zero, p.after.Missing, p.after.Sealed, p.src = 0, 0, 0, 0, [placement.BlocksPerChunk]source{}
	}
	if err := b.choosePlace(p); err != nil {
		return err
	}
	b.queueWrites(p)
	return nil
}

// apply changes the entry as one record says, and notes where the data comes from. It does not
// decide where blocks lie.
func (p *chunkPlan) apply(r *pendingRecord, buf *slab.Buf) {
	e := &p.after
	m := e.effect(r)
	if m == 0 {
		return
	}
	p.touched |= m
	e.Valid &^= m
	e.Zero &^= m
	e.Missing &^= m
	e.Sealed &^= m
	switch r.typ {
	case typeMissing:
		e.Missing |= m
	case typeZero, typeFillZero:
		e.Zero |= m
	case typeSeal, typeFillSeal:
		e.seal(r.seals, m)
	case typeFillAbsent, typeErase:
	default:
		e.Valid |= m
	}
	if r.typ.extent() {
		if e.Kind == kindExtent && !p.before.in(e.Extent) {
			p.freed = append(p.freed, restingExtent{e.Extent, false}) // the extent of an earlier extent-write
		}
		e.Kind, e.Extent = kindExtent, r.extent
	}
	for i := range p.src {
		if m>>i&1 == 0 {
			continue
		}
		p.src[i] = source{}
		if e.Valid>>i&1 == 0 {
			continue
		}
		k := rank(r.mask, i)
		e.Sum[i] = r.sums()[k]
		if r.typ.data() {
			p.src[i] = source{rec: r, rank: k, buf: buf}
		}
	}
}

// choosePlace decides where the chunk's blocks lie from now on, and which places become free by
// that.
func (b *Brick) choosePlace(p *chunkPlan) (err error) {
	e := &p.after
	switch {
	case e.Valid == 0:
		if e.Kind == kindExtent && !p.before.in(e.Extent) {
			p.freed = append(p.freed, restingExtent{e.Extent, true})
		}
		e.Kind, e.Extent = kindZero, 0
		if root(p.key) {
			e.Zero = 0 // there is no older node whose data the zeros would hide
		}
	case e.Kind != kindExtent:
		if err = b.findHome(p); err != nil {
			return err
		}
	}
	if p.before.Kind == kindExtent && !e.in(p.before.Extent) {
		p.freed = append(p.freed, restingExtent{p.before.Extent, e.Kind == kindZero})
	}
	for i := range e.Slot {
		kept := e.Kind == kindFrags && e.Valid>>i&1 != 0
		if p.before.Kind == kindFrags && p.before.Valid>>i&1 != 0 && !kept {
			p.slots = append(p.slots, p.before.Slot[i])
		}
		if !kept && e.Sealed>>i&1 == 0 {
			e.Slot[i] = 0
		}
	}
	return nil
}

// findHome finds a place for the valid blocks of a chunk that has no extent of its own. A few
// blocks go to slots. Otherwise an extent is taken.
//
// The chunk also gets an extent if it has later records that count on the reservation that is used
// up here. These records will be written in place.
func (b *Brick) findHome(p *chunkPlan) error {
	e := &p.after
	homeless := e.Valid
	if p.before.Kind == kindFrags {
		homeless &^= p.before.Valid
		for i := range (e.Valid & p.before.Valid).All() { // a seal may have stood there in between
			e.Slot[i] = p.before.Slot[i]
		}
	}
	if homeless == 0 {
		return nil // the reservation stays for later records
	}
	alone, reserved := b.takeReservation(p)
	if (!alone || blocks(e.Valid) > fragsMax) && !b.mergesIntoSlots(p, alone) {
		x, err := b.takeExtent(p.key, reserved)
		e.Kind, e.Extent = kindExtent, x
		return err
	}
	epoch := epochOf(p.key)
	for ; homeless != 0; homeless &= homeless - 1 {
		s, ok := b.alloc.takeSlot(epoch)
		if !ok && p.records[0].merge {
			s, ok = b.alloc.takeGap()
		}
		if !ok {
			x, err := b.takeExtent(p.key, reserved)
			if err != nil {
				return err
			}
			reserved = false
			b.alloc.openFrags(epoch, x)
			s, _ = b.alloc.takeSlot(epoch)
		}
		e.Slot[bits.TrailingZeros16(uint16(homeless))] = s
	}
	e.Kind = kindFrags
	if reserved {
		b.alloc.unreserve(1)
	}
	return nil
}

// takeReservation takes over the chunk's reservation. It also reports whether the plan has all
// records of the chunk.
func (b *Brick) takeReservation(p *chunkPlan) (alone, reserved bool) {
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chunks[p.key]
	reserved, c.reserved = c.reserved, false
	return c.open == nil && c.newest == p.records[len(p.records)-1], reserved
}

// takeExtent takes an extent. If all free extents are still resting, it flushes the map first.
func (b *Brick) takeExtent(k placement.Key, reserved bool) (uint64, error) {
	for try := 0; ; try++ {
		if x, ok := b.alloc.take(reserved); ok {
			return x, nil
		}
		if try == 1 {
			return 0, fmt.Errorf("brick: no extent for family %d chunk %d (promised: %v)", k.Family, k.Chunk, reserved)
		}
		if err := b.flushMap(); err != nil {
			return 0, err
		}
	}
}

// root reports whether the key's node has no ancestor. The nodes of shards are in no tree.
func root(k placement.Key) bool { return k.Node == 1 || k.Family.IsShards() }

// sameHome reports whether two entries have their blocks in the same places.
func (e *entry) sameHome(f *entry) bool {
	switch {
	case e.Kind != f.Kind:
		return false
	case e.Kind == kindExtent:
		return e.Extent == f.Extent
	}
	return e.Valid == f.Valid && e.Slot == f.Slot
}

// in reports whether the entry's home is that extent.
func (e *entry) in(extent uint64) bool { return e.Kind == kindExtent && e.Extent == extent }

// blocks returns how much of the extent area the entry takes, in blocks.
func (e *entry) blocks() int64 {
	switch e.Kind {
	case kindExtent:
		return placement.BlocksPerChunk
	case kindFrags:
		return int64(blocks(e.Valid))
	}
	return 0
}

// count calls add with what an entry counts for in the usage: its space, and its sealed blocks.
func (e *entry) count(k placement.Key, add func(epoch placement.Key, blocks int64)) {
	add(epochOf(k), e.blocks())
	if e.Sealed != 0 {
		add(sealsOf(k), int64(e.Sealed.Len()))
	}
}

// sealsOf returns the key under which the usage counts the sealed blocks of a key's node.
func sealsOf(k placement.Key) placement.Key {
	return placement.Key{Family: k.Family.Seals(), Node: k.Node}
}
