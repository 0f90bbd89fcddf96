package brick

import (
	"encoding/binary"
	"errors"
	"runtime"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// The map contains an inventory of the extents that its entries reference, so that Open need not read every
// entry. Each batch updates the entries and the inventory together, so they agree after any crash.
//
//	'x' | piece u32               the referenced extents and slots; see extent/inventory.go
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
	keyCount = 'n'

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

func epochCount(epoch placement.Key) countKey { return countKey{prefix: pmap.KeyData, epoch: epoch} }
func missingCount(l LinkID) countKey          { return countKey{prefix: keyMissing, space: memberKey{link: l}} }
func marksCount(s memberKey) countKey         { return countKey{prefix: keyMarks, space: s} }

func (c countKey) key() []byte {
	k := []byte{keyCount, c.prefix}
	if c.prefix == pmap.KeyData {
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
		case c.prefix == pmap.KeyData && len(k) == 2+4+4:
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
	return c, 0, defect.Corrupt("map", "has a malformed count: key %x, value %x", k, v)
}

// writeInventory adds the inventory's changes to a batch, one data file at a time, and reports whether it
// wrote all of them. The argument "most" limits the number of pieces, but the limit is checked only between
// files.
func (b *Brick) writeInventory(batch *pebble.Batch, most int) (all bool, err error) {
	all = b.alloc.WritePieces(most, func(k, v []byte) {
		if len(v) == 0 {
			err = errors.Join(err, batch.Delete(k, nil))
		} else {
			err = errors.Join(err, batch.Set(k, v, nil))
		}
	})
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
	return all, err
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
	err = b.pmap.ScanRaw(keyInventory, append(slices.Clone(keyInventory), 0), func(_, v []byte) error {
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
	large := b.pmap.Bytes() > b.o.fullScanMax
	b.rebuildInventory, rec.EntriesRead, rec.ScanDeferred = !kept, !large, !kept && large
	switch {
	case kept && large:
		err = errors.Join(b.pmap.ScanRaw([]byte{extent.KeyPiece}, []byte{extent.KeyPiece + 1}, b.alloc.LoadPiece), b.loadCounts())
	case large:
		err = errors.Join(b.countStale(), b.alloc.DeferScan())
		rec.Extents = b.alloc.Counts().Used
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
	b.alloc.UseMapped()
	rec.Extents = b.alloc.Counts().Used
	return err
}

// readEntries reads the whole map, with as many goroutines as there are processors.
func (b *Brick) readEntries() error {
	at := [][]byte{{pmap.KeyData}}
	if !b.o.Manual {
		at = append(at, b.pmap.Split(runtime.NumCPU())...)
	}
	at = append(at, []byte{pmap.KeyData + 1})
	errs := make([]error, len(at)-1)
	var readers sync.WaitGroup
	for i := range errs {
		readers.Go(func() {
			taken := map[placement.Key]int64{}
			n := 0
			errs[i] = b.pmap.Scan(at[i], at[i+1], func(k placement.Key, e *pmap.Entry) error {
				if n++; n%4096 == 0 && b.stopping() {
					return errNotScanned
				}
				countUsage(e, k, func(epoch placement.Key, n int64) { taken[epoch] += n })
				return b.alloc.LoadEntry(k, e.Ref())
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
	pieces, counts := 0, 0
	err = b.pmap.ScanRaw([]byte{extent.KeyPiece}, []byte{extent.KeyPiece + 1}, func(k, v []byte) error {
		if !b.alloc.HasPiece(k, v) {
			return errStop
		}
		pieces++
		return nil
	})
	for range b.alloc.Pieces() {
		pieces--
	}
	if err == nil {
		now := b.counts()
		counts = len(now)
		err = b.pmap.ScanRaw([]byte{keyCount}, []byte{keyCount + 1}, func(k, v []byte) error {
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
	return b.pmap.ScanRaw([]byte{keyCount}, []byte{keyCount + 1}, func(k, v []byte) error {
		c, n, err := parseCount(k, v)
		switch c.prefix {
		case pmap.KeyData:
			b.usage.add(c.epoch, n)
		case keyMissing:
			b.missingBlocks[c.space.link] = n
		case keyMarks:
			b.markedChunks[c.space] = n
		}
		return err
	})
}

// claimInventory records the journal's current opening number in the inventory, before anything else in the
// map changes. If the inventory is invalid, claimInventory rewrites it first. If the map has not been scanned
// yet, the inventory cannot be rewritten and stays invalid.
func (b *Brick) claimInventory(applied journal.LSN) error {
	commit := func(f func(*pebble.Batch) error) error {
		batch := b.pmap.DB.NewBatch()
		defer batch.Close()
		if err := f(batch); err != nil {
			return err
		}
		return batch.Commit(pebble.NoSync)
	}
	if b.rebuildInventory && b.alloc.ScanDeferred() {
		return commit(func(batch *pebble.Batch) error { return batch.Delete(keyInventory, nil) })
	}
	if b.rebuildInventory {
		b.rebuildInventory = false
		b.alloc.MarkAllDirty()
		b.dirtyCounts = b.counts()
		err := commit(func(batch *pebble.Batch) error {
			return errors.Join(batch.Delete(keyInventory, nil),
				batch.DeleteRange([]byte{extent.KeyPiece}, []byte{extent.KeyPiece + 1}, nil),
				batch.DeleteRange([]byte{keyCount}, []byte{keyCount + 1}, nil))
		})
		for all := false; !all && err == nil; {
			err = commit(func(batch *pebble.Batch) (err error) {
				all, err = b.writeInventory(batch, inventoryBatch)
				return err
			})
		}
		if err != nil {
			return pmap.WrapError(err)
		}
	}
	if err := commit(func(batch *pebble.Batch) error { return b.setInventoryOwner(batch, applied) }); err != nil {
		return pmap.WrapError(err)
	}
	if b.o.Manual { // the caller decides when to flush
		return nil
	}
	// Do not wait for the flush, which can block on a full file system.
	_, err := b.pmap.DB.AsyncFlush()
	return err
}
