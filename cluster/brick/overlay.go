package brick

import (
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// overlay holds the fills and repairs that are newer than a block's last unconditional record. A search
// collects them as it goes from the newest record to the oldest. Fills and repairs are conditional: their
// effect depends on the block's state at their position in the journal:
//
//	record    takes effect if the block is       and makes it
//	fill      missing                            the record's data, zeros, sealed or absent
//	repair    present, with the same checksum    the same data, in a readable place
//
// The condition is evaluated only when the block is read or destaged. The order in which records become
// durable therefore does not matter, and recovery reaches the same result. For example, suppose that a block
// is made missing at LSN 5, written at LSN 7 and filled at LSN 9. The write wins, even if it is committed
// after the fill. If the write is abandoned, the fill takes effect.
//
// A fill whose data went to an extent (fillExtent) is unconditional and never part of an overlay.
type overlay struct {
	fill   [placement.BlocksPerChunk]*pendingRecord // the oldest fill that is newer than the block's last unconditional record
	repair [placement.BlocksPerChunk]*pendingRecord // the newest repair
}

// add adds a record to the overlay. Records must be added newest first. A nil overlay is empty. The caller
// holds the shard's lock.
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

// over returns the location of block i after the overlay's records are applied. The argument "below" is its
// location without them. The caller holds the shard's lock.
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

// fromMap looks up the blocks of the mask "left" in a map entry, and returns those that are absent at this
// epoch. The caller holds the shard's lock.
func (o *overlay) fromMap(e *pmap.Entry, left placement.Mask, at *places) placement.Mask {
	gone := left&^(e.Held()|e.Zero) | o.absent(left&e.Missing)
	for i := range at {
		if left>>i&1 == 0 {
			continue
		}
		switch {
		case e.Valid>>i&1 != 0:
			at[i] = o.over(i, place{kind: placeExtent, slot: e.Place(i), sum: e.Sum[i]})
		case e.Sealed>>i&1 != 0:
			at[i] = place{kind: placeSealed, slot: e.Slot[i], sum: e.Sum[i]}
		case e.Missing>>i&1 != 0:
			at[i] = o.over(i, place{kind: placeMissing})
		}
	}
	return gone
}

// absent returns those blocks of m for which the overlay has a fill of type typeFillAbsent. The blocks of m
// must be missing.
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

// effectOn returns the blocks of an entry that a record affects. It implements the rules of overlay for records
// that are applied oldest first.
func (p *pendingRecord) effectOn(e *pmap.Entry) placement.Mask {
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
