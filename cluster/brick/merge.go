package brick

import (
	"syscall"

	"petal/placement"
)

// Where a merge cannot use a move (move.go), it writes the blocks to the parent and then erases them from the
// child. Between the two steps it needs a little extra space, even on a full brick. That space is borrowed
// from the file system's reserve, beyond the brick's capacity. Other records cannot use borrowed extents, so
// they remain available for the next step of the merge.

// Bounds of borrowing, in extents.
const (
	borrowMax  = 16 << 20 / extentSize
	borrowStep = 1 << 20 / extentSize
)

// MergeRoom returns the number of bytes that records with Record.Merge can still use when there is no space
// for other records. It is cheap and does not wait for the drive.
func (b *Brick) MergeRoom() uint64 {
	a := &b.alloc
	more := int64(0)
	if !b.spare.late.Load() { // do not ask a file system that is not responding
		more = a.borrowable()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return uint64(max(0, min(a.slackLocked(), 0)+a.borrowed+more)) * extentSize
}

// borrowable returns how many more extents may be borrowed. The last free space of the file system is left
// for the map.
func (a *allocator) borrowable() int64 {
	avail, _, err := a.fs.Free()
	if err != nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refused {
		return 0
	}
	return max(0, min(borrowMax-a.borrowed, (int64(avail)-2*ballastMin)/extentSize))
}

// borrow reserves an extent for a merge after reserve has failed. It returns syscall.ENOSPC if no more can be
// borrowed.
func (a *allocator) borrow() error {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	for {
		a.mu.Lock()
		ok := a.slackLocked()+a.borrowed >= 1
		if ok {
			a.reserved++
		}
		a.mu.Unlock()
		if ok {
			return nil
		}
		n := min(borrowStep, a.borrowable())
		if n == 0 || a.usedUnknown.Load() {
			return syscall.ENOSPC
		}
		a.addBorrowed(n) // count them before they become free, so that no other record takes them
		got, err := a.growRun(n)
		if a.addBorrowed(got - n); err != nil {
			return err
		}
		if got == 0 {
			return syscall.ENOSPC
		}
	}
}

func (a *allocator) addBorrowed(n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.borrowed += n
}

// repay cancels all borrowing. It is called when the brick has been able to grow without exceeding its
// limits. The borrowed extents are then within the limits too, and become ordinary extents. The caller holds
// growMu.
func (a *allocator) repay() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.borrowed = 0
}

// prefersSlots reports whether the brick is so full that a merge must not turn slots into extents.
func (b *Brick) prefersSlots() bool {
	_, avail, total := b.Space()
	return avail <= total/5+scarceExtents*extentSize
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
	if b.alloc.reserve(1) != nil && b.alloc.borrow() != nil {
		return false
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chunks[p.key]
	if c.reserved {
		b.alloc.unreserve(1)
	}
	c.reserved = true
	return true
}
