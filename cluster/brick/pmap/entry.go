package pmap

import (
	"fmt"

	"petal/cluster/brick/extent"
	"petal/placement"
)

// Kind says where the valid blocks of an entry lie.
type Kind uint8

const (
	KindExtent Kind = 1 // valid blocks are at their natural offsets in a 64 KiB extent
	KindFrags  Kind = 2 // each valid block lies in a 4 KiB slot of a shared extent
	KindZero   Kind = 3 // no valid blocks
)

func (k Kind) String() string {
	switch k {
	case KindExtent:
		return "extent"
	case KindFrags:
		return "frags"
	case KindZero:
		return "zero"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Entry is a decoded map value. Sum and Slot are indexed by block, and are meaningful only for valid and
// sealed blocks.
type Entry struct {
	Kind    Kind
	Valid   placement.Mask
	Zero    placement.Mask
	Missing placement.Mask
	Sealed  placement.Mask
	Extent  uint64
	Sum     [placement.BlocksPerChunk]uint32
	Slot    [placement.BlocksPerChunk]extent.Slot // location of a valid block with KindFrags, or the seal of a sealed block
}

// Seals returns the sealed blocks.
func (e *Entry) Seals() (s placement.Seals) {
	for i := range e.Sealed.All() {
		s.Set(i, placement.Seal(e.Slot[i]), e.Sum[i])
	}
	return s
}

// Seal marks the blocks of m as sealed with the seals in s.
func (e *Entry) Seal(s *placement.Seals, m placement.Mask) {
	e.Sealed |= m
	for i := range m.All() {
		e.Slot[i], e.Sum[i] = extent.Slot(s.Seal[i]), s.Sum[i]
	}
}

// Held returns the blocks that have data, on this brick or elsewhere.
func (e *Entry) Held() placement.Mask { return e.Valid | e.Sealed | e.Missing }

// Place returns where valid block i lies.
func (e *Entry) Place(i int) extent.Slot {
	if e.Kind == KindFrags {
		return e.Slot[i]
	}
	return extent.Slot(e.Extent<<4 | uint64(i))
}

// Empty reports whether the entry is equivalent to no entry.
func (e *Entry) Empty() bool { return e.Held()|e.Zero == 0 }

// SamePlaces reports whether two entries store their blocks in the same places.
func (e *Entry) SamePlaces(f *Entry) bool {
	switch {
	case e.Kind != f.Kind:
		return false
	case e.Kind == KindExtent:
		return e.Extent == f.Extent
	}
	return e.Valid == f.Valid && e.Slot == f.Slot
}

// In reports whether the entry's blocks are stored in the given extent.
func (e *Entry) In(extent uint64) bool { return e.Kind == KindExtent && e.Extent == extent }

// Blocks returns how much of the extent area the entry takes, in blocks.
func (e *Entry) Blocks() int64 {
	switch e.Kind {
	case KindExtent:
		return placement.BlocksPerChunk
	case KindFrags:
		return int64(e.Valid.Len())
	}
	return 0
}

// SealedBlocks returns how many blocks of the chunk k are read from shards. The label of a shard also contains
// seals, but they represent no blocks and are not counted.
func (e *Entry) SealedBlocks(k placement.Key) int64 {
	if k.Family.IsShards() {
		return 0
	}
	return int64(e.Sealed.Len())
}

// Uses reports whether a valid block of the entry lies in a slot.
func (e *Entry) Uses(s extent.Slot) bool {
	for i := range e.Valid.All() {
		if e.Place(i) == s {
			return true
		}
	}
	return false
}

// Ref returns the space that the entry references. The result is valid until the entry changes.
func (e *Entry) Ref() extent.Ref {
	switch e.Kind {
	case KindExtent:
		return extent.Ref{Blocks: placement.Full, Extent: e.Extent}
	case KindFrags:
		return extent.Ref{Blocks: e.Valid, Slots: &e.Slot}
	}
	return extent.Ref{}
}
