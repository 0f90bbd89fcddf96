package brick

import (
	"math/bits"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// find locates the blocks of op. At each epoch of the lineage it searches the pending records and then the
// map. Epochs without pending records share one map lookup.
//
// The two lookups at an epoch must be consistent. Otherwise a reader could see only some blocks of a record
// that was committed and destaged between them. The destager increments pendingShard.destages before it
// changes the map. If that count is the same after both lookups, they are consistent; otherwise they are
// repeated.
//
// Each epoch is searched slightly later than its child. Between these two searches, a host may write a block in
// the child. A merge may then zero that block in the parent, because the new write hides it. The search would
// return zeros, which were never the block's contents. If a block reads as zeros at an older epoch, find
// therefore searches again, until two consecutive searches agree.
func (b *Brick) find(op *ReadOp, at *places) error {
	if err := b.findOnce(op, at); err != nil || len(op.Lineage) == 1 {
		return err
	}
	for before := placement.Mask(0); ; {
		zeros := at.ofKind(placeZero) & placement.Span(op.First, op.Count) &^ at.atEpoch(op.Lineage[0])
		if zeros&^before == 0 {
			return nil
		}
		before = zeros
		at.release()
		if err := b.findOnce(op, at); err != nil {
			return err
		}
	}
}

func (b *Brick) findOnce(op *ReadOp, at *places) (err error) {
	all := placement.Span(op.First, op.Count)
	want := all
	key := op.key()
	*at = places{}
	rest, busy := op.Lineage, 1
	if len(rest) > 1 {
		busy = b.pending.busy(key, rest)
	}
	for want != 0 && busy > 0 {
		key.Node, rest = rest[0], rest[1:]
		left, err := b.findAt(key, want, at, op.noWait)
		if err != nil {
			at.release()
			return err
		}
		at.found(key.Node, want&^left)
		want = left
		if busy--; busy == 0 && want != 0 && len(rest) > 0 {
			busy = b.pending.busy(key, rest) // a merge may have moved blocks to an older epoch meanwhile
		}
	}
	if want != 0 && len(rest) > 0 {
		if want, err = b.findInMap(key, rest, want, at, op.noWait); err != nil {
			at.release()
			return err
		}
	}
	at.found(op.Lineage[len(op.Lineage)-1], want) // these read as zeros
	op.Missing = at.ofKind(placeMissing) & all
	at.seals(&op.Seals)
	if op.Raw {
		op.Zero, op.Absent = at.ofKind(placeZero)&all&^want, want
	}
	return nil
}

// found records the epoch at which the blocks of m were found.
func (at *places) found(epoch placement.Epoch, m placement.Mask) {
	for ; m != 0; m &= m - 1 {
		at[bits.TrailingZeros16(uint16(m))].epoch = epoch
	}
}

// busy returns how many epochs at the start of lineage must be searched in the pending index. That is the
// length of the shortest prefix that includes every epoch in which the chunk has committed records.
func (x *pendingIndex) busy(k placement.Key, lineage []placement.Epoch) (n int) {
	s := x.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, epoch := range lineage {
		k.Node = epoch
		if c := s.chunks[k]; c != nil && c.newest != nil {
			n = i + 1
		}
	}
	return n
}

// findInMap looks up blocks at epochs that had no pending records a moment ago, and returns the blocks that
// none of them has. A record that was committed since then is seen entirely or not at all, because it belongs
// to a single epoch. With noWait, it returns pmap.ErrNotInMemory instead of reading the map.
func (b *Brick) findInMap(k placement.Key, lineage []placement.Epoch, want placement.Mask, at *places, noWait bool) (placement.Mask, error) {
	err := b.pmap.LookupChain(k, lineage, noWait, func(epoch placement.Epoch, e *pmap.Entry) (more bool) {
		var none *overlay
		left := none.fromMap(e, want, at)
		at.found(epoch, want&^left)
		want = left
		return want != 0
	})
	return want, err
}

// ofKind returns the blocks that were found in a kind of place.
func (at *places) ofKind(k placeKind) (m placement.Mask) {
	for i := range at {
		if at[i].kind == k {
			m |= 1 << i
		}
	}
	return m
}

// findAt searches one epoch, and returns the blocks that must be looked up at older epochs. With noWait, it returns
// pmap.ErrNotInMemory instead of reading the map.
func (b *Brick) findAt(key placement.Key, want placement.Mask, at *places, noWait bool) (placement.Mask, error) {
	s := b.pending.shard(key)
	for {
		search := pendingSearch{left: want}
		s.mu.Lock()
		move, destages := search.from(s.newest(key), at), s.destages
		s.mu.Unlock()
		if move != nil && noWait {
			return 0, pmap.ErrNotInMemory
		}
		if move != nil {
			at.forget(want)
			return s.findMoved(b.pmap, key, want, at)
		}
		if search.left == 0 {
			return search.gone, nil
		}
		var e pmap.Entry
		if noWait {
			if !b.pmap.Cached(key, &e) {
				return 0, pmap.ErrNotInMemory
			}
		} else if err := b.pmap.Lookup(key, &e); err != nil {
			return 0, err
		}
		s.mu.Lock()
		stable := s.destages == destages
		if stable {
			search.gone |= search.above.fromMap(&e, search.left, at)
		}
		s.mu.Unlock()
		if stable {
			return search.gone, nil
		}
		at.forget(want)
	}
}

// pendingSearch is the state of a search in the pending records of a chunk.
type pendingSearch struct {
	left  placement.Mask // blocks that are not found yet
	gone  placement.Mask // blocks that are absent at this epoch
	above *overlay       // newer fills and repairs, to be applied to the blocks in left when they are found
}

// from searches p and the older records of its chunk. If it reaches a move that includes any block in x.left,
// it stops and returns that move. The caller holds the shard's lock.
func (x *pendingSearch) from(p *pendingRecord, at *places) (move *pendingRecord) {
	for ; p != nil && x.left != 0; p = p.older {
		hit := x.left & p.mask
		if p.typ == typeMove && hit != 0 {
			return p
		}
		if !p.typ.hides() {
			x.above = x.above.add(p, hit)
			continue
		}
		for i := range at {
			if hit>>i&1 != 0 {
				at[i] = x.above.over(i, p.place(i))
			}
		}
		if p.typ == typeMissing {
			x.gone |= x.above.absent(hit)
		} else if p.typ == typeErase {
			x.gone |= hit
		}
		x.left &^= hit
	}
	return nil
}

// place returns the location of block i of a pending record. The caller holds the shard's lock.
func (p *pendingRecord) place(i int) place {
	switch p.typ {
	case typeZero, typeFillZero, typeFillAbsent, typeErase:
		return place{kind: placeZero}
	case typeMissing:
		return place{kind: placeMissing}
	case typeSeal, typeFillSeal:
		return place{kind: placeSealed, slot: extent.Slot(p.seals.Seal[i]), sum: p.seals.Sum[i]}
	}
	k := rank(p.mask, i)
	switch {
	case p.buf != nil:
		return place{kind: placeMemory, buf: p.buf.Retain(), rank: k, sum: p.sums()[k]}
	case p.typ.extent():
		return place{kind: placeExtent, slot: extent.Slot(p.extent<<4 | uint64(i)), sum: p.sums()[k]}
	}
	return place{kind: placeJournal, pos: p.pos, rank: k, sum: p.sums()[k]}
}

func block(b []byte, i int) []byte {
	return b[i*placement.BlockSize : (i+1)*placement.BlockSize]
}

func (at *places) seals(s *placement.Seals) {
	s.Mask = 0
	for i := range at {
		if at[i].kind == placeSealed {
			s.Set(i, placement.Seal(at[i].slot), at[i].sum)
		}
	}
}
