package brick

import (
	"petal/cluster/brick/extent"
	"petal/placement"
)

// MergeRoom returns the number of bytes that records with Record.Merge can still use when there is no space
// for other records. It is cheap and does not wait for the drive.
func (b *Brick) MergeRoom() uint64 { return b.alloc.MergeRoom() }

// prefersSlots reports whether the brick is so full that a merge must not turn slots into extents.
func (b *Brick) prefersSlots() bool {
	_, avail, total := b.Space()
	return avail <= total/5+scarceExtents*extent.Size
}

// mergesIntoSlots reports whether a chunk that would normally get an extent takes slots instead, because a
// merge wrote it and the brick is nearly full. The blocks may have come from slots, and an extent would take
// several times their space. The argument "alone" is true if the plan includes all pending records of the
// chunk. If the chunk takes slots and has further pending records, mergesIntoSlots reserves an extent for those
// records.
func (b *Brick) mergesIntoSlots(p *chunkPlan, alone bool) bool {
	if !p.records[0].merge || p.after.Valid == placement.Full {
		return false
	}
	if !b.prefersSlots() {
		return false
	}
	if alone {
		return true
	}
	if b.alloc.Reserve(1) != nil && b.alloc.Borrow() != nil {
		return false
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chunks[p.key]
	if c.reserved {
		b.alloc.Unreserve(1)
	}
	c.reserved = true
	return true
}
