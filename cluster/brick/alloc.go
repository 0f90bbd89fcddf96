package brick

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"petal/journal/vfs"
	"petal/placement"
)

// Sizes of the extent area.
const (
	extentSize     = placement.ChunkSize
	fileBytes      = 1 << 30
	extentsPerFile = fileBytes / extentSize // 16384
	fileWords      = extentsPerFile / 64
	stepExtents    = 64 << 20 / extentSize // extents that one request to the file system allocates
	filesMax       = maxExtent/extentsPerFile + 1
)

// allocator manages the 64 KiB extents of the files in data/. An extent is in one of four states:
//
//	unbacked --grow()--> free --take()--> used --rest()--> resting --release()--> free
//	    ^                                                    |
//	    '----------------------- punched --------------------'
//
// An unbacked extent is a hole in its file, or its file does not exist yet. A free extent has been allocated
// with fallocate, so a write to it cannot run out of space. A used extent is referenced by the map or by a
// pending record. A resting extent is unreferenced, but a crash could restore an older map that references
// it; it becomes free after the next map flush.
//
// The states are not stored. Open marks the extents that the map or the journal references as used, and
// returns the space of all others to the file system.
//
// Space is reserved before a record is journalled. A reservation names no particular extent; it only
// guarantees that enough extents are free or resting. The destager later exchanges the reservation for an
// extent.
type allocator struct {
	fs         vfs.FS
	limit      int64 // maximum number of extents that this brick may hold (used, free and resting)
	ballast    ballast
	grower     grower
	growMu     sync.Mutex // serializes grow and punch; taken before mu
	punchLater bool       // set during Open if the call of punchUnused is postponed; punchInBackground then makes that call

	mu             sync.Mutex
	growStep       int64 // extents to request from the file system in one call
	refused        bool  // the last request failed, even for a single extent
	files          []*dataFile
	open           openFiles
	used           int64
	free           int64 // backed (allocated by the file system), unused and not resting
	reserved       int64 // for records that are not destaged yet
	borrowed       int64 // extents taken from the file system's reserve for merges; other records must leave this many extents free
	leastUnclaimed int64 // lowest value of unclaimed() since the last call of giveBack
	resting        []restingExtent
	frags          fragTable
	rows           rowTable
	dirtyFiles     []*dataFile // files with changes that are not in the map's inventory yet

	usedUnknown atomic.Bool // the map has not been read yet, so it is unknown which extents are used
	deferred    deferredScan
}

type restingExtent struct {
	extent uint64
	punch  bool
}

// dataFile is the allocation state of one 1 GiB data file.
type dataFile struct {
	index       int
	free        int // number of bits in backed &^ used
	used        [fileWords]uint64
	backed      [fileWords]uint64
	mapped      [fileWords]uint64                  // referenced by the map; a subset of used
	classes     [fileGroups]uint8                  // see rowTable
	slots       [filePieces]*[pieceExtents]slotUse // slot usage of frag extents; nil if the piece has none
	dirtyPieces uint32                             // one bit for each piece (see inventory.go) that has changed since the inventory was written
}

func dataName(i int) string { return fmt.Sprintf("data/%08x", i) }

// file returns the data file of an extent, or nil if there is none.
func (a *allocator) file(extent uint64) *dataFile {
	a.mu.Lock()
	defer a.mu.Unlock()
	if i := extent / extentsPerFile; i < uint64(len(a.files)) {
		return a.files[i]
	}
	return nil
}

func bit(extent uint64) (word int, mask uint64) {
	i := extent % extentsPerFile
	return int(i / 64), 1 << (i % 64)
}

// claim marks an extent as used because a journal record of chunk k references it. It is called during Open,
// and returns false if the extent was already used.
func (a *allocator) claim(extent uint64, k placement.Key) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if extent/extentsPerFile >= uint64(len(a.files)) {
		return false, corrupt("journal", "refers to extent %d, but there are only %d data files", extent, len(a.files))
	}
	if a.deferred.claims != nil {
		if _, ok := a.deferred.claims[extent]; ok {
			return false, nil
		}
		a.deferred.claims[extent] = k
		return true, nil
	}
	return a.markUsed(extent), nil
}

// markUsed marks an extent as used, and returns false if it already was. The caller holds a.mu.
func (a *allocator) markUsed(extent uint64) bool {
	d := a.files[extent/extentsPerFile]
	w, m := bit(extent)
	if d.used[w]&m != 0 {
		return false
	}
	if d.backed[w]&m != 0 {
		d.free--
		a.free--
	}
	d.used[w] |= m
	d.backed[w] |= m
	a.used++
	a.rows.update(d, extent)
	return true
}

// reserve sets n extents aside for records. It asks the file system for more space if necessary, and returns
// syscall.ENOSPC if there is none.
func (a *allocator) reserve(n int64) error {
	for {
		if a.tryReserve(n) {
			return nil
		}
		if grew, err := a.grow(n, true); err != nil {
			return err
		} else if !grew {
			return syscall.ENOSPC
		}
	}
}

