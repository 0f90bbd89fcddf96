package brick

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// pieceEntries is the number of map entries that one control record erases. It limits the memory of an erasure, and
// how long other records wait for the destager. Tests change it.
var pieceEntries = 1 << 13

// erasure is a batch that removes entries from the map.
type erasure struct {
	b       *Brick
	batch   *pebble.Batch
	rest    []extent.Freed
	slots   []extent.Slot
	seen    map[uint64]bool // the extents in rest
	done    []*pendingRecord
	left    int                     // how many more keys of a family the piece may visit
	next    []byte                  // the key of the stale index at which stale begins, and at which it has stopped
	freed   map[placement.Key]int64 // freed blocks, keyed by epochOf
	marks   map[memberKey]int64
	missing map[LinkID]int64
}

func (b *Brick) erase(control *pendingRecord) *erasure {
	return &erasure{
		b: b, batch: b.pmap.DB.NewBatch(), done: []*pendingRecord{control}, left: pieceEntries,
		seen: map[uint64]bool{}, freed: map[placement.Key]int64{}, marks: map[memberKey]int64{}, missing: map[LinkID]int64{},
	}
}

// entries erases the entries of a family. If they do not fit into a piece, it erases the first ones and returns errStop.
func (x *erasure) entries(f placement.Family) error {
	lo, hi := pmap.FamilyBounds(f)
	stop := x.b.pmap.Scan(lo, hi, func(k placement.Key, e *pmap.Entry) error {
		if x.left--; x.left < 0 {
			hi = pmap.AppendKey(nil, k)
			return errStop
		}
		x.entry(k, e)
		return listEntry(x.batch, k, true, false)
	})
	if stop != nil && stop != errStop {
		return stop
	}
	return cmp.Or(x.batch.DeleteRange(lo, hi, nil), stop) // the next piece skips a deleted range with one seek
}

// entry frees the extent or slots of a chunk's entry.
func (x *erasure) entry(k placement.Key, e *pmap.Entry) {
	if e.Kind == pmap.KindExtent {
		x.extent(e.Extent)
	}
	for i := range e.Slot {
		if e.Kind == pmap.KindFrags && e.Valid>>i&1 != 0 {
			x.slots = append(x.slots, e.Slot[i])
		}
	}
	countUsage(e, k, func(epoch placement.Key, n int64) { x.freed[epoch] += n })
}

func (x *erasure) extent(e uint64) {
	if !x.seen[e] {
		x.seen[e] = true
		x.rest = append(x.rest, extent.Freed{Extent: e, Punch: true})
	}
}

// stale erases the entries of the stale index that belong to an epoch, or to a family if the epoch is 0. It visits those of
// the whole family in either case. If they do not fit into the piece, it returns errStop after the first ones.
func (x *erasure) stale(of placement.Key) error {
	if err := x.staleUnder(keyMissing, missingKeySize, of); err != nil {
		return err
	}
	return x.staleUnder(keyMarks, marksKeySize, of)
}

// staleUnder is like stale for one part of the index, whose keys have the given size. It seeks to the family in the list of each bucket.
func (x *erasure) staleUnder(prefix byte, size int, of placement.Key) error {
	return x.b.pmap.Iterate([]byte{prefix}, []byte{prefix + 1}, func(it *pebble.Iterator) error {
		for ok := it.SeekGE(x.resume([]byte{prefix})); ok; {
			if len(it.Key()) != size {
				return defect.Corrupt("map", "has a malformed stale index key %x", it.Key())
			}
			list := slices.Clone(it.Key()[:size-chunkSuffixSize])
			if err := x.staleIn(it, binary.BigEndian.AppendUint32(slices.Clip(list), uint32(of.Family)), of.Node); err != nil {
				return err
			}
			ok = it.Error() == nil && it.SeekGE(keyAfter(list))
		}
		return nil
	})
}

// resume returns the later of a key and x.next.
func (x *erasure) resume(k []byte) []byte {
	if bytes.Compare(k, x.next) < 0 {
		return x.next
	}
	return k
}

// staleIn is like stale for the keys of one family in the list of one bucket. These keys begin with lo.
func (x *erasure) staleIn(it *pebble.Iterator, lo []byte, epoch placement.Epoch) (stop error) {
	hi, found := keyAfter(lo), false
	for ok := it.SeekGE(x.resume(lo)); ok && bytes.HasPrefix(it.Key(), lo); ok = it.Next() {
		k := it.Key()
		if x.left--; x.left < 0 {
			x.next = slices.Clone(k)
			hi, stop = x.next, errStop
			break
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return pmap.WrapError(err)
		}
		key, m, _, err := parseStale(k[len(lo)-4:], v)
		if err == nil && key.Node == epoch {
			err = x.batch.Delete(k, nil)
		} else if err == nil && epoch != 0 {
			continue
		}
		if err != nil {
			return err
		}
		if found = true; k[0] == keyMarks {
			x.marks[memberKey{parseLink(k), placement.Member(k[9])}]--
		} else {
			x.missing[parseLink(k)] -= int64(blocks(m))
		}
	}
	if found && epoch == 0 {
		return cmp.Or(x.batch.DeleteRange(lo, hi, nil), stop)
	}
	return stop
}

// apply commits the batch, and marks the extents and slots that it has freed as resting.
func (x *erasure) apply() error {
	b := x.b
	for epoch, n := range x.freed {
		b.addUsage(epoch, -n)
	}
	b.addCounts(x.missing, x.marks)
	b.alloc.Unmap(x.rest, x.slots)
	if err := b.commitDone(x.batch, x.done); err != nil {
		return err
	}
	b.pmap.ForgetAll()
	for _, r := range x.rest {
		b.alloc.Rest(r.Extent, r.Punch)
	}
	for _, s := range x.slots {
		b.alloc.RestSlot(s)
	}
	return nil
}
