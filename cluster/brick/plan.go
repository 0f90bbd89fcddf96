package brick

import (
	"math/bits"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/cluster/slab"
	"petal/placement"
)

// chunkPlan describes the changes that a destage batch makes to one chunk.
type chunkPlan struct {
	key           placement.Key
	records       []*pendingRecord // oldest first
	before, after pmap.Entry
	lookedUp      bool // before has been read from the map
	src           [placement.BlocksPerChunk]source
	bufs          []*slab.Buf // references to the buffers of records, nil where a record has none
	freed         []extent.Freed
	slots         []extent.Slot // freed slots
	temp          []*slab.Buf
	touched       placement.Mask // blocks that records changed
	dropped       bool           // the chunk's family or epoch was dropped, so nothing is kept
	child         *chunkPlan     // for a move: the plan of the child epoch
	copyFrom      *places        // for a move: the locations of the blocks that are copied

	// See unreadable.go.
	postponed bool           // the plan waits for blocks in the journal
	lost      placement.Mask // blocks in the journal that are given up
	divided   bool           // the chunk is stored in slots, because a block could not be copied to its extent
}

// source locates the data of a block that is to be destaged.
type source struct {
	rec  *pendingRecord // nil if the block is copied within the data files
	rank int            // index of the block in buf, or else in the record
	buf  *slab.Buf      // nil if the data is not in memory
}

// blockWrite is the write of one block to its extent or slot.
type blockWrite struct {
	to   extent.Slot
	data []byte
}

// retainBuffers takes references to the records' buffers for the life of the plan. The caller holds the
// shard's lock.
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

// lookUp reads the chunk's present entry, unless a worker has already done so.
func (p *chunkPlan) lookUp(m *pmap.Map) error {
	if p.lookedUp {
		return nil
	}
	err := m.Lookup(p.key, &p.before)
	p.lookedUp = err == nil
	return err
}

// applyRecords computes the chunk's new entry, except for the places of its blocks, and requests the data that is only
// in the journal. It allocates nothing, so the plan can still be dropped.
func (p *chunkPlan) applyRecords(b *Brick) error {
	if p.records[0].twin != nil {
		return nil // a move has no data in the journal
	}
	if err := p.lookUp(b.pmap); err != nil {
		return err
	}
	p.after = p.before
	for i, r := range p.records {
		p.apply(r, p.bufs[i])
	}
	if p.dropped = b.HasDropped(p.key); p.dropped {
		p.after.Valid, p.after.Zero, p.after.Missing, p.after.Sealed, p.src = 0, 0, 0, 0, [placement.BlocksPerChunk]source{}
	}
	var absent placement.Mask
	for i := range p.src {
		if s := &p.src[i]; s.rec != nil && s.buf == nil {
			absent |= 1 << i
		}
	}
	b.destager.need(b, p, absent)
	return nil
}

// plan chooses the places of the chunk's blocks, and requests the blocks that must be copied there from the data files.
func (b *Brick) plan(p *chunkPlan) error {
	switch {
	case p.child != nil:
		return movePlan{p, b}.plan()
	case p.records[0].isTwin():
		return nil // it was planned with the parent
	}
	if err := b.choosePlace(p); err != nil {
		return err
	}
	if p.before.Kind == pmap.KindFrags && p.after.Kind == pmap.KindExtent {
		b.destager.need(b, p, p.before.Valid&^p.touched)
	}
	return nil
}

