package extent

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

// Sizes of the extent area. Size is that of an extent, in bytes; PerFile and Step count extents.
const (
	Size      = placement.ChunkSize
	fileBytes = 1 << 30
	PerFile   = fileBytes / Size // 16384
	fileWords = PerFile / 64
	Step      = 64 << 20 / Size // extents that one request to the file system allocates
	filesMax  = Max/PerFile + 1
)

// Allocator manages the extents of one brick. Open prepares the zero value. The methods are safe for concurrent use, except
// for those that belong to recovery. Unless stated otherwise, only methods that return an error may wait for the drive.
type Allocator struct {
	Files Files

	fs         vfs.FS
	limit      int64  // maximum number of extents that this brick may hold (used, free and resting)
	ceiling    uint64 // see Ceiling
	ballast    ballast
	grower     grower
	meter      spareMeter
	growMu     sync.Mutex // serializes grow and punch; taken before mu
	punchLater bool       // BackReserved has left the call of punchUnused to Start

	mu             sync.Mutex
	growStep       int64 // extents to request from the file system in one call
	refused        bool  // the last request failed, even for a single extent
	files          []*dataFile
	used           int64
	free           int64 // backed (allocated by the file system), unused and not resting
	reserved       int64 // for records that are not destaged yet
	borrowed       int64 // extents taken from the file system's reserve for merges; other records must leave this many extents free
	leastUnclaimed int64 // lowest value of unclaimed() since the last call of GiveBack
	resting        []Freed
	frags          fragTable
	rows           rowTable
	dirtyFiles     []*dataFile // files with changes that are not in the map's inventory yet

	punching    atomic.Int32 // calls of punch that are running
	usedUnknown atomic.Bool  // the map has not been read yet, so it is unknown which extents are used
	deferred    deferredScan
}

// Freed is an extent that the map has stopped referencing.
type Freed struct {
	Extent uint64
	Punch  bool // its data was zeroed or erased, so its space should return to the file system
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

// FileName returns the name of a data file in the directory of the brick.
func FileName(i int) string { return fmt.Sprintf("data/%08x", i) }

// Exists reports whether there is a data file for an extent.
func (a *Allocator) Exists(extent uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return extent/PerFile < uint64(len(a.files))
}

func bit(extent uint64) (word int, mask uint64) {
	i := extent % PerFile
	return int(i / 64), 1 << (i % 64)
}

// markUsed marks an extent as used, and returns false if it already was. The caller holds a.mu.
func (a *Allocator) markUsed(extent uint64) bool {
	d := a.files[extent/PerFile]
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

// Reserve sets n extents aside for records. It asks the file system for more space if necessary, and returns
// syscall.ENOSPC if there is none.
func (a *Allocator) Reserve(n int64) error {
	for {
		if a.TryReserve(n) {
			return nil
		}
		if grew, err := a.grow(n, true); err != nil {
			return err
		} else if !grew {
			return syscall.ENOSPC
		}
	}
}

// TryReserve reserves n extents if that many are backed, and reports whether it did.
func (a *Allocator) TryReserve(n int64) bool {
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

// ForceReserve reserves n extents without checking for space. It is for records that have already been
// accepted, for example before a restart.
func (a *Allocator) ForceReserve(n int64) {
	a.mu.Lock()
	a.reserved += n
	a.mu.Unlock()
}

// Unreserve cancels n reservations.
func (a *Allocator) Unreserve(n int64) {
	a.mu.Lock()
	a.reserved -= n
	a.mu.Unlock()
}

// Slack returns how many extents could be reserved without asking the file system for more space.
func (a *Allocator) Slack() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.slackLocked()
}

func (a *Allocator) slackLocked() int64 {
	return a.unclaimedLocked() + int64(len(a.resting)) - a.borrowed
}

// Unclaimed returns the number of free extents that are not reserved. Unlike Slack, it omits resting extents,
// so it may be negative.
func (a *Allocator) Unclaimed() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unclaimedLocked()
}

func (a *Allocator) unclaimedLocked() int64 { return a.free + a.deferred.promisable - a.reserved }

// Take returns a free extent. If "reserved" is true, the extent is taken in exchange for an earlier
// reservation. ok is false if no extent is free; the caller may then flush the map to free the resting
// extents.
func (a *Allocator) Take(reserved bool) (extent uint64, ok bool) {
	return a.TakeFor(placement.Key{}, 0, reserved)
}

// TakeFor is like Take, for chunk k of a write that continues with the given number of chunks (brick.Record.Ahead).
func (a *Allocator) TakeFor(k placement.Key, ahead int, reserved bool) (extent uint64, ok bool) {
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

// Rest makes a used extent a resting one, which is not reused until Release frees it. See Freed for punch.
func (a *Allocator) Rest(extent uint64, punch bool) {
	a.mu.Lock()
	a.resting = append(a.resting, Freed{Extent: extent, Punch: punch})
	a.mu.Unlock()
}

// Resting returns how many extents and slots a flush of the map would free.
func (a *Allocator) Resting() (extents, slots int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.resting), len(a.frags.resting)
}

// Release frees the given numbers of the oldest resting extents and slots. The map must have been flushed
// since they were passed to Rest or RestSlot. If an extent became unused because its data was zeroed or
// erased, its space is returned to the file system (punched), unless reservations need it.
func (a *Allocator) Release(extents, slots int) error {
	a.mu.Lock()
	batch := slices.Clone(a.resting[:extents])
	a.resting = slices.Delete(a.resting, 0, extents)
	a.releaseSlots(slots)
	var punch []uint64
	for _, r := range batch {
		if r.Punch && a.slackLocked() >= Step/4 {
			punch = append(punch, r.Extent) // the extent stays used until it is punched
			continue
		}
		a.markFree(r.Extent, true)
	}
	a.mu.Unlock()
	return a.punch(punch)
}

// markFree makes a used extent free or unbacked. The caller holds a.mu.
func (a *Allocator) markFree(extent uint64, backed bool) {
	d := a.files[extent/PerFile]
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

// punch returns the space of extents to the file system, with one call for each contiguous range.
func (a *Allocator) punch(extents []uint64) error {
	a.punching.Add(1)
	defer a.punching.Add(-1)
	slices.Sort(extents)
	for len(extents) > 0 {
		n := 1
		for n < len(extents) && extents[n] == extents[0]+uint64(n) && extents[n]%PerFile != 0 {
			n++
		}
		if err := a.punchRange(extents[:n]); err != nil {
			return err
		}
		extents = extents[n:]
	}
	return nil
}

// punchRange punches contiguous extents of one file. It holds growMu, because grow could allocate the same range. The mutex
// is released between ranges, because a host's write may be waiting for grow.
func (a *Allocator) punchRange(extents []uint64) error {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	index := int(extents[0] / PerFile)
	f, err := a.Files.Get(index, vfs.Direct)
	if err == nil {
		err = f.Punch(int64(extents[0]%PerFile)*Size, int64(len(extents))*Size)
		a.Files.Put(f)
	}
	keep := errors.Is(err, errors.ErrUnsupported) || vfs.Full(err)
	if err != nil && !keep {
		return fmt.Errorf("brick: punch %s: %w", FileName(index), err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range extents {
		a.markFree(e, keep)
	}
	return nil
}
