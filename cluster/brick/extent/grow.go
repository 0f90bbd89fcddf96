package extent

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"syscall"

	"petal/journal/vfs"
)

// The allocator grows by asking the file system to allocate space for extents ("backing" them). It first
// fills the holes in existing files, and then adds a file. At each start, punchUnused frees any space that
// the file system still has allocated for unbacked extents. An unbacked extent therefore takes no space, so the
// allocator knows in advance how much space growing will take, and never uses the file system's reserve by
// accident.

// AmpleBytes is the free space above which GrowAhead allocates new extents instead of waiting for resting
// ones to become free. Below this threshold GrowAhead relies on the resting extents, because the journal or
// other users of the file system may need the remaining space.
const AmpleBytes = 8 << 30

// GrowAhead preallocates free extents and the ballast. While space is ample it ignores resting extents,
// because using them would take a map flush.
func (a *Allocator) GrowAhead() error {
	a.ballast.take()
	if err := a.renewRows(); err != nil {
		return err
	}
	return a.topUp()
}

// topUp is the part of GrowAhead that preallocates extents. It may be called concurrently.
func (a *Allocator) topUp() error {
	for a.Unclaimed() < 2*Step {
		want := int64(2 * Step)
		if spare, err := a.spare(); err == nil && spare >= AmpleBytes {
			resting, _ := a.Resting()
			want += int64(resting)
		}
		if a.Slack() >= want {
			return nil
		}
		if grew, err := a.grow(want, true); err != nil || !grew {
			return err
		}
	}
	return nil
}

// giveBackMax limits the number of extents that one call of GiveBack returns to the file system, because the
// destager waits for that call.
const giveBackMax = 16 * Step

// GiveBack returns to the file system the free extents that have not been needed since the last call. Free
// extents accumulate because every written chunk reserves an extent, but many chunks then take only slots.
func (a *Allocator) GiveBack() error {
	surplus := a.surplus()
	a.mu.Lock()
	var extents []uint64
	for i := len(a.files) - 1; i >= 0 && surplus > 0; i-- {
		extents = a.files[i].lastFree(extents, int(min(surplus, giveBackMax)))
	}
	for _, x := range extents {
		a.markUsed(x) // until it is punched
	}
	a.leastUnclaimed = a.unclaimedLocked()
	a.mu.Unlock()
	return a.punch(extents)
}

// surplus returns the number of free extents to return to the file system, or zero if there are fewer than
// Step.
func (a *Allocator) surplus() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n := a.leastUnclaimed - 2*Step; n >= Step {
		return n
	}
	return 0
}

// lastFree appends free extents from the end of the file. The argument "most" limits the length of the result.
func (d *dataFile) lastFree(extents []uint64, most int) []uint64 {
	for w := fileWords - 1; w >= 0; w-- {
		for m := d.backed[w] &^ d.used[w]; m != 0 && len(extents) < most; {
			i := bits.Len64(m) - 1
			m &^= 1 << i
			extents = append(extents, uint64(d.index)*PerFile+uint64(w*64+i))
		}
	}
	return extents
}

// punchNowBelow is a threshold for the free space of the file system. If less space is free, BackReserved does not
// return until punchUnused has finished. Otherwise punchUnused runs in the background, because punching can
// take tens of seconds, during which hosts would wait.
const punchNowBelow = 1 << 30

// BackReserved allocates space for the extents that were reserved before a restart. The records that need
// them were already accepted, so BackReserved ignores the brick's limit and the file system's reserve. If
// canWait is true, it may leave the return of unused space to Start.
func (a *Allocator) BackReserved(canWait bool) error {
	if a.usedUnknown.Load() {
		return nil // the map has not been scanned, so it is unknown which extents may be punched or backed
	}
	spare, err := a.spare()
	if err != nil {
		return err
	}
	if canWait && spare >= punchNowBelow {
		a.punchLater = true
	} else if err := a.punchUnused(nil); err != nil {
		return err
	}
	if err := a.BackSlack(0); err != nil {
		return err
	}
	return a.GrowAhead()
}

// BackSlack allocates space until the slack is at least want, or the file system is full. It ignores the brick's limit and
// the file system's reserve.
func (a *Allocator) BackSlack(want int64) error {
	for a.Slack() < want {
		if grew, err := a.grow(want, false); err != nil || !grew {
			return err
		}
	}
	return nil
}