// apply applies one record to the entry and notes the source of its data. It does not allocate space.
func (p *chunkPlan) apply(r *pendingRecord, buf *slab.Buf) {
	e := &p.after
	m := r.effectOn(e)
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
		e.Seal(r.seals, m)
	case typeFillAbsent, typeErase:
	default:
		e.Valid |= m
	}
	if r.typ.extent() {
		if e.Kind == pmap.KindExtent && !p.before.In(e.Extent) {
			p.freed = append(p.freed, extent.Freed{Extent: e.Extent, Punch: false}) // the extent of an earlier extent-write
		}
		e.Kind, e.Extent = pmap.KindExtent, r.extent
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

// choosePlace decides where the chunk's blocks will be stored, and which extents and slots that frees.
func (b *Brick) choosePlace(p *chunkPlan) (err error) {
	e := &p.after
	switch {
	case e.Valid == 0:
		if e.Kind == pmap.KindExtent && !p.before.In(e.Extent) {
			p.freed = append(p.freed, extent.Freed{Extent: e.Extent, Punch: true})
		}
		e.Kind, e.Extent = pmap.KindZero, 0
		if root(p.key) {
			e.Zero = 0 // there is no older epoch whose data the zeros would hide
		}
	case e.Kind != pmap.KindExtent:
		if err = b.allocateBlocks(p); err != nil {
			return err
		}
	}
	if p.before.Kind == pmap.KindExtent && !e.In(p.before.Extent) {
		p.freed = append(p.freed, extent.Freed{Extent: p.before.Extent, Punch: e.Kind == pmap.KindZero})
	}
	for i := range e.Slot {
		kept := e.Kind == pmap.KindFrags && e.Valid>>i&1 != 0
		if p.before.Kind == pmap.KindFrags && p.before.Valid>>i&1 != 0 && !kept {
			p.slots = append(p.slots, p.before.Slot[i])
		}
		if !kept && e.Sealed>>i&1 == 0 {
			e.Slot[i] = 0
		}
	}
	return nil
}

// allocateBlocks allocates space for the valid blocks of a chunk that has no extent: slots for a few blocks,
// and otherwise an extent.
//
// If the chunk has pending records that are not in the plan, it always gets an extent, except in a merge. The
// reason is that the chunk has only one reservation, which is used up here. With an extent, the later records
// can be written in place and need no further space.
func (b *Brick) allocateBlocks(p *chunkPlan) error {
	e := &p.after
	unplaced := e.Valid
	if p.before.Kind == pmap.KindFrags {
		unplaced &^= p.before.Valid
		// Restore the slots. If one record of the plan sealed a block and a later record wrote the block again,
		// Slot[i] holds the seal instead of the block's slot.
		for i := range (e.Valid & p.before.Valid).All() {
			e.Slot[i] = p.before.Slot[i]
		}
	}
	if unplaced == 0 {
		return nil // the reservation stays for later records
	}
	alone, reserved := b.takeReservation(p)
	if (!alone || blocks(e.Valid) > extent.FragsMax) && !b.mergesIntoSlots(p, alone) {
		x, err := b.takeExtent(reserved)
		if err != nil {
			p.undoAllocation(b, 0, reserved)
		}
		e.Kind, e.Extent = pmap.KindExtent, x
		return err
	}
	epoch := epochOf(p.key)
	for all := unplaced; unplaced != 0; unplaced &= unplaced - 1 {
		s, ok := b.alloc.TakeSlot(epoch)
		if !ok && p.records[0].merge {
			s, ok = b.alloc.TakeGap()
		}
		if !ok {
			x, err := b.takeExtent(reserved)
			if err != nil {
				p.undoAllocation(b, all&^unplaced, reserved)
				return err
			}
			reserved = false
			b.alloc.OpenFrags(epoch, x)
			s, _ = b.alloc.TakeSlot(epoch)
		}
		e.Slot[bits.TrailingZeros16(uint16(unplaced))] = s
	}
	e.Kind = pmap.KindFrags
	if reserved {
		b.alloc.Unreserve(1)
	}
	return nil
}

// takeReservation takes over the chunk's reservation, if there is one. The result "alone" is true if the plan
// includes all pending records of the chunk.
func (b *Brick) takeReservation(p *chunkPlan) (alone, reserved bool) {
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chunks[p.key]
	reserved, c.reserved = c.reserved, false
	return c.hasOnly(len(p.records)), reserved
}

// takeExtent takes an extent. If none is free, it flushes the map to release the resting extents. If that does
// not help, it asks the file system to allocate space for the reserved extents. If that fails too, it returns
// errNoExtent, and later calls in the same batch skip both steps.
func (b *Brick) takeExtent(reserved bool) (uint64, error) {
	a, starved := &b.alloc, &b.destager.starved
	x, ok := a.Take(reserved)
	if !ok && !starved.inBatch {
		if extents, slots := a.Resting(); extents+slots > 0 {
			if err := b.flushMap(); err != nil {
				return 0, err
			}
		}
		x, ok = a.Take(reserved)
	}
	if !ok && !starved.inBatch {
		if err := a.BackSlack(1); err != nil {
			return 0, err
		}
		x, ok = a.Take(reserved)
	}
	if !ok {
		starved.inBatch = true
		return 0, errNoExtent
	}
	return x, nil
}

// root reports whether the key's epoch has no parent. The epochs of shards never have one.
func root(k placement.Key) bool { return k.Node == 1 || k.Family.IsShards() }

// countUsage calls add with the entry's contributions to the usage: its space and its sealed blocks.
func countUsage(e *pmap.Entry, k placement.Key, add func(epoch placement.Key, blocks int64)) {
	add(epochOf(k), e.Blocks())
	if n := e.SealedBlocks(k); n != 0 {
		add(sealsOf(k), n)
	}
}

// sealsOf returns the key under which the usage counts the sealed blocks of a key's epoch.
func sealsOf(k placement.Key) placement.Key {
	return placement.Key{Family: k.Family.Seals(), Node: k.Node}
}
