package extent

import (
	"fmt"
	"math/bits"
	"sync/atomic"

	"petal/cluster/brick/defect"
	"petal/journal/vfs"
	"petal/placement"
)

// LoadEntry marks the extent or slots of an entry as mapped, during recovery. It is safe for concurrent use.
func (a *Allocator) LoadEntry(k placement.Key, r Ref) error {
	for m := r.Blocks; m != 0; m &= m - 1 {
		at := r.place(bits.TrailingZeros16(uint16(m)))
		if at.Extent()/PerFile >= uint64(len(a.files)) {
			return defect.Corrupt("map", "refers to extent %d, but there are only %d data files", at.Extent(), len(a.files))
		}
		d := a.files[at.Extent()/PerFile]
		w, extent := bit(at.Extent())
		twice := false
		if r.whole() {
			m = 1 // all blocks are in one extent, which is checked once
			twice = atomic.OrUint64(&d.mapped[w], extent)&extent != 0
		} else {
			a.mu.Lock()
			slots := &d.slotsOf(at.Extent()).mapped
			was := atomic.OrUint64(&d.mapped[w], extent)&extent != 0
			twice = *slots>>(at&15)&1 != 0 || was && *slots == 0
			*slots |= 1 << (at & 15)
			a.mu.Unlock()
		}
		if twice {
			return defect.Corrupt("map", "refers to extent %d twice, the second time for family %d chunk %d", at.Extent(), k.Family, k.Chunk)
		}
	}
	return nil
}

// UseMapped marks exactly the mapped extents as used, during recovery.
func (a *Allocator) UseMapped() {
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
					a.frags.roomy = append(a.frags.roomy, uint64(d.index)*PerFile+uint64(piece*pieceExtents+i))
				}
			}
		}
	}
}

// Claim marks an extent as used because a journal record of chunk k references it. It is called during recovery,
// and returns false if the extent was already used.
func (a *Allocator) Claim(extent uint64, k placement.Key) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if extent/PerFile >= uint64(len(a.files)) {
		return false, defect.Corrupt("journal", "refers to extent %d, but there are only %d data files", extent, len(a.files))
	}
	if a.deferred.claims != nil {
		if _, ok := a.deferred.claims[extent]; ok {
			return false, nil
		}
		a.deferred.claims[extent] = k
		return true, nil
	}
	return a.markUsed(extent), nil
}

// ClaimTorn marks the extent of a torn record as used. It returns false if the extent is already used by
// another record or by the map.
func (a *Allocator) ClaimTorn(extent uint64) (bool, error) {
	for i := uint64(len(a.files)); i <= extent/PerFile; i++ {
		// The file was created for this record, and the crash lost its directory entry.
		if made, err := a.addFile(); err != nil || !made {
			return false, err
		}
	}
	return a.Claim(extent, placement.Key{})
}

// FreeUnmapped releases a used extent that the map never referenced. The extent becomes unbacked, because it
// may have no space allocated.
func (a *Allocator) FreeUnmapped(extent uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.deferred.claims != nil:
		delete(a.deferred.claims, extent)
	case !a.deferred.taken[extent]:
		a.markFree(extent, false)
	}
}

// deferredScan is the state of an allocator between DeferScan and FinishScan.
type deferredScan struct {
	promisable int64                    // extents that may still be reserved
	claims     map[uint64]placement.Key // the chunk for each extent that a journal record references; the zero key means that the record is torn
	taken      map[uint64]bool          // extents that torn records reference, but that another chunk uses
}

// DeferScan lets the brick serve before its map has been read. Until FinishScan, space can be reserved, but no extent
// can be taken.
func (a *Allocator) DeferScan() error {
	spare, err := a.spare()
	if err != nil {
		return err
	}
	for i := range a.files {
		f, err := a.Files.Get(i, vfs.Direct)
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		taken, err := f.Allocated()
		a.Files.Put(f)
		if err != nil {
			return fmt.Errorf("brick: %w", err)
		}
		a.used += taken / Size
	}
	a.deferred.claims, a.deferred.taken = map[uint64]placement.Key{}, map[uint64]bool{}
	a.deferred.promisable = max(0, min(spare/Size, a.limit-a.used))
	a.usedUnknown.Store(true)
	return nil
}

// ScanDeferred reports whether the allocator is between DeferScan and FinishScan.
func (a *Allocator) ScanDeferred() bool { return a.usedUnknown.Load() }

// FinishScan ends a deferred scan, after LoadEntry has been called for the whole map. It calls check for each extent that
// both the map and a journal record of chunk k reference, and returns the first error. Reservations may be made meanwhile.
func (a *Allocator) FinishScan(check func(k placement.Key, extent uint64) error) error {
	a.mu.Lock()
	a.used = 0
	a.UseMapped()
	early := a.deferred.claims
	a.deferred.claims = nil // from here on, the methods Claim and FreeUnmapped change the allocator's bitmaps directly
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
		if err := check(k, x); err != nil {
			return err
		}
	}
	a.mu.Lock()
	a.deferred.promisable = 0
	a.mu.Unlock()
	a.usedUnknown.Store(false) // from here on the allocator may grow
	return a.BackReserved(false)
}
