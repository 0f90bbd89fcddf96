package extent

import (
	"petal/placement"
)

// Max is the greatest extent number: 40 bits, 64 PiB of extents.
const Max = 1<<40 - 1

// Slot is a 4 KiB place: extent << 4 | block within it.
type Slot uint64

// Extent returns the number of the extent that contains the slot.
func (s Slot) Extent() uint64 { return uint64(s >> 4) }

// File returns the index of the data file that contains the slot.
func (s Slot) File() int { return int(s.Extent() / PerFile) }

// Offset returns the position of the slot in its data file, in bytes.
func (s Slot) Offset() int64 { return int64(uint64(s) * placement.BlockSize % fileBytes) }

// Ref is the space that one entry of the map references: a whole extent, some slots, or nothing if Blocks is empty.
type Ref struct {
	Blocks placement.Mask                  // the blocks of the chunk that have space
	Slots  *[placement.BlocksPerChunk]Slot // where each of them lies; nil if they have a whole extent
	Extent uint64                          // that extent
}

func (r Ref) whole() bool { return r.Blocks != 0 && r.Slots == nil }

// place returns where stored block i lies.
func (r Ref) place(i int) Slot {
	if r.whole() {
		return Slot(r.Extent<<4 | uint64(i))
	}
	return r.Slots[i]
}
