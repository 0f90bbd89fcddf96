package brick

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"petal/journal"
	"petal/placement"
)

// The map contains an inventory of the extents that its entries reference, so that Open need not read every
// entry. Each batch updates the entries and the inventory together, so they agree after any crash.
//
//	'x' | piece u32, big-endian   a piece covers 512 extents: u64 x 8, one bit for each referenced extent;
//	                              then for each frag extent, ascending: index in the piece u16, referenced slots u16
//	'n' | prefix | owner          i64, a nonzero count: blocks that an epoch uses ('d' | family u32 | epoch u32),
//	                              missing blocks of a link ('i' | gmap u32 | position u32), chunks with marks for a member ('s' | .. | member u8)
//	"minventory2"                 the journal's opening number u64 and the applied mark u64 at the last update
//
// The journal's opening number counts how often it has been opened. A version of petal that predates the
// inventory changes the map without updating the inventory, but it does increment the opening number. The
// inventory is therefore valid only if it was last written during the journal's previous opening, and the
// applied mark has not moved since. Otherwise, as after an upgrade or an interrupted start, all entries are
// read and the inventory is rewritten.
//
// A map of up to fullScanMax bytes is always read in full. That takes less than a second, and finds damage
// before any data is served.
const (
	keyPiece = 'x'
	keyCount = 'n'

	pieceWords   = 8
	pieceExtents = pieceWords * 64
	filePieces   = extentsPerFile / pieceExtents // 32

	fullScanMax    = 256 << 20
	inventoryBatch = 4096 // pieces in each batch when the inventory is rewritten
)

var keyInventory = []byte("minventory2")

// countKey identifies a count of the inventory.
type countKey struct {
	prefix byte          // prefix of the keys that are counted
	epoch  placement.Key // see epochOf
	space  memberKey
}

func epochCount(epoch placement.Key) countKey { return countKey{prefix: keyData, epoch: epoch} }
func missingCount(l LinkID) countKey          { return countKey{prefix: keyMissing, space: memberKey{link: l}} }
func marksCount(s memberKey) countKey         { return countKey{prefix: keyMarks, space: s} }

func (c countKey) key() []byte {
	k := []byte{keyCount, c.prefix}
	if c.prefix == keyData {
		return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(k, uint32(c.epoch.Family)), uint32(c.epoch.Node))
	}
	k = appendLink(k[:1], c.prefix, c.space.link)
	if c.prefix == keyMarks {
		k = append(k, byte(c.space.member))
	}
	return k
}

// parseCount decodes a count from its key and value.
func parseCount(k, v []byte) (c countKey, n int64, err error) {
	if len(k) > 1 && len(v) == 8 {
		n = int64(binary.LittleEndian.Uint64(v))
		switch c.prefix = k[1]; {
		case c.prefix == keyData && len(k) == 2+4+4:
			c.epoch = placement.Key{Family: placement.Family(binary.BigEndian.Uint32(k[2:])), Node: placement.Epoch(binary.BigEndian.Uint32(k[6:]))}
			return c, n, nil
		case c.prefix == keyMissing && len(k) == 2+8:
			c.space.link = parseLink(k[1:])
			return c, n, nil
		case c.prefix == keyMarks && len(k) == 2+8+1:
			c.space = memberKey{parseLink(k[1:]), placement.Member(k[10])}
			return c, n, nil
		}
	}
	return c, 0, corrupt("map", "has a malformed count: key %x, value %x", k, v)
}

// replaceMapped updates the inventory when a map entry changes from "was" to "is".
func (a *allocator) replaceMapped(was, is *entry) {
	if was.samePlaces(is) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.setMapped(was, false)
	a.setMapped(is, true)
}

// setMapped records whether the map references the extent or slots of e. The caller holds a.mu.
func (a *allocator) setMapped(e *entry, yes bool) {
	switch e.Kind {
	case kindExtent:
		a.setExtentMapped(e.Extent, yes)
	case kindFrags:
		for m := e.Valid; m != 0; m &= m - 1 {
			a.setSlotMapped(e.Slot[bits.TrailingZeros16(uint16(m))], yes)
		}
	}
}

// unmap records that the map has stopped referencing the extents and slots.
func (a *allocator) unmap(extents []restingExtent, slots []slot) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range extents {
		a.setExtentMapped(r.extent, false)
	}
	for _, s := range slots {
		a.setSlotMapped(s, false)
	}
}

