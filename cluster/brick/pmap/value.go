package pmap

import (
	"encoding/binary"
	"math/bits"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/placement"
)

// A map value locates the blocks of one chunk that were written in one epoch. The format is little-endian and
// must never change.
//
//	 0  kind     u8   low 4 bits: Kind; high 4 bits: format
//	 1  extent   u40  KindExtent only; otherwise 0
//	 6  valid    u16  blocks that are stored on this brick
//	 8  zero     u16  blocks that read as zeros and hide older epochs
//	10  missing  u16  blocks that this copy lacks and another has
//	12  crc      u32 for each valid block, in order
//	    slot     u48 for each valid block, in order; KindFrags only: extent << 4 | block within it
//	    seals         from format 2 on: blocks that are read from shards, see placement.Seals
//
// The format is 3 if the value has more than extent.FragsMax slots. Otherwise it is 2 if the value has seals, and 1 if not.
//
// The sets of valid, zero, missing and sealed blocks are disjoint. A block in none of them is read from the parent
// epoch, or as zeros if there is no parent.
const (
	valueFormat = 3 // the newest
	valueFixed  = 12
)

// format returns the lowest format that can express the entry.
func (e *Entry) format() byte {
	switch {
	case e.Kind == KindFrags && e.Valid.Len() > extent.FragsMax:
		return 3
	case e.Sealed != 0:
		return 2
	}
	return 1
}

// Append appends the encoding of e to b.
func (e *Entry) Append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, byte(e.Kind)|e.format()<<4)
	ext := uint64(0)
	if e.Kind == KindExtent {
		ext = e.Extent
	}
	b = le.AppendUint32(b, uint32(ext))
	b = append(b, byte(ext>>32))
	b = le.AppendUint16(b, uint16(e.Valid))
	b = le.AppendUint16(b, uint16(e.Zero))
	b = le.AppendUint16(b, uint16(e.Missing))
	for m := e.Valid; m != 0; m &= m - 1 {
		b = le.AppendUint32(b, e.Sum[bits.TrailingZeros16(uint16(m))])
	}
	if e.Kind == KindFrags {
		for m := e.Valid; m != 0; m &= m - 1 {
			s := uint64(e.Slot[bits.TrailingZeros16(uint16(m))])
			b = le.AppendUint32(b, uint32(s))
			b = le.AppendUint16(b, uint16(s>>32))
		}
	}
	if e.Sealed != 0 {
		s := e.Seals()
		b = s.Append(b)
	}
	return b
}

// ParseEntry decodes a map value. Its errors are ErrNewer or ErrCorrupt.
func ParseEntry(b []byte, e *Entry) error {
	if len(b) < valueFixed {
		return defect.Corrupt("map value", "of %d bytes is shorter than %d", len(b), valueFixed)
	}
	le := binary.LittleEndian
	if f := b[0] >> 4; f == 0 || f > valueFormat {
		return defect.Newer("map value", int(f), valueFormat)
	}
	*e = Entry{
		Kind:    Kind(b[0] & 15),
		Extent:  uint64(le.Uint32(b[1:])) | uint64(b[5])<<32,
		Valid:   placement.Mask(le.Uint16(b[6:])),
		Zero:    placement.Mask(le.Uint16(b[8:])),
		Missing: placement.Mask(le.Uint16(b[10:])),
	}
	if b[0]>>4 == 2 || b[0]>>4 == 3 && len(b) > e.size() {
		var s placement.Seals
		if len(b) <= e.size() || !s.Parse(b[e.size():]) || s.Mask&(e.Held()|e.Zero) != 0 {
			return defect.Corrupt("map value", "has invalid seals")
		}
		e.Seal(&s, s.Mask)
		b = b[:e.size()]
	}
	if err := e.check(len(b)); err != nil {
		return err
	}
	if b[0]>>4 != e.format() {
		return defect.Corrupt("map value", "of %s with %d valid blocks has format %d", e.Kind, e.Valid.Len(), b[0]>>4)
	}
	b = b[valueFixed:]
	for m := e.Valid; m != 0; m &= m - 1 {
		e.Sum[bits.TrailingZeros16(uint16(m))] = le.Uint32(b)
		b = b[4:]
	}
	if e.Kind == KindFrags {
		for m := e.Valid; m != 0; m &= m - 1 {
			s := uint64(le.Uint32(b)) | uint64(le.Uint16(b[4:]))<<32
			if s>>4 > extent.Max {
				return defect.Corrupt("map value", "has an invalid slot %#x", s)
			}
			e.Slot[bits.TrailingZeros16(uint16(m))] = extent.Slot(s)
			b = b[6:]
		}
	}
	return nil
}

// size returns how many bytes the value has before its seals.
func (e *Entry) size() int {
	if e.Kind == KindFrags {
		return valueFixed + (4+6)*e.Valid.Len()
	}
	return valueFixed + 4*e.Valid.Len()
}

// check rejects entries that no brick writes. n is the length of the value without its seals.
func (e *Entry) check(n int) error {
	if e.Valid&e.Zero|e.Valid&e.Missing|e.Zero&e.Missing != 0 {
		return defect.Corrupt("map value", "has overlapping masks: valid %#x zero %#x missing %#x", e.Valid, e.Zero, e.Missing)
	}
	if e.Empty() {
		return defect.Corrupt("map value", "is empty")
	}
	valid := bits.OnesCount16(uint16(e.Valid))
	switch e.Kind {
	case KindExtent:
		if valid == 0 {
			return defect.Corrupt("map value", "holds extent %d without a valid block", e.Extent)
		}
	case KindFrags:
		if valid == 0 || e.Extent != 0 {
			return defect.Corrupt("map value", "of kind frags has %d valid blocks and extent %d", valid, e.Extent)
		}
	case KindZero:
		if valid != 0 || e.Extent != 0 {
			return defect.Corrupt("map value", "of kind zeros has %d valid blocks and extent %d", valid, e.Extent)
		}
	default:
		return defect.Corrupt("map value", "has unknown kind %d", e.Kind)
	}
	if want := e.size(); n != want {
		return defect.Corrupt("map value", "has %d bytes, not %d", n, want)
	}
	return nil
}
