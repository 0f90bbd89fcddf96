package extent

import (
	"math/bits"

	"petal/placement"
)

// A frag extent is divided into sixteen 4 KiB slots, which store chunks that have only a few blocks in an
// epoch. Without slots, a random 4 KiB write would take sixteen times its size. Like extents, freed slots wait
// for a map flush before they are reused.
//
//	unused extent --OpenFrags()--> open for one epoch --(all slots taken)--> closed
//	     ^                            |         ^                             |
//	     '------(no slot taken)-------+---------+----(some slots are free)----'
//
// Each epoch has at most one open extent, from which it takes slots in order. The blocks of a destage batch
// are therefore adjacent. An extent also usually belongs to a single epoch, and becomes free when that epoch
// is dropped.

// FragsMax is the normal limit on the number of blocks that a chunk keeps in slots. Only a merge or a block that cannot be
// copied may exceed it. The limit keeps the chunk's value in the map shorter than that of a full extent.
const FragsMax = 4

// slotUse records which slots of an extent are taken.
type slotUse struct {
	mapped placement.Mask // referenced by the map
	used   placement.Mask // mapped, about to be mapped, or resting
	listed bool           // the extent is in fragTable.gaps
}

// fragTable indexes the frag extents. It is guarded by the allocator's lock.
type fragTable struct {
	open    map[placement.Key]uint64 // each epoch's open extent
	opener  map[uint64]placement.Key // inverse of open
	roomy   []uint64                 // extents that again have room for FragsMax slots; entries may be out of date
	gaps    []uint64                 // extents in which any slot became free; entries may be out of date
	resting []Slot
}

func (t *fragTable) setOpen(epoch placement.Key, extent uint64) {
	if t.open == nil {
		t.open, t.opener = map[placement.Key]uint64{}, map[uint64]placement.Key{}
	}
	t.open[epoch], t.opener[extent] = extent, epoch
}

// close closes an extent if it is open.
func (t *fragTable) close(extent uint64) {
	if epoch, ok := t.opener[extent]; ok {
		delete(t.opener, extent)
		delete(t.open, epoch)
	}
}

// CloseFrags closes the open extent of an epoch whose slots are moving to its parent. Nothing writes to the
// epoch any more, so the extent's free slots would stay unused unless other epochs can take them.
func (a *Allocator) CloseFrags(epoch placement.Key) {
	t := &a.frags
	a.mu.Lock()
	defer a.mu.Unlock()
	if x, ok := t.open[epoch]; ok {
		t.close(x)
		t.roomy = append(t.roomy, x)
	}
}

// roomy reports whether the extent is in use but has room for the slots of another chunk.
func (u *slotUse) roomy() bool {
	return u.used != 0 && u.used.Len() <= placement.BlocksPerChunk-FragsMax
}

func (d *dataFile) slotsOf(extent uint64) *slotUse {
	i := extent % PerFile
	piece := &d.slots[i/pieceExtents]
	if *piece == nil {
		*piece = new([pieceExtents]slotUse)
	}
	return &(*piece)[i%pieceExtents]
}

func (a *Allocator) slotsOf(extent uint64) *slotUse {
	return a.files[extent/PerFile].slotsOf(extent)
}

// TakeSlot takes the next slot for an epoch. ok is false if the epoch needs a new extent.
func (a *Allocator) TakeSlot(epoch placement.Key) (s Slot, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := &a.frags
	x, ok := t.open[epoch]
	for n := len(t.roomy); !ok && n > 0; n-- {
		x, t.roomy = t.roomy[n-1], t.roomy[:n-1]
		if _, taken := t.opener[x]; !taken && a.slotsOf(x).roomy() {
			t.setOpen(epoch, x)
			ok = true
		}
	}
	if !ok {
		return 0, false
	}
	u := a.slotsOf(x)
	i := bits.TrailingZeros16(^uint16(u.used))
	if u.used |= 1 << i; u.used == placement.Full {
		t.close(x)
	}
	return Slot(x<<4 | uint64(i)), true
}

// TakeGap takes a free slot in any extent that is not open. A merge frees slots all over the brick, and
// reusing them lets the merge proceed without extra space.
func (a *Allocator) TakeGap() (s Slot, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := &a.frags
	for n := len(t.gaps); n > 0; n-- {
		x := t.gaps[n-1]
		u := a.slotsOf(x)
		if _, open := t.opener[x]; !open && u.used != 0 && u.used != placement.Full {
			i := bits.TrailingZeros16(^uint16(u.used))
			u.used |= 1 << i
			return Slot(x<<4 | uint64(i)), true
		}
		t.gaps, u.listed = t.gaps[:n-1], false
	}
	return 0, false
}

// OpenFrags makes a newly taken extent the epoch's open frag extent.
func (a *Allocator) OpenFrags(epoch placement.Key, extent uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.frags.setOpen(epoch, extent)
}

// TakeAllSlots makes a used extent a frag extent whose slots are all taken.
func (a *Allocator) TakeAllSlots(extent uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.slotsOf(extent).used = placement.Full
}

// RestSlot makes a used slot a resting one, which is not reused until Release frees it.
func (a *Allocator) RestSlot(s Slot) {
	a.mu.Lock()
	a.frags.resting = append(a.frags.resting, s)
	a.mu.Unlock()
}

// releaseSlots frees the first n resting slots, and any extent that becomes empty. The caller holds a.mu.
func (a *Allocator) releaseSlots(n int) {
	t := &a.frags
	for _, s := range t.resting[:n] {
		x := s.Extent()
		u := a.slotsOf(x)
		if u.used>>(s&15)&1 == 0 {
			panic("brick: a slot freed twice")
		}
		wasRoomy := u.roomy()
		u.used &^= 1 << (s & 15)
		switch {
		case u.used == 0:
			t.close(x)
			a.markFree(x, true)
		case u.roomy() && !wasRoomy:
			t.roomy = append(t.roomy, x)
		}
		if u.used != 0 && !u.listed {
			t.gaps, u.listed = append(t.gaps, x), true
		}
	}
	t.resting = append(t.resting[:0], t.resting[n:]...)
}