// tryReserve reserves n extents if that many are backed, and reports whether it did.
func (a *allocator) tryReserve(n int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	ok := a.slackLocked() >= n
	if ok {
		a.reserved += n
		a.leastUnclaimed = min(a.leastUnclaimed, a.unclaimedLocked())
		a.grower.observe(a.unclaimedLocked())
	}
	return ok
}

// forceReserve reserves n extents without checking for space. It is for records that have already been
// accepted, for example before a restart.
func (a *allocator) forceReserve(n int64) {
	a.mu.Lock()
	a.reserved += n
	a.mu.Unlock()
}

func (a *allocator) unreserve(n int64) {
	a.mu.Lock()
	a.reserved -= n
	a.mu.Unlock()
}

// slack returns how many extents could be reserved without asking the file system for more space.
func (a *allocator) slack() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.slackLocked()
}

func (a *allocator) slackLocked() int64 {
	return a.unclaimedLocked() + int64(len(a.resting)) - a.borrowed
}

// unclaimed returns the number of free extents that are not reserved. Unlike slack, it omits resting extents,
// so it may be negative.
func (a *allocator) unclaimed() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unclaimedLocked()
}

func (a *allocator) unclaimedLocked() int64 { return a.free + a.deferred.promisable - a.reserved }

// take returns a free extent. If "reserved" is true, the extent is taken in exchange for an earlier
// reservation. ok is false if no extent is free; the caller may then flush the map to free the resting
// extents.
func (a *allocator) take(reserved bool) (extent uint64, ok bool) {
	return a.takeFor(placement.Key{}, 0, reserved)
}

// takeFor is like take, for chunk k of a write that continues with the given number of chunks (Record.Ahead).
func (a *allocator) takeFor(k placement.Key, ahead int, reserved bool) (extent uint64, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.grower.observe(a.unclaimedLocked()); a.free == 0 || !reserved && a.slackLocked() < 1 {
		return 0, false
	}
	extent = a.rows.choose(a.files, k, ahead)
	a.markUsed(extent)
	if reserved {
		a.reserved--
	}
	a.leastUnclaimed = min(a.leastUnclaimed, a.unclaimedLocked())
	return extent, true
}

// rest makes a used extent a resting one, which is not reused until the method release frees it.
func (a *allocator) rest(extent uint64, punch bool) {
	a.mu.Lock()
	a.resting = append(a.resting, restingExtent{extent, punch})
	a.mu.Unlock()
}

// freeUnmapped releases a used extent that the map never referenced. The extent becomes unbacked, because it
// may have no space allocated.
func (a *allocator) freeUnmapped(extent uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.deferred.claims != nil:
		delete(a.deferred.claims, extent)
	case !a.deferred.taken[extent]:
		a.markFree(extent, false)
	}
}

// restingCount returns how many extents and slots a flush of the map would free.
func (a *allocator) restingCount() (extents, slots int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.resting), len(a.frags.resting)
}

// release frees the given numbers of the oldest resting extents and slots. The map must have been flushed
// since they were passed to rest or restSlot. If an extent became unused because its data was zeroed or
// erased, its space is returned to the file system (punched), unless reservations need it.
func (a *allocator) release(extents, slots int) error {
	a.mu.Lock()
	batch := slices.Clone(a.resting[:extents])
	a.resting = slices.Delete(a.resting, 0, extents)
	a.releaseSlots(slots)
	var punch []uint64
	for _, r := range batch {
		if r.punch && a.slackLocked() >= stepExtents/4 {
			punch = append(punch, r.extent) // the extent stays used until it is punched
			continue
		}
		a.markFree(r.extent, true)
	}
	a.mu.Unlock()
	return a.punch(punch)
}

// markFree makes a used extent free or unbacked. The caller holds a.mu.
func (a *allocator) markFree(extent uint64, backed bool) {
	d := a.files[extent/extentsPerFile]
	w, m := bit(extent)
	if d.used[w]&m == 0 {
		panic(fmt.Sprintf("brick: extent %d freed twice", extent))
	}
	d.used[w] &^= m
	a.used--
	if backed {
		d.free++
		a.free++
	} else {
		d.backed[w] &^= m
	}
	a.rows.update(d, extent)
}

// punch returns the space of extents to the file system, with one call for each contiguous range. It holds
// growMu, because grow could allocate the same range.
func (a *allocator) punch(extents []uint64) error {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	slices.Sort(extents)
	for len(extents) > 0 {
		n := 1
		for n < len(extents) && extents[n] == extents[0]+uint64(n) && extents[n]%extentsPerFile != 0 {
			n++
		}
		index := int(extents[0] / extentsPerFile)
		f, err := a.open.get(index, vfs.Direct)
		if err == nil {
			err = f.Punch(int64(extents[0]%extentsPerFile)*extentSize, int64(n)*extentSize)
			a.open.put(f)
		}
		keep := errors.Is(err, errors.ErrUnsupported) || vfs.Full(err)
		if err != nil && !keep {
			return fmt.Errorf("brick: punch %s: %w", dataName(index), err)
		}
		a.mu.Lock()
		for _, e := range extents[:n] {
			a.markFree(e, keep)
		}
		a.mu.Unlock()
		extents = extents[n:]
	}
	return nil
}
