package brick

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"petal/placement"
)

// A map value locates the blocks of one chunk that were written in one epoch. The format is little-endian and
// must never change.
//
//	 0  kind     u8   low 4 bits: valueKind; high 4 bits: format
//	 1  extent   u40  kindExtent only; otherwise 0
//	 6  valid    u16  blocks that are stored on this brick
//	 8  zero     u16  blocks that read as zeros and hide older epochs
//	10  missing  u16  blocks that this copy lacks and another has
//	12  crc      u32 for each valid block, in order
//	    slot     u48 for each valid block, in order; kindFrags only: extent << 4 | block within it
//	    seals         from format 2 on: blocks that are read from shards, see placement.Seals
//
// The format is 3 if the value has more than fragsMax slots. Otherwise it is 2 if the value has seals, and 1 if not.
//
// The sets of valid, zero, missing and sealed blocks are disjoint. A block in none of them is read from the parent
// epoch, or as zeros if there is no parent.
const (
	valueFormat = 3 // the newest
	valueFixed  = 12
	// fragsMax is the normal limit on the number of valid blocks in a kindFrags entry. Only a merge or a block that cannot be
	// copied may exceed it. The limit keeps the encoded value shorter than that of a full extent.
	fragsMax = 4
)

type valueKind uint8

const (
	kindExtent valueKind = 1 // valid blocks are at their natural offsets in a 64 KiB extent
	kindFrags  valueKind = 2 // each valid block lies in a 4 KiB slot of a shared extent
	kindZero   valueKind = 3 // no valid blocks
)

// maxExtent is the greatest extent number: 40 bits, 64 PiB of extents.
const maxExtent = 1<<40 - 1

// slot is a 4 KiB place: extent << 4 | block within it.
type slot uint64

func (s slot) extent() uint64 { return uint64(s >> 4) }
func (s slot) offset() uint64 { return uint64(s) * placement.BlockSize }

// entry is a decoded map value. Sum and Slot are indexed by block, and are meaningful only for valid and
// sealed blocks.
type entry struct {
	Kind    valueKind
	Valid   placement.Mask
	Zero    placement.Mask
	Missing placement.Mask
	Sealed  placement.Mask
	Extent  uint64
	Sum     [placement.BlocksPerChunk]uint32
	Slot    [placement.BlocksPerChunk]slot // location of a valid block with kindFrags, or the seal of a sealed block
}

// seals returns the sealed blocks.
func (e *entry) seals() (s placement.Seals) {
	for i := range e.Sealed.All() {
		s.Set(i, placement.Seal(e.Slot[i]), e.Sum[i])
	}
	return s
}

// seal marks the blocks of m as sealed with the seals in s.
func (e *entry) seal(s *placement.Seals, m placement.Mask) {
	e.Sealed |= m
	for i := range m.All() {
		e.Slot[i], e.Sum[i] = slot(s.Seal[i]), s.Sum[i]
	}
}

// held returns the blocks that have data, on this brick or elsewhere.
func (e *entry) held() placement.Mask { return e.Valid | e.Sealed | e.Missing }

// place returns where valid block i lies.
func (e *entry) place(i int) slot {
	if e.Kind == kindFrags {
		return e.Slot[i]
	}
	return slot(e.Extent<<4 | uint64(i))
}

// empty reports whether the entry is equivalent to no entry.
func (e *entry) empty() bool { return e.held()|e.Zero == 0 }

// format returns the lowest format that can express the entry.
func (e *entry) format() byte {
	switch {
	case e.Kind == kindFrags && e.Valid.Len() > fragsMax:
		return 3
	case e.Sealed != 0:
		return 2
	}
	return 1
}

// append appends the encoding of e to b.
func (e *entry) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, byte(e.Kind)|e.format()<<4)
	ext := uint64(0)
	if e.Kind == kindExtent {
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
	if e.Kind == kindFrags {
		for m := e.Valid; m != 0; m &= m - 1 {
			s := uint64(e.Slot[bits.TrailingZeros16(uint16(m))])
			b = le.AppendUint32(b, uint32(s))
			b = le.AppendUint16(b, uint16(s>>32))
		}
	}
	if e.Sealed != 0 {
		s := e.seals()
		b = s.Append(b)
	}
	return b
}