// punchUnused frees the space of the extents that were allocated but unused before Open. That is safe because
// all used extents are known, and a crash cannot restore an older map that references any other extent.
// punchUnused returns early when stop is closed.
func (a *Allocator) punchUnused(stop <-chan struct{}) error {
	a.mu.Lock()
	files := slices.Clone(a.files)
	a.mu.Unlock()
	for _, d := range files {
		f, err := a.Files.Get(d.index, vfs.Direct)
		if err == nil {
			err = a.punchUnusedIn(d, f, stop)
			a.Files.Put(f)
		}
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
	}
	return nil
}

// punchUnusedIn does the work of punchUnused for one file. It releases growMu after every Step
// extents, so that grow does not wait long.
func (a *Allocator) punchUnusedIn(d *dataFile, f vfs.File, stop <-chan struct{}) error {
	taken, err := f.Allocated()
	if err != nil {
		return err
	}
	backed := 0
	a.mu.Lock() // the abort of a torn record may free its extent meanwhile
	for i := range d.used {
		backed += bits.OnesCount64(d.used[i] | d.backed[i])
	}
	a.mu.Unlock()
	if taken < int64(backed+1)*Size {
		return nil // the difference is file system metadata, which is usually smaller than an extent
	}
	size, err := f.Size()
	if err != nil {
		return err
	}
	for at, end := 0, int((size+Size-1)/Size); at < end && !stopped(stop); at += Step {
		a.growMu.Lock()
		err := a.punchUnbacked(d, f, at, min(at+Step, end))
		a.growMu.Unlock()
		if err != nil {
			return err
		}
	}
	return f.Sync()
}

// grow allocates space for up to Step extents, unless the slack is already at least "want". It returns
// false if the brick's limit is reached or the file system is full, unless punch is about to make room; the caller then
// tries again. If the argument "polite" is false, it ignores the limit and the file system's reserve.
func (a *Allocator) grow(want int64, polite bool) (bool, error) {
	if a.usedUnknown.Load() {
		return false, nil
	}
	a.growMu.Lock()
	defer a.growMu.Unlock()
	a.mu.Lock()
	missing := want - a.slackLocked()
	room := a.limit - a.used - a.free
	a.mu.Unlock()
	if missing <= 0 { // another call has grown the allocator
		return true, nil
	}
	if !polite {
		room = missing
	} else if spare, err := a.spare(); err != nil {
		return false, err
	} else {
		room = min(room, spare/Size)
	}
	// A quota may be reached long before the file system is full, so halve the request until it succeeds.
	for n := min(room, a.growStep); n > 0; n /= 2 {
		got, err := a.growRun(n)
		if got > 0 && polite {
			a.repay()
		}
		if got > 0 || err != nil {
			a.setGrowStep(min(2*n, Step), false)
			return got > 0, err
		}
		a.setGrowStep(max(n/2, 1), n == 1)
	}
	return a.punching.Load() > 0, nil
}

// setGrowStep sets the size of the next request, and whether the file system refused even one extent.
func (a *Allocator) setGrowStep(next int64, refused bool) {
	a.mu.Lock()
	a.growStep, a.refused = next, refused
	a.mu.Unlock()
}

// spare returns how many more bytes of the file system may be used for data. A negative number means that
// part of the reserve is in use.
func (a *Allocator) spare() (int64, error) {
	avail, total, err := a.fs.Free()
	if err != nil {
		return 0, fmt.Errorf("brick: %w", err)
	}
	return int64(avail) - (int64(total/reserveParts) - a.ballast.bytes()), nil
}

// roomToGrow returns how many more bytes the file system and the brick's limit allow for extents, or 0 if that is unknown.
func (a *Allocator) roomToGrow() int64 {
	spare, err := a.spare()
	if err != nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return min(spare/Size, a.limit-a.used-a.free) * Size
}

// AllocateFor allocates space for a journal file from the space that is available for data.
func (a *Allocator) AllocateFor(f vfs.File, bytes int64) error {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	if spare, err := a.spare(); err != nil || spare < bytes {
		return errors.Join(err, syscall.ENOSPC)
	}
	return f.Allocate(0, bytes, false)
}

// reserveParts determines the size of the reserve, which is 1/reserveParts of the file system. The reserve is
// kept for the map and the journal, and is not used for data. The ballast is part of the reserve.
const reserveParts = 50

