package brick

import (
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// moveBytes is the size with which a move is counted towards batchBytes. It is the most that a move copies between two
// extents.
const moveBytes = placement.ChunkSize / 2

// collectMoves extends the batch with the moves that chooseChunks has found. It skips a move whose chunk has
// older pending records in either epoch. It adds two plans for each move: the parent's, and then the child's.
// The batch has no other plans for these keys, because collect stops at a move.
func (d *destager) collectMoves(b *Brick, before journal.LSN) {
	for _, move := range d.moves {
		s := b.pending.shard(move.key)
		s.mu.Lock()
		if !move.relocating && move.origin() < before && s.isOldest(move) && s.isOldest(move.twin) {
			s.destages++
			parent, child := d.addPlan(move.key), d.addPlan(move.twin.key)
			parent.records, child.records, parent.child = append(parent.records, move), append(child.records, move.twin), child
		}
		s.mu.Unlock()
	}
	clear(d.moves)
	d.moves = d.moves[:0]
}

// isOldest reports whether a committed, durable record precedes all other records of its chunk. The caller holds
// s.mu.
func (s *pendingShard) isOldest(p *pendingRecord) bool {
	for q := s.chunks[p.key].open; q != nil; q = q.older {
		if !q.isAfter(p.origin()) {
			return false
		}
	}
	return p.older == nil
}

// movePlan plans the destage of a move. It extends the plan of the parent epoch, which refers to the plan of the child.
type movePlan struct {
	*chunkPlan
	b *Brick
}

// plan computes the entries of both epochs after a move, and queues the blocks that must be copied.
func (m movePlan) plan() error {
	child, e := &m.child.before, &m.after
	if err := m.lookUp(m.b.pmap); err != nil {
		return err
	}
	if err := m.child.lookUp(m.b.pmap); err != nil {
		return err
	}
	// The move is planned as usual even if its family was dropped, because destaging the drop erases the entries.
	m.dropped, m.child.dropped = m.b.HasDropped(m.key), m.b.HasDropped(m.key)
	moved := m.records[0].mask & (child.Held() | child.Zero)
	*e = pmap.Entry{
		Valid:   m.before.Valid&^moved | child.Valid&moved,
		Zero:    m.before.Zero&^moved | child.Zero&moved,
		Missing: m.before.Missing&^moved | child.Missing&moved,
		Sealed:  m.before.Sealed&^moved | child.Sealed&moved,
	}
	for i := range (e.Valid | e.Sealed).All() {
		from := &m.before
		if moved>>i&1 != 0 {
			from = child
		}
		if e.Sum[i], e.Slot[i] = from.Sum[i], from.Slot[i]; e.Valid>>i&1 != 0 {
			e.Slot[i] = from.Place(i)
		}
	}
	if err := m.place(e.Valid&^moved, e.Valid&moved); err != nil {
		return err
	}
	if e.Kind == pmap.KindExtent {
		m.queueCopies()
	}
	m.freeUnused(e)
	m.child.freeUnused(e)
	m.b.alloc.CloseFrags(epochOf(m.child.key))
	return nil
}

// place chooses where the parent's blocks are stored after a move. The mask "kept" holds the valid
// blocks that come from the parent, and "moved" holds those from the child. If either epoch has an extent,
// the parent gets the extent that already holds more of these blocks. Otherwise the parent takes over the
// slots. If that would give the parent more than extent.FragsMax slots and the brick has room, the parent gets a new
// extent instead.
func (m movePlan) place(kept, moved placement.Mask) (err error) {
	parent, child, e := &m.before, &m.child.before, &m.after
	if parent.Kind != pmap.KindExtent {
		kept = 0
	}
	if child.Kind != pmap.KindExtent {
		moved = 0
	}
	switch {
	case e.Valid == 0:
		if e.Kind = pmap.KindZero; root(m.key) {
			e.Zero = 0
		}
	case moved.Len() > kept.Len():
		e.Kind, e.Extent = pmap.KindExtent, child.Extent
	case kept != 0:
		e.Kind, e.Extent = pmap.KindExtent, parent.Extent
	case e.Valid.Len() > extent.FragsMax && !m.b.prefersSlots() && m.b.alloc.Reserve(1) == nil:
		e.Kind = pmap.KindExtent
		e.Extent, err = m.b.takeExtent(true)
	default:
		e.Kind = pmap.KindFrags
	}
	return err
}

// queueCopies queues the blocks that are not in the parent's new extent yet. On entry, m.after.Slot holds the
// present location of each valid block.
func (m movePlan) queueCopies() {
	e := &m.after
	var copies placement.Mask
	for i := range e.Valid.All() {
		if e.Slot[i] != e.Place(i) {
			if m.copyFrom == nil {
				m.copyFrom = new(places)
			}
			m.copyFrom[i] = place{kind: placeExtent, slot: e.Slot[i], sum: e.Sum[i]}
			copies |= 1 << i
		}
		e.Slot[i] = 0
	}
	m.b.destager.need(m.b, m.chunkPlan, copies)
}

// freeUnused frees the extent or the slots of the plan's old entry, except for those that the parent uses after
// the move.
func (p *chunkPlan) freeUnused(parent *pmap.Entry) {
	if p.before.Kind == pmap.KindExtent && !parent.In(p.before.Extent) {
		p.freed = append(p.freed, extent.Freed{Extent: p.before.Extent, Punch: true})
	}
	for i := range p.before.Valid.All() {
		if p.before.Kind == pmap.KindFrags && (parent.Valid>>i&1 == 0 || parent.Place(i) != p.before.Slot[i]) {
			p.slots = append(p.slots, p.before.Slot[i])
		}
	}
}
