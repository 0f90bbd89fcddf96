package extent

// Counts holds the numbers of an allocator's data files and extents.
type Counts struct {
	Files    int
	Used     int64 // including the resting ones; an estimate while the scan is deferred
	Free     int64
	Reserved int64
}

// Counts returns the present numbers.
func (a *Allocator) Counts() Counts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return Counts{len(a.files), a.used, a.free, a.reserved}
}

// Space returns the bytes that are used or reserved, and the bytes that can still be reserved.
func (a *Allocator) Space() (used, avail uint64) {
	a.mu.Lock()
	taken := a.used - int64(len(a.resting)) + a.reserved
	free := a.free + int64(len(a.resting)) - a.reserved
	room, refused, borrowed := a.limit-a.used-a.free, a.refused, a.borrowed
	a.mu.Unlock()
	room = min(room, a.meter.get(a)/Size)
	if refused || room <= 0 {
		free -= borrowed
	} else {
		free += room
	}
	used = uint64(max(0, taken)) * Size
	avail = uint64(max(0, free)) * Size
	return used, avail
}

// Ceiling returns the size of the file system or the brick's limit, whichever was less when the brick was opened, in bytes.
func (a *Allocator) Ceiling() uint64 { return a.ceiling }

// The resting extents may take one of restingParts parts of the room to grow, and at most restingMax extents.
const (
	restingParts = 32
	restingMax   = giveBackMax
)

// MayKeepResting reports whether space is so ample that the resting extents can wait for a later flush. The space of
// unmapped data does not wait, because the administrator expects it back in the file system.
func (a *Allocator) MayKeepResting() bool {
	room := a.roomToGrow()
	a.mu.Lock()
	defer a.mu.Unlock()
	if room < AmpleBytes || int64(len(a.resting)) >= min(room/Size/restingParts, restingMax) {
		return false
	}
	unmapped := 0
	for _, r := range a.resting {
		if r.Punch {
			unmapped++
		}
	}
	return unmapped <= Step
}
