package brick

import (
	"errors"
	"fmt"

	"petal/journal/vfs"
	"petal/placement"
)

// deferredScan is the state of a brick whose map has not been scanned yet. Scanning a large map without a
// valid inventory takes longer than hosts will wait. The brick therefore starts serving immediately, and the
// destager scans the map before it does anything else. During the scan:
//
//	reads     work normally, since they do not need the allocator
//	writes    go to the journal, even whole chunks; their space is reserved from
//	          what remains of the file system and of the brick's limit
//	extents   are neither allocated nor freed, since it is unknown which are used
//	journal   is not trimmed; if it fills up, writes wait
//
// After a crash during the scan, the next Open defers the scan again.
type deferredScan struct {
	promisable int64                    // extents that may still be reserved
	claims     map[uint64]placement.Key // the chunk for each extent that a journal record references; the zero key means that the record is torn
	taken      map[uint64]bool          // extents that torn records reference, but that another chunk uses
}

var errNotScanned = errors.New("brick: the brick was closed before its block map had been read")

// deferScan postpones the scan of the map. It is called during Open.
func (b *Brick) deferScan() error {
	a := &b.alloc
	spare, err := a.spare()
	if err != nil {
		return err
	}
	for i := range a.files {
		f, err := a.open.get(i, vfs.Direct)
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		taken, err := f.Allocated()
		a.open.put(f)
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		a.used += taken / extentSize
	}
	a.deferred.claims, a.deferred.taken = map[uint64]placement.Key{}, map[uint64]bool{}
	a.deferred.promisable = max(0, min(spare/extentSize, a.limit-a.used))
	a.usedUnknown.Store(true)
	return nil
}

// finishScan performs a deferred scan of the map. The destager calls it before anything else.
func (b *Brick) finishScan() error {
	a := &b.alloc
	if !a.usedUnknown.Load() {
		return nil
	}
	began := b.o.Now()
	if err := b.readEntries(); err != nil {
		return err
	}
	a.mu.Lock()
	a.used = 0
	a.useMapped()
	early := a.deferred.claims
	a.deferred.claims = nil // from here on, the methods claim and freeUnmapped change the allocator's bitmaps directly
	for x, k := range early {
		if a.markUsed(x) {
			delete(early, x)
		} else if k == (placement.Key{}) {
			a.deferred.taken[x] = true
		}
	}
	a.mu.Unlock()
	for x, k := range early {
		if k == (placement.Key{}) {
			continue
		}
		if err := b.sameExtent(k, x); err != nil {
			return err
		}
	}
	a.mu.Lock()
	a.deferred.promisable = 0
	a.mu.Unlock()
	a.usedUnknown.Store(false) // from here on the allocator may grow
	if err := a.backReserved(false); err != nil {
		return err
	}
	b.o.Log.Info("finished scanning the brick's map", "took", b.o.Now().Sub(began), "extents", a.used)
	return b.claimInventory(b.destager.marked)
}

// sameExtent is called for an extent that both the map and a journal record of chunk k reference. It returns
// an error unless the map also uses the extent for chunk k.
func (b *Brick) sameExtent(k placement.Key, extent uint64) error {
	var e entry
	if err := b.pmap.lookup(k, &e); err != nil {
		return err
	}
	if !e.in(extent) {
		return corrupt("journal", "has a record of family %d chunk %d that refers to extent %d, which is already in use", k.Family, k.Chunk, extent)
	}
	return nil
}