func (a *allocator) setExtentMapped(extent uint64, yes bool) {
	d := a.files[extent/extentsPerFile]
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

func (a *allocator) setSlotMapped(s slot, yes bool) {
	d := a.files[s.extent()/extentsPerFile]
	m := &d.slotsOf(s.extent()).mapped
	if yes {
		*m |= 1 << (s & 15)
	} else {
		*m &^= 1 << (s & 15)
	}
	a.setExtentMapped(s.extent(), *m != 0)
	if d.dirtyPieces == 0 {
		a.dirtyFiles = append(a.dirtyFiles, d)
	}
	d.dirtyPieces |= 1 << (s.extent() % extentsPerFile / pieceExtents)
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

// readPiece loads a piece of the inventory, at open.
func (a *allocator) readPiece(k, v []byte) error {
	le := binary.LittleEndian
	if len(k) != 5 || len(v) < pieceWords*8 || len(v)%4 != 0 {
		return corrupt("map", "has a malformed inventory piece %x of %d bytes", k, len(v))
	}
	piece := int(binary.BigEndian.Uint32(k[1:]))
	if piece/filePieces >= len(a.files) {
		return corrupt("map", "refers to extent %d, which lies beyond the brick's %d data files", uint64(piece)*pieceExtents, len(a.files))
	}
	d, first := a.files[piece/filePieces], piece%filePieces*pieceExtents
	for i := range pieceWords {
		d.mapped[first/64+i] = le.Uint64(v[8*i:])
	}
	for v = v[pieceWords*8:]; len(v) > 0; v = v[4:] {
		x, m := int(le.Uint16(v)), placement.Mask(le.Uint16(v[2:]))
		if x >= pieceExtents || m == 0 || d.mapped[(first+x)/64]>>(x%64)&1 == 0 {
			return corrupt("map", "has an inventory that lists slots %#x of the unused extent %d", m, x)
		}
		d.slotsOf(uint64(first + x)).mapped = m
	}
	return nil
}

// readEntry marks the extent or slots of an entry as mapped, during Open. It is safe for concurrent use.
func (a *allocator) readEntry(k placement.Key, e *entry) error {
	for m := e.Valid; m != 0; m &= m - 1 {
		at := e.place(bits.TrailingZeros16(uint16(m)))
		if at.extent()/extentsPerFile >= uint64(len(a.files)) {
			return corrupt("map", "refers to extent %d, but there are only %d data files", at.extent(), len(a.files))
		}
		d := a.files[at.extent()/extentsPerFile]
		w, extent := bit(at.extent())
		twice := false
		if e.Kind == kindExtent {
			m = 1 // all blocks are in one extent, which is checked once
			twice = atomic.OrUint64(&d.mapped[w], extent)&extent != 0
		} else {
			a.mu.Lock()
			slots := &d.slotsOf(at.extent()).mapped
			was := atomic.OrUint64(&d.mapped[w], extent)&extent != 0
			twice = *slots>>(at&15)&1 != 0 || was && *slots == 0
			*slots |= 1 << (at & 15)
			a.mu.Unlock()
		}
		if twice {
			return corrupt("map", "refers to extent %d twice, the second time for family %d chunk %d", at.extent(), k.Family, k.Chunk)
		}
	}
	return nil
}

// useMapped marks exactly the mapped extents as used, during Open.
func (a *allocator) useMapped() {
	for _, d := range a.files {
		d.used, d.backed = d.mapped, d.mapped
		for _, w := range d.mapped {
			a.used += int64(bits.OnesCount64(w))
		}
		for piece, uses := range d.slots {
			if uses == nil {
				continue
			}
			for i := range uses {
				u := &uses[i]
				if u.used = u.mapped; u.roomy() {
					a.frags.roomy = append(a.frags.roomy, uint64(d.index)*extentsPerFile+uint64(piece*pieceExtents+i))
				}
			}
		}
	}
}

// writeInventory adds the inventory's changes to a batch, one data file at a time, and reports whether it
// wrote all of them. The argument "most" limits the number of pieces, but the limit is checked only between
// files.
func (b *Brick) writeInventory(batch *pebble.Batch, most int) (all bool, err error) {
	a := &b.alloc
	a.mu.Lock()
	defer a.mu.Unlock()
	var v []byte
	for ; len(a.dirtyFiles) > 0 && most > 0; a.dirtyFiles = a.dirtyFiles[:len(a.dirtyFiles)-1] {
		d := a.dirtyFiles[len(a.dirtyFiles)-1]
		for ; d.dirtyPieces != 0; d.dirtyPieces &= d.dirtyPieces - 1 {
			piece := bits.TrailingZeros32(d.dirtyPieces)
			k := binary.BigEndian.AppendUint32([]byte{keyPiece}, uint32(d.index*filePieces+piece))
			if v = d.appendPiece(v[:0], piece); len(v) == 0 {
				err = errors.Join(err, batch.Delete(k, nil))
			} else {
				err = errors.Join(err, batch.Set(k, v, nil))
			}
			most--
		}
	}
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	for c, n := range b.dirtyCounts {
		if n == 0 {
			err = errors.Join(err, batch.Delete(c.key(), nil))
		} else {
			err = errors.Join(err, batch.Set(c.key(), binary.LittleEndian.AppendUint64(nil, uint64(n)), nil))
		}
	}
	clear(b.dirtyCounts)
	return len(a.dirtyFiles) == 0, err
}

// setInventoryOwner adds the journal's opening number (how often it has been opened) and the applied mark to
// a batch. inventoryValid compares them at the next Open.
func (b *Brick) setInventoryOwner(batch *pebble.Batch, applied journal.LSN) error {
	opening := b.journal.Opening()
	if opening == 0 {
		return nil
	}
	return batch.Set(keyInventory, binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, opening), uint64(applied)), nil)
}