// parseEntry decodes a map value. Its errors are ErrNewer or ErrCorrupt.
func parseEntry(b []byte, e *entry) error {
	if len(b) < valueFixed {
		return corrupt("map value", "of %d bytes is shorter than %d", len(b), valueFixed)
	}
	le := binary.LittleEndian
	if f := b[0] >> 4; f == 0 || f > valueFormat {
		return newer("map value", int(f), valueFormat)
	}
	*e = entry{
		Kind:    valueKind(b[0] & 15),
		Extent:  uint64(le.Uint32(b[1:])) | uint64(b[5])<<32,
		Valid:   placement.Mask(le.Uint16(b[6:])),
		Zero:    placement.Mask(le.Uint16(b[8:])),
		Missing: placement.Mask(le.Uint16(b[10:])),
	}
	if b[0]>>4 == 2 || b[0]>>4 == 3 && len(b) > e.size() {
		var s placement.Seals
		if len(b) <= e.size() || !s.Parse(b[e.size():]) || s.Mask&(e.held()|e.Zero) != 0 {
			return corrupt("map value", "has invalid seals")
		}
		e.seal(&s, s.Mask)
		b = b[:e.size()]
	}
	if err := e.check(len(b)); err != nil {
		return err
	}
	if b[0]>>4 != e.format() {
		return corrupt("map value", "of %s with %d valid blocks has format %d", e.Kind, e.Valid.Len(), b[0]>>4)
	}
	b = b[valueFixed:]
	for m := e.Valid; m != 0; m &= m - 1 {
		e.Sum[bits.TrailingZeros16(uint16(m))] = le.Uint32(b)
		b = b[4:]
	}
	if e.Kind == kindFrags {
		for m := e.Valid; m != 0; m &= m - 1 {
			s := uint64(le.Uint32(b)) | uint64(le.Uint16(b[4:]))<<32
			if s>>4 > maxExtent {
				return corrupt("map value", "has an invalid slot %#x", s)
			}
			e.Slot[bits.TrailingZeros16(uint16(m))] = slot(s)
			b = b[6:]
		}
	}
	return nil
}

// size returns how many bytes the value has before its seals.
func (e *entry) size() int {
	if e.Kind == kindFrags {
		return valueFixed + (4+6)*e.Valid.Len()
	}
	return valueFixed + 4*e.Valid.Len()
}

// check rejects entries that no brick writes. n is the length of the value without its seals.
func (e *entry) check(n int) error {
	if e.Valid&e.Zero|e.Valid&e.Missing|e.Zero&e.Missing != 0 {
		return corrupt("map value", "has overlapping masks: valid %#x zero %#x missing %#x", e.Valid, e.Zero, e.Missing)
	}
	if e.empty() {
		return corrupt("map value", "is empty")
	}
	valid := bits.OnesCount16(uint16(e.Valid))
	switch e.Kind {
	case kindExtent:
		if valid == 0 {
			return corrupt("map value", "holds extent %d without a valid block", e.Extent)
		}
	case kindFrags:
		if valid == 0 || e.Extent != 0 {
			return corrupt("map value", "of kind frags has %d valid blocks and extent %d", valid, e.Extent)
		}
	case kindZero:
		if valid != 0 || e.Extent != 0 {
			return corrupt("map value", "of kind zeros has %d valid blocks and extent %d", valid, e.Extent)
		}
	default:
		return corrupt("map value", "has unknown kind %d", e.Kind)
	}
	if want := e.size(); n != want {
		return corrupt("map value", "has %d bytes, not %d", n, want)
	}
	return nil
}

// Keys of the map. Entries sort by family, then by chunk, then newest epoch first.
//
//	'd' | family u32 | chunk u64 | ^epoch u32    big-endian: a map value
//	'e' | family u32 | epoch u32 | chunk u64     big-endian: the same key by epoch, see epochs.go
//	'm' | name                                   a named value, such as keyApplied
const (
	keyData = 'd'
	keySize = 1 + 4 + 8 + 4
)

var keyApplied = []byte("mapplied") // u64: every record up to this LSN is wholly in the map

func appendKey(b []byte, k placement.Key) []byte {
	b = append(b, keyData)
	b = binary.BigEndian.AppendUint32(b, uint32(k.Family))
	b = binary.BigEndian.AppendUint64(b, uint64(k.Chunk))
	return binary.BigEndian.AppendUint32(b, ^uint32(k.Node))
}

func parseKey(b []byte) (k placement.Key, err error) {
	if len(b) != keySize || b[0] != keyData {
		return k, corrupt("map key", "%x is malformed", b)
	}
	k.Family = placement.Family(binary.BigEndian.Uint32(b[1:]))
	k.Chunk = placement.Chunk(binary.BigEndian.Uint64(b[5:]))
	k.Node = placement.Epoch(^binary.BigEndian.Uint32(b[13:]))
	if k.Family == 0 || k.Node == 0 || k.Chunk > maxChunk {
		return k, corrupt("map key", "is out of range: family %d epoch %d chunk %d", k.Family, k.Node, k.Chunk)
	}
	return k, nil
}

// familyBounds returns the keys of a family: from lo up to, not including, hi.
func familyBounds(f placement.Family) (lo, hi []byte) {
	lo = binary.BigEndian.AppendUint32([]byte{keyData}, uint32(f))
	hi = binary.BigEndian.AppendUint64([]byte{keyData}, uint64(f)+1)
	if uint64(f)+1 > 1<<32-1 {
		return lo, []byte{keyData + 1}
	}
	return lo, append([]byte{keyData}, hi[5:]...)
}

func (k valueKind) String() string {
	switch k {
	case kindExtent:
		return "extent"
	case kindFrags:
		return "frags"
	case kindZero:
		return "zero"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}