// growRun allocates space for up to n adjacent extents, in the first file that has unbacked extents or else
// in a new file.
func (a *Allocator) growRun(n int64) (got int64, err error) {
	a.mu.Lock()
	files := len(a.files)
	a.mu.Unlock()
	for i := range files + 1 {
		if i == files {
			if made, err := a.addFile(); err != nil || !made {
				return 0, err
			}
		}
		a.mu.Lock()
		d := a.files[i]
		from, end := d.hole(0, n)
		a.mu.Unlock()
		if from < end {
			return a.back(d, span{from, end})
		}
	}
	return 0, nil
}

// span is the range [from, end) of the extents in a data file.
type span struct{ from, end int }

// back asks the file system for the space of some extents, and returns how many have become free. If the file system is full, it
// returns 0 without an error, and the extents that were unbacked stay unbacked. The caller holds growMu.
func (a *Allocator) back(d *dataFile, spans ...span) (got int64, err error) {
	if err := a.allocate(d, spans); vfs.Full(err) {
		return 0, nil
	} else if err != nil {
		return 0, fmt.Errorf("brick: allocate in %s: %w", FileName(d.index), err)
	}
	for _, s := range spans {
		got += a.markBacked(d, s.from, s.end)
	}
	return got, nil
}

// allocate makes the requests of back. The spans, which are in ascending order, share one sync, because each sync costs a hard disk a seek.
func (a *Allocator) allocate(d *dataFile, spans []span) error {
	f, err := a.Files.Get(d.index, vfs.Direct)
	if err != nil {
		return err
	}
	defer a.Files.Put(f)
	for _, s := range spans {
		if err = f.Allocate(int64(s.from)*Size, int64(s.end-s.from)*Size, false); err != nil {
			break
		}
	}
	if err == nil {
		err = f.Sync()
	}
	if vfs.Full(err) { // a part of the space may have been allocated
		return cmp.Or(a.punchUnbacked(d, f, spans[0].from, spans[len(spans)-1].end), err)
	}
	return err
}

// hole returns a range of extents to allocate. The range starts at the first unbacked extent at or after the
// index "at". It ends at the next multiple of Step, or earlier if it would contain more than n
// unbacked extents.
func (d *dataFile) hole(at int, n int64) (from, end int) {
	for ; at < PerFile; at = (at/64 + 1) * 64 {
		m := ^(d.backed[at/64] | d.used[at/64]) >> (at % 64) << (at % 64)
		if m == 0 {
			continue
		}
		from = at/64*64 + bits.TrailingZeros64(m)
		end = from
		for stop := (from/Step + 1) * Step; end < stop && n > 0; end++ {
			if !d.isBacked(end) {
				n--
			}
		}
		return from, end
	}
	return 0, 0
}

// punchUnbacked punches the unbacked extents of a range, with one call for each contiguous run. The caller
// holds growMu or is the allocator's only user.
func (a *Allocator) punchUnbacked(d *dataFile, f vfs.File, from, end int) error {
	for {
		a.mu.Lock()
		for from < end && d.isBacked(from) {
			from++
		}
		next := from
		for next < end && !d.isBacked(next) {
			next++
		}
		a.mu.Unlock()
		if from == next {
			return nil
		}
		err := f.Punch(int64(from)*Size, int64(next-from)*Size)
		if err != nil && !errors.Is(err, errors.ErrUnsupported) && !vfs.Full(err) {
			return fmt.Errorf("brick: punch %s: %w", FileName(d.index), err)
		}
		from = next
	}
}

// isBacked reports whether the file system has allocated space for an extent.
func (d *dataFile) isBacked(i int) bool { return (d.backed[i/64]|d.used[i/64])>>(i%64)&1 != 0 }

// markBacked makes the unbacked extents of a range free, and returns their number.
func (a *Allocator) markBacked(d *dataFile, from, end int) (got int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for e := from; e < end; e++ {
		if !d.isBacked(e) {
			got++
		}
		d.backed[e/64] |= 1 << (e % 64)
		if (e+1)%groupExtents == 0 || e+1 == end {
			a.rows.update(d, uint64(d.index)*PerFile+uint64(e))
		}
	}
	d.free += int(got)
	a.free += got
	return got
}

// addFile creates another data file. It returns false if there is no room for one.
func (a *Allocator) addFile() (bool, error) {
	a.mu.Lock()
	i := len(a.files)
	a.mu.Unlock()
	if i >= filesMax {
		return false, nil
	}
	err := a.Files.create(i)
	if vfs.Full(err) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("brick: %w", err)
	}
	a.mu.Lock()
	a.files = append(a.files, &dataFile{index: i})
	a.mu.Unlock()
	return true, nil
}