// inventoryValid reports whether the inventory agrees with the map's entries.
func (b *Brick) inventoryValid(applied journal.LSN) (yes bool, err error) {
	err = b.pmap.scanRaw(keyInventory, append(slices.Clone(keyInventory), 0), func(_, v []byte) error {
		yes = len(v) == 16 && binary.LittleEndian.Uint64(v)+1 == b.journal.Opening() && journal.LSN(binary.LittleEndian.Uint64(v[8:])) == applied
		return nil
	})
	return yes, err
}

// loadInventory finds out which extents are used, and loads the counts. It reads the inventory if
// that is valid, and otherwise all entries.
func (b *Brick) loadInventory(applied journal.LSN, rec *Recovery) error {
	kept, err := b.inventoryValid(applied)
	if err != nil {
		return err
	}
	large := b.pmap.bytes() > b.o.fullScanMax
	b.rebuildInventory, rec.EntriesRead, rec.ScanDeferred = !kept, !large, !kept && large
	switch {
	case kept && large:
		err = errors.Join(b.pmap.scanRaw([]byte{keyPiece}, []byte{keyPiece + 1}, b.alloc.readPiece), b.loadCounts())
	case large:
		err = errors.Join(b.countStale(), b.deferScan())
		rec.Extents = b.alloc.used
		return err
	default:
		err = errors.Join(b.readEntries(), b.countStale())
	}
	if err == nil && kept && !large {
		if kept, err = b.compareInventory(); !kept && err == nil {
			b.rebuildInventory, rec.InventoryWrong = true, true
			b.o.Log.Error("the brick's record of its used space is inconsistent; rebuilding it from the block map")
		}
	}
	b.alloc.useMapped()
	rec.Extents = b.alloc.used
	return err
}

// readEntries reads the whole map, with as many goroutines as there are processors.
func (b *Brick) readEntries() error {
	at := [][]byte{{keyData}}
	if !b.o.Manual {
		at = append(at, b.pmap.split(runtime.NumCPU())...)
	}
	at = append(at, []byte{keyData + 1})
	errs := make([]error, len(at)-1)
	var readers sync.WaitGroup
	for i := range errs {
		readers.Go(func() {
			taken := map[placement.Key]int64{}
			n := 0
			errs[i] = b.pmap.scan(at[i], at[i+1], func(k placement.Key, e *entry) error {
				if n++; n%4096 == 0 && b.stopping() {
					return errNotScanned
				}
				e.count(k, func(epoch placement.Key, n int64) { taken[epoch] += n })
				return b.alloc.readEntry(k, e)
			})
			b.usageMu.Lock()
			defer b.usageMu.Unlock()
			for epoch, n := range taken {
				b.usage.add(epoch, n)
			}
		})
	}
	readers.Wait()
	return errors.Join(errs...)
}

