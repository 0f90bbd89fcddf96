package brick

import "petal/placement"

// overlay holds the conditional records above a block. Whether a fill or a repair takes effect
// depends on what the block is at that place in the journal:
//
//	record    takes effect if the block is    and makes it
//	fill      missing                         what the record holds, zeros, sealed, or absent
//	repair    here, with the same checksum    the same, in a place that can be read
//
// The condition is checked when the block is read or destaged, and never earlier. So it does not
// matter in which order records become durable, and recovery has the same result.
//
// A fill whose data went to an extent (fillExtent) needs no condition and is not part of an
// overlay.
//
//	example: missing(5)  write(7)  fill(9)     the write counts, even if it is
//	                                           committed after the fill; if it is
//	                                           abandoned, the fill does
type overlay struct {
	fill   [placement.BlocksPerChunk]*pendingRecord // the oldest fill above the block
	repair [placement.BlocksPerChunk]*pendingRecord // the newest repair
}

// add puts a record into the overlay. Records come newest first. A nil overlay is empty. The
// shard's lock is held.
func (o *overlay) add(p *pendingRecord, m placement.Mask) *overlay {
	if p.typ == typeMarks || m == 0 {
		return o
	}
	if o == nil {
		o = new(overlay)
	}
	for i := range o.fill {
		switch {
		case m>>i&1 == 0:
		case p.typ == typeRepair:
			if o.repair[i] == nil {
				o.repair[i] = p
			}
		default:
			o.fill[i] = p
		}
	}
	return o
}

// over returns where block i is, given where it is below the overlay. The shard's lock is held.
func (o *overlay) over(i int, below place) place {
	if o == nil {
		return below
	}
	if f := o.fill[i]; f != nil && below.kind == placeMissing {
		below = f.place(i)
	}
	if r := o.repair[i]; r != nil && below.kind > placeMissing && r.sums()[rank(r.mask, i)] == below.sum {
		if below.buf != nil {
			below.buf.Release()
		}
		return r.place(i)
	}
	return below
}

// fromMap looks up the blocks of left in the map's entry, and returns those that are not there
// either. The shard's lock is held.
func (o *overlay) fromMap(e *entry, left placement.Mask, at *places) placement.Mask {
	gone := left&^(e.held()|e.Zero) | o.absent(left&e.Missing)
	for i := range at {
		if left>>i&1 == 0 {
			continue
		}
		switch {
		case e.Valid>>i&1 != 0:
			at[i] = o.over(i, place{kind: placeDisk, slot: e.place(i), sum: e.Sum[i]})
		case e.Sealed>>i&1 != 0:
			at[i] = place{kind: placeSealed, slot: e.Slot[i], sum: e.Sum[i]}
		case e.Missing>>i&1 != 0:
			at[i] = o.over(i, place{kind: placeMissing})
		}
	}
	return gone
}

// absent returns the blocks of m that a fill makes absent if they are missing below.
func (o *overlay) absent(m placement.Mask) (gone placement.Mask) {
	if o == nil {
		return 0
	}
	for i, f := range o.fill {
		if m>>i&1 != 0 && f != nil && f.typ == typeFillAbsent {
			gone |= 1 << i
		}
	}
	return gone
}

// effect returns the blocks of an entry for which a record takes effect. It applies the rules of
// overlay from the oldest record to the newest.
func (e *entry) effect(p *pendingRecord) placement.Mask {
	switch p.typ {
	case typeMarks:
		return 0
	case typeFill, typeFillZero, typeFillAbsent, typeFillSeal:
		return p.mask & e.Missing
	case typeRepair:
		m := p.mask & e.Valid
		for i := range e.Sum {
			if m>>i&1 != 0 && e.Sum[i] != p.sums()[rank(p.mask, i)] {
				m &^= 1 << i
			}
		}
		return m
	}
	return p.mask
}
