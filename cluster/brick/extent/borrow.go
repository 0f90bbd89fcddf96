package extent

import "syscall"

// Where a merge cannot use a move (brick/move.go), it writes the blocks to the parent and then erases them from the
// child. Between the two steps it needs a little extra space, even on a full brick. That space is borrowed
// from the file system's reserve, beyond the brick's capacity. Other records cannot use borrowed extents, so
// they remain available for the next step of the merge.

// Bounds of borrowing, in extents.
const (
	borrowMax  = 16 << 20 / Size
	borrowStep = 1 << 20 / Size
)

// MergeRoom returns the number of bytes that Borrow can still reserve.
func (a *Allocator) MergeRoom() uint64 {
	more := int64(0)
	if !a.meter.late.Load() { // do not ask a file system that is not responding
		more = a.borrowable()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return uint64(max(0, min(a.slackLocked(), 0)+a.borrowed+more)) * Size
}

// borrowable returns how many more extents may be borrowed. The last free space of the file system is left
// for the map.
func (a *Allocator) borrowable() int64 {
	avail, _, err := a.fs.Free()
	if err != nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refused {
		return 0
	}
	return max(0, min(borrowMax-a.borrowed, (int64(avail)-2*BallastMin)/Size))
}

// Borrow reserves an extent for a merge after Reserve has failed. It returns syscall.ENOSPC if no more can be
// borrowed.
func (a *Allocator) Borrow() error {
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

func (a *Allocator) addBorrowed(n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.borrowed += n
}

// repay cancels all borrowing. It is called when the brick has been able to grow without exceeding its
// limits. The borrowed extents are then within the limits too, and become ordinary extents. The caller holds
// growMu.
func (a *Allocator) repay() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.borrowed = 0
}
