package brick

import (
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// fillExtent accepts a fill (see AppendFill) of a whole chunk and writes the data directly to a fresh
// extent, like an extent-write, so that the data is written only once. It returns false if the fill must go
// through the journal.
//
// Other fills are conditional: they affect only the blocks that are still missing, because they must not
// replace newer data. This fill needs no such condition, because the whole chunk is known to be missing at
// the fill's position in the journal:
//
//	before it   the chunk has no open record, the committed records and the map show
//	            only missing blocks, and no discard is in progress
//	meanwhile   no other record of the chunk can enter the journal, because the shard's
//	            lock is held from that check until the fill is appended
//	after it    any write is newer and hides the fill, whichever is durable first
//
// If a crash preserves the fill's record but only part of its extent, recovery undoes the fill for the
// unwritten blocks, which are then missing again.
func (b *Brick) fillExtent(r *Record) bool {
	began, none := b.discards.idle(r.Link, r.Key.Family)
	if !none {
		return false
	}
	s := b.pending.shard(r.Key)
	s.mu.Lock()
	destages, missing := s.destages, s.chunks[r.Key].allMissing(placement.Full)
	s.mu.Unlock()
	var e pmap.Entry
	if !missing || b.pmap.Lookup(r.Key, &e) != nil {
		return false // not all blocks are missing, or the lookup failed; the fill then goes through the journal, and the destager reports the error
	}
	b.discards.RLock() // a discard that begins now enters the journal after this fill
	defer b.discards.RUnlock()
	if b.discards.began != began || !b.appendExtent(r, s, destages, e.Missing) {
		return false
	}
	b.queueWrites(r)
	return true
}

// appendExtent is the part of fillExtent that needs the shard's lock. The argument "missing" holds the blocks
// that are missing according to the map, and "destages" is the value of s.destages from before the caller
// read the map.
func (b *Brick) appendExtent(r *Record, s *pendingShard, destages uint64, missing placement.Mask) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.destages != destages || !s.chunks[r.Key].allMissing(missing) {
		return false
	}
	x, ok := b.alloc.TakeFor(r.Key, r.Ahead, false)
	if !ok {
		return false
	}
	r.ownType = typeFillExtent
	p := b.newPendingRecord(r, false)
	p.extent = x
	c := s.get(r.Key)
	c.addOpen(p)
	c.extentWrites++
	b.pending.holdBuffer(p, r.Buf)
	b.encode(r, p)
	b.journal.Append(&r.Record)
	return true
}

// allMissing reports whether the chunk has no open records and all its blocks are missing. The argument
// "below" holds the blocks that are missing according to the map. c is nil if the chunk is not in the index.
// The caller holds the shard's lock.
func (c *pendingChunk) allMissing(below placement.Mask) bool {
	if c == nil {
		return below == placement.Full
	}
	left := placement.Full
	for p := c.newest; p != nil; p = p.older {
		switch {
		case p.typ == typeMissing:
			left &^= p.mask
		case p.typ != typeMarks && p.mask&left != 0:
			return false
		}
	}
	return c.open == nil && left&^below == 0
}
