package extent

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/bits"

	"petal/placement"
)

// These methods let a brick compare its allocator with its map. Nothing else may use the allocator meanwhile.

// Pieces yields the key and the value of each piece that the inventory should have.
func (a *Allocator) Pieces() iter.Seq2[string, string] {
	return func(yield func(k, v string) bool) {
		var v []byte
		for _, d := range a.files {
			for piece := range filePieces {
				if v = d.appendPiece(v[:0], piece); len(v) > 0 && !yield(string(d.pieceKey(piece)), string(v)) {
					return
				}
			}
		}
	}
}

// HasPiece reports whether Pieces would yield the key and the value.
func (a *Allocator) HasPiece(k, v []byte) bool {
	if len(k) != 5 || len(v) == 0 {
		return false
	}
	i := int(binary.BigEndian.Uint32(k[1:]))
	return i/filePieces < len(a.files) && bytes.Equal(v, a.files[i/filePieces].appendPiece(make([]byte, 0, len(v)), i%filePieces))
}

// Audit checks the allocator's invariants, and returns the used extents with their used slots. It is slow, and meant for tests.
func (a *Allocator) Audit() (map[uint64]placement.Mask, error) {
	used := map[uint64]placement.Mask{}
	for _, d := range a.files {
		first := uint64(d.index) * PerFile
		for w, m := range d.used {
			if d.mapped[w]&^m != 0 {
				return nil, errors.New("an extent that the map names is free")
			}
			for ; m != 0; m &= m - 1 {
				used[first+uint64(w*64+bits.TrailingZeros64(m))] = 0
			}
		}
		for piece, uses := range d.slots {
			for i := 0; uses != nil && i < len(uses); i++ {
				if uses[i].used == 0 {
					continue
				}
				x := first + uint64(piece*pieceExtents+i)
				if _, ok := used[x]; !ok {
					return nil, fmt.Errorf("the free extent %d has used slots", x)
				}
				used[x] = uses[i].used
			}
		}
	}
	if int64(len(used)) != a.used {
		return nil, fmt.Errorf("%d extents are used, but %d are counted", len(used), a.used)
	}
	return used, a.checkRows()
}

// checkRows compares the allocator's classes and counts of groups with its bitmaps.
func (a *Allocator) checkRows() error {
	var count [groupExtents + 1]int64
	for _, d := range a.files {
		for g, class := range d.classes {
			longest := uint8(0)
			for m := a.rows.available(d, uint64(d.index*PerFile+g*groupExtents)); m != 0; m &= m << 1 {
				longest++
			}
			if count[class]++; class != longest {
				return fmt.Errorf("group %d of file %d is in class %d, want %d", g, d.index, class, longest)
			}
		}
	}
	if count[0] = 0; count != a.rows.count {
		return fmt.Errorf("the classes count %v groups, want %v", a.rows.count, count)
	}
	return nil
}
