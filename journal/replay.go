package journal

import (
	"fmt"
	"sort"
	"sync/atomic"

	"petal/journal/record"
)

func newSlots(n uint32) []atomic.Pointer[segment] { return make([]atomic.Pointer[segment], n) }

// Entry is a record read back by Replay.
type Entry struct {
	LSN      LSN
	Position Position
	Head     []byte   // valid during the call
	CRC      []uint32 // valid during the call; Open checked the data against it, see Rotten
	Blocks   int      // data blocks; read them with ReadBlocks
	// Rotten means that Head is intact but some data does not match CRC. The record is listed in
	// Recovery.Rotten: the owner can tell what it changed, but its data is lost.
	Rotten bool
}

// Replay calls f, in order, for each record that Open found and whose LSN is not below the argument from. It
// includes a corrupt record if its Head is intact, and sets Entry.Rotten for it. Replay stops at the first
// error from f and returns it. It also fails if a record has become unreadable since Open. It may be called
// repeatedly, but only before the first Append or Trim.
func (j *Journal) Replay(from LSN, f func(Entry) error) error {
	w := newWindow(j.sizeMax())
	var e Entry
	for i := range j.groups {
		g := &j.groups[i]
		if g.to <= from {
			continue
		}
		if w.file != g.seg.file {
			w.reset(g.seg.file)
		}
		off := int64(g.block) * BlockSize
		view, err := record.Parse(w.at(off, int(g.header)*BlockSize), j.opts.UUID)
		if err == nil && LSN(view.First()) != g.first {
			err = record.ErrForeign
		}
		if err != nil {
			kind := ErrCorrupt
			if len(w.unreadable) > 0 {
				kind = ErrUnreadable
			}
			return fmt.Errorf("%w since it was opened: segment %s, block %d: %w", kind, segmentName(g.seg.slot), g.block, err)
		}
		view.Frames(func(lsn uint64, block int, fr record.Frame) bool {
			e.LSN = LSN(lsn)
			if e.LSN < max(from, g.from) || e.LSN >= g.to {
				return true
			}
			e.Rotten = j.isCorrupt(e.LSN)
			e.Position = Position{Segment: g.seg.slot, Block: g.block + uint32(block)}
			e.Head, e.Blocks, e.CRC = fr.Head(), fr.Blocks(), e.CRC[:0]
			for i := range fr.Blocks() {
				e.CRC = append(e.CRC, fr.CRC(i))
			}
			err = f(e)
			return err == nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isCorrupt reports whether a record is in Recovery.Rotten. If such a record has a frame, the damage is in
// its data.
func (j *Journal) isCorrupt(x LSN) bool {
	i := sort.Search(len(j.corrupt), func(i int) bool { return j.corrupt[i].To >= x })
	return i < len(j.corrupt) && j.corrupt[i].From <= x
}
