package brick

import (
	"math/bits"

	"petal/placement"
)

// Frag extents are cut into sixteen slots of 4 KiB, for chunks of which a node of the epoch tree has
// only a few blocks. Without them a random 4 KiB write would take sixteen times its size. Like
// extents, slots rest before they are reused.
//
//	unused extent --openFrags()--> open for one node --(all slots taken)--> closed
//	     ^                            |         ^                             |
//	     '------(no slot taken)-------+---------+----(some slots are free)----'
//
// Each node has at most one open extent, from which it takes its slots in order. So the blocks of a
// batch lie side by side, and an extent mostly has slots of one node and becomes free with it.

// slotUse says which slots of an extent are taken.
type slotUse struct {
	mapped placement.Mask // by the map
	used   placement.Mask // by the map or by what is on its way there, or they rest
	listed bool           // the extent is in fragTable.gaps
}

// fragTable is what the allocator knows of frag extents beside slotUse. The allocator's lock guards
// it.
type fragTable struct {
	open    map[placement.Key]uint64 // a node's open extent
	opener  map[uint64]placement.Key // the reverse
	roomy   []uint64                 // extents in which slots for another chunk became free; some are used otherwise by now
	gaps    []uint64                 // the same for extents in which any slot became free
	resting []slot
}

func (t *fragTable) setOpen(epoch placement.Key, extent uint64) {
	if t.open == nil {
		t.open, t.opener = map[placement.Key]uint64{}, map[uint64]placement.Key{}
	}
	t.open[epoch], t.opener[extent] = extent, epoch
}

// close ends the time in which an extent is open, if it is.
func (t *fragTable) close(extent uint64) {
	if epoch, ok := t.opener[extent]; ok {
		delete(t.opener, extent)
		delete(t.open, epoch)
	}
}

// roomy reports whether there are slots for another chunk among others.
func (u *slotUse) roomy() bool {
	return u.used != 0 && blocks(u.used) <= placement.BlocksPerChunk-fragsMax
}

// slotsOf returns what is known of an extent's slots.
func (d *dataFile) slotsOf(extent uint64) *slotUse {
	i := extent % extentsPerFile
	piece := &d.slots[i/pieceExtents]
	if *piece == nil {
		*piece = new([pieceExtents]slotUse)
	}
	return &(*piece)[i%pieceExtents]
}

func (a *allocator) slotsOf(extent uint64) *slotUse {
	return a.files[extent/extentsPerFile].slotsOf(extent)
}

// takeSlot takes the next slot for a node. ok is false if that needs one more extent.
func (a *allocator) takeSlot(epoch placement.Key) (s slot, ok bool) {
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
	return slot(x<<4 | uint64(i)), true
}

// takeGap takes a free slot in any extent that is not open. A merge frees slots all over the brick, and needs
// no further space if it uses each of them again.
func (a *allocator) takeGap() (s slot, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := &a.frags
	for n := len(t.gaps); n > 0; n-- {
		x := t.gaps[n-1]
		u := a.slotsOf(x)
		if _, open := t.opener[x]; !open && u.used != 0 && u.used != placement.Full {
			i := bits.TrailingZeros16(^uint16(u.used))
			u.used |= 1 << i
			return slot(x<<4 | uint64(i)), true
		}
		t.gaps, u.listed = t.gaps[:n-1], false
	}
	return 0, false
}

// openFrags turns an extent that was taken into a node's open frag extent.
func (a *allocator) openFrags(epoch placement.Key, extent uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.frags.setOpen(epoch, extent)
}

// restSlot puts a used slot away until release.
func (a *allocator) restSlot(s slot) {
	a.mu.Lock()
	a.frags.resting = append(a.frags.resting, s)
	a.mu.Unlock()
}

// releaseSlots frees the first n resting slots. With its last slot it frees the extent, too. The
// lock is held.
func (a *allocator) releaseSlots(n int) {
	t := &a.frags
	for _, s := range t.resting[:n] {
		x := s.extent()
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
