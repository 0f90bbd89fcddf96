package extent

import (
	"encoding/binary"
	"math/bits"

	"petal/cluster/brick/defect"
	"petal/placement"
)

// The allocator tracks which extents and slots the map references. The brick stores that inventory in the map, in pieces
// of 512 extents. A piece without referenced extents is not stored.
//
//	key    'x' | piece u32, big-endian
//	value  u64 x 8, one bit for each referenced extent; then for each frag extent, ascending: index in the piece u16,
//	       referenced slots u16; all little-endian
const (
	KeyPiece = 'x' // the first byte of the keys

	pieceWords   = 8
	pieceExtents = pieceWords * 64
	filePieces   = PerFile / pieceExtents // 32
)

func (d *dataFile) pieceKey(piece int) []byte {
	return binary.BigEndian.AppendUint32([]byte{KeyPiece}, uint32(d.index*filePieces+piece))
}

// Remap updates the inventory when a map entry changes from "was" to "is".
func (a *Allocator) Remap(was, is Ref) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.setMapped(was, false)
	a.setMapped(is, true)
}

// setMapped records whether the map references the extent or slots of r. The caller holds a.mu.
func (a *Allocator) setMapped(r Ref, yes bool) {
	if r.whole() {
		a.setExtentMapped(r.Extent, yes)
		return
	}
	for i := range r.Blocks.All() {
		a.setSlotMapped(r.Slots[i], yes)
	}
}

// Unmap records that the map has stopped referencing the extents and slots.
func (a *Allocator) Unmap(extents []Freed, slots []Slot) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range extents {
		a.setExtentMapped(r.Extent, false)
	}
	for _, s := range slots {
		a.setSlotMapped(s, false)
	}
}

func (a *Allocator) setExtentMapped(extent uint64, yes bool) {
	d := a.files[extent/PerFile]
	w, m := bit(extent)
	if d.mapped[w]&m != 0 == yes {
		return
	}
	d.mapped[w] ^= m
	if d.dirtyPieces == 0 {
		a.dirtyFiles = append(a.dirtyFiles, d)
	}
	d.dirtyPieces |= 1 << (w / pieceWords)
}

func (a *Allocator) setSlotMapped(s Slot, yes bool) {
	d := a.files[s.Extent()/PerFile]
	m := &d.slotsOf(s.Extent()).mapped
	if yes {
		*m |= 1 << (s & 15)
	} else {
		*m &^= 1 << (s & 15)
	}
	a.setExtentMapped(s.Extent(), *m != 0)
	if d.dirtyPieces == 0 {
		a.dirtyFiles = append(a.dirtyFiles, d)
	}
	d.dirtyPieces |= 1 << (s.Extent() % PerFile / pieceExtents)
}

// appendPiece encodes a piece of a file. It appends nothing if the map references no extent in the piece.
func (d *dataFile) appendPiece(v []byte, piece int) []byte {
	words := d.mapped[piece*pieceWords:][:pieceWords]
	if *(*[pieceWords]uint64)(words) == [pieceWords]uint64{} {
		return v
	}
	le := binary.LittleEndian
	for _, w := range words {
		v = le.AppendUint64(v, w)
	}
	if d.slots[piece] == nil {
		return v
	}
	for i, u := range d.slots[piece] {
		if u.mapped != 0 {
			v = le.AppendUint16(le.AppendUint16(v, uint16(i)), uint16(u.mapped))
		}
	}
	return v
}

// LoadPiece loads a piece of the inventory, during recovery.
func (a *Allocator) LoadPiece(k, v []byte) error {
	le := binary.LittleEndian
	if len(k) != 5 || len(v) < pieceWords*8 || len(v)%4 != 0 {
		return defect.Corrupt("map", "has a malformed inventory piece %x of %d bytes", k, len(v))
	}
	piece := int(binary.BigEndian.Uint32(k[1:]))
	if piece/filePieces >= len(a.files) {
		return defect.Corrupt("map", "refers to extent %d, which lies beyond the brick's %d data files", uint64(piece)*pieceExtents, len(a.files))
	}
	d, first := a.files[piece/filePieces], piece%filePieces*pieceExtents
	for i := range pieceWords {
		d.mapped[first/64+i] = le.Uint64(v[8*i:])
	}
	for v = v[pieceWords*8:]; len(v) > 0; v = v[4:] {
		x, m := int(le.Uint16(v)), placement.Mask(le.Uint16(v[2:]))
		if x >= pieceExtents || m == 0 || d.mapped[(first+x)/64]>>(x%64)&1 == 0 {
			return defect.Corrupt("map", "has an inventory that lists slots %#x of the unused extent %d", m, x)
		}
		d.slotsOf(uint64(first + x)).mapped = m
	}
	return nil
}

// MarkAllDirty schedules every nonempty piece to be rewritten.
func (a *Allocator) MarkAllDirty() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, d := range a.files {
		for w, m := range d.mapped {
			if m != 0 {
				d.dirtyPieces |= 1 << (w / pieceWords)
			}
		}
		if d.dirtyPieces != 0 {
			a.dirtyFiles = append(a.dirtyFiles, d)
		}
	}
}

// WritePieces calls put for the pieces that have changed since they were last written, and reports whether none is left. An
// empty value deletes the piece. The argument "most" limits the number of pieces, but is checked only between data files.
// put must not keep the value, or call the allocator.
func (a *Allocator) WritePieces(most int, put func(k, v []byte)) (all bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var v []byte
	for ; len(a.dirtyFiles) > 0 && most > 0; a.dirtyFiles = a.dirtyFiles[:len(a.dirtyFiles)-1] {
		d := a.dirtyFiles[len(a.dirtyFiles)-1]
		for ; d.dirtyPieces != 0; d.dirtyPieces &= d.dirtyPieces - 1 {
			piece := bits.TrailingZeros32(d.dirtyPieces)
			v = d.appendPiece(v[:0], piece)
			put(d.pieceKey(piece), v)
			most--
		}
	}
	return len(a.dirtyFiles) == 0
}