// compareInventory reports whether the inventory agrees with the entries that have been read.
func (b *Brick) compareInventory() (same bool, err error) {
	var v []byte
	pieces, counts := 0, 0
	err = b.pmap.scanRaw([]byte{keyPiece}, []byte{keyPiece + 1}, func(k, has []byte) error {
		if len(k) != 5 {
			return errStop
		}
		i := int(binary.BigEndian.Uint32(k[1:]))
		if i/filePieces >= len(b.alloc.files) {
			return errStop
		}
		if v = b.alloc.files[i/filePieces].appendPiece(v[:0], i%filePieces); len(v) == 0 || string(v) != string(has) {
			return errStop
		}
		pieces++
		return nil
	})
	for _, d := range b.alloc.files {
		for i := range filePieces {
			if len(d.appendPiece(v[:0], i)) > 0 {
				pieces--
			}
		}
	}
	if err == nil {
		now := b.counts()
		counts = len(now)
		err = b.pmap.scanRaw([]byte{keyCount}, []byte{keyCount + 1}, func(k, v []byte) error {
			c, n, err := parseCount(k, v)
			if err == nil && now[c] != n {
				err = errStop
			}
			counts--
			return err
		})
	}
	if err != nil && err != errStop {
		return false, err
	}
	return err == nil && pieces == 0 && counts == 0, nil
}

// counts returns all counts that are not zero.
func (b *Brick) counts() map[countKey]int64 {
	all := map[countKey]int64{}
	for k, n := range b.usage {
		if k.Node != 0 {
			all[epochCount(k)] = n
		}
	}
	for l, n := range b.missingBlocks {
		all[missingCount(l)] = n
	}
	for s, n := range b.markedChunks {
		all[marksCount(s)] = n
	}
	for k, n := range all {
		if n == 0 {
			delete(all, k)
		}
	}
	return all
}

func (b *Brick) loadCounts() error {
	return b.pmap.scanRaw([]byte{keyCount}, []byte{keyCount + 1}, func(k, v []byte) error {
		c, n, err := parseCount(k, v)
		switch c.prefix {
		case keyData:
			b.usage.add(c.epoch, n)
		case keyMissing:
			b.missingBlocks[c.space.link] = n
		case keyMarks:
			b.markedChunks[c.space] = n
		}
		return err
	})
}

// markAllDirty schedules every nonempty piece to be rewritten.
func (a *allocator) markAllDirty() {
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

// claimInventory records the journal's current opening number in the inventory, before anything else in the
// map changes. If the inventory is invalid, claimInventory rewrites it first. If the map has not been scanned
// yet, the inventory cannot be rewritten and stays invalid.
func (b *Brick) claimInventory(applied journal.LSN) error {
	commit := func(f func(*pebble.Batch) error) error {
		batch := b.pmap.db.NewBatch()
		defer batch.Close()
		if err := f(batch); err != nil {
			return err
		}
		return batch.Commit(pebble.NoSync)
	}
	if b.rebuildInventory && b.alloc.usedUnknown.Load() {
		return commit(func(batch *pebble.Batch) error { return batch.Delete(keyInventory, nil) })
	}
	if b.rebuildInventory {
		b.rebuildInventory = false
		b.alloc.markAllDirty()
		b.dirtyCounts = b.counts()
		err := commit(func(batch *pebble.Batch) error {
			return errors.Join(batch.Delete(keyInventory, nil),
				batch.DeleteRange([]byte{keyPiece}, []byte{keyPiece + 1}, nil),
				batch.DeleteRange([]byte{keyCount}, []byte{keyCount + 1}, nil))
		})
		for all := false; !all && err == nil; {
			err = commit(func(batch *pebble.Batch) (err error) {
				all, err = b.writeInventory(batch, inventoryBatch)
				return err
			})
		}
		if err != nil {
			return mapError(err)
		}
	}
	if err := commit(func(batch *pebble.Batch) error { return b.setInventoryOwner(batch, applied) }); err != nil {
		return mapError(err)
	}
	if b.o.Manual { // the caller decides when to flush
		return nil
	}
	// Do not wait for the flush, which can block on a full file system.
	_, err := b.pmap.db.AsyncFlush()
	return err
}
