package brick

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// usage is the number of blocks that each epoch and each family uses, keyed by epochOf.
type usage map[placement.Key]int64

// add adds blocks to the counts of an epoch and its family.
func (u usage) add(epoch placement.Key, blocks int64) {
	for _, k := range [...]placement.Key{epoch, {Family: epoch.Family}} {
		if u[k] += blocks; u[k] == 0 {
			delete(u, k)
		}
	}
}

// Usage returns the bytes of extent space that epoch n uses exclusively, or that the whole family uses if n
// is 0. It ignores records that are not destaged yet. If the family is a derived number from Family.Seals, Usage
// returns the size of the original family's sealed blocks, which use no extents of their own on this brick.
func (b *Brick) Usage(f placement.Family, n placement.Epoch) int64 {
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	return b.usage[placement.Key{Family: f, Node: n}] * placement.BlockSize
}

// Space returns the brick's space in bytes. The result "used" includes the reservations of records that are
// not destaged yet, and "avail" is how much more data the brick can accept. The result "total" is the sum of
// the two, and may shrink when other users fill the file system. Space is cheap and does not wait for the
// drive.
func (b *Brick) Space() (used, avail, total uint64) {
	used, avail = b.alloc.Space()
	return used, avail, used + avail
}

// exactFrom is the least size of a brick whose total space can be exact. In a smaller one, the changing size of the map
// and the other files is too large a part.
const exactFrom = 64 << 30

// HasExactSize reports whether the total of Space is the brick's own, and not a part of a file system that others fill too.
func (b *Brick) HasExactSize() bool {
	_, _, total := b.Space()
	return total >= max(exactFrom, b.alloc.Ceiling()/8*7)
}

// Freeing reports whether a write that found no space may succeed shortly, because zeroed blocks have not
// been freed yet or the map is still being scanned.
func (b *Brick) Freeing() bool { return b.pending.zeros.Load() > 0 || b.alloc.ScanDeferred() }

// Provisioned returns the blocks of a chunk that have space allocated, as seen along a lineage. If zeros is
// true, it includes the blocks that were zeroed in one of the epochs.
func (b *Brick) Provisioned(f placement.Family, lineage []placement.Epoch, c placement.Chunk, zeros bool) (placement.Mask, error) {
	op := ReadOp{Family: f, Lineage: lineage, Chunk: c, Count: placement.BlocksPerChunk, Raw: zeros}
	if err := b.find(&op, &op.place); err != nil {
		return 0, err
	}
	op.place.release()
	if zeros {
		return ^op.Absent, nil
	}
	var m placement.Mask
	for i := range op.place {
		if op.place[i].kind != placeZero {
			m |= 1 << i
		}
	}
	return m, nil
}

// Mapped yields, in ascending order, the chunks in [from, last] that belong to the buckets and have data or missing
// blocks in any epoch of the family. It considers both the map and committed records that are not destaged yet. An error is
// yielded last. Mapped may wait for the drive.
//
// If the list "epochs" is not nil, Mapped instead yields the chunks that have any blocks in one of those
// epochs, including zeroed blocks. The list must not include the family's first epoch. Mapped may yield extra
// chunks that have pending records in other epochs.
func (b *Brick) Mapped(f placement.Family, buckets *BucketSet, from, last placement.Chunk, epochs []placement.Epoch) iter.Seq2[placement.Chunk, error] {
	b.o.OnScan()
	return func(yield func(placement.Chunk, error) bool) {
		enough, next := errors.New("enough"), from
		add := func(c placement.Chunk) error {
			if c < next || !buckets.Has(placement.BucketOf(f, c)) { // the chunk may have been yielded already, for another epoch
				return nil
			}
			if next = c + 1; !yield(c, nil) {
				return enough
			}
			return nil
		}
		// Read the index before the map, because destaging moves records from the index to the map.
		waiting := b.pending.mapped(f, from, last, epochs != nil)
		upTo := func(c placement.Chunk) (err error) {
			for ; err == nil && len(waiting) > 0 && waiting[0] <= c; waiting = waiting[1:] {
				err = add(waiting[0])
			}
			return err
		}
		reach := func(c placement.Chunk) error {
			if err := upTo(c); err != nil {
				return err
			}
			return add(c)
		}
		var err error
		if epochs == nil {
			err = b.scanFamily(f, buckets, from, min(last, pmap.MaxChunk), reach)
		} else {
			err = b.scanEpochs(f, buckets, epochs, from, last, reach)
		}
		if err == nil {
			err = upTo(last)
		}
		if err != nil && err != enough {
			yield(0, err)
		}
	}
}

// scanFamily calls f, in order, for each chunk in [from, last] that belongs to the buckets and has data or missing
// blocks in some map entry of the family. It then skips the chunk's remaining entries, which can be many if the family has
// many clones.
func (b *Brick) scanFamily(family placement.Family, buckets *BucketSet, from, last placement.Chunk, f func(placement.Chunk) error) error {
	lo, _ := pmap.FamilyBounds(family)
	at := func(c placement.Chunk) []byte { return binary.BigEndian.AppendUint64(slices.Clip(lo), uint64(c)) }
	return b.pmap.Iterate(at(from), at(last+1), func(it *pebble.Iterator) error {
		var e pmap.Entry
		for next, ok := from, it.First(); ok; {
			k, err := pmap.ParseKey(it.Key())
			if err != nil {
				return err
			}
			if next = buckets.Next(family, max(next, k.Chunk)); k.Chunk < next {
				ok = it.SeekGE(at(next))
				continue
			}
			v, err := it.ValueAndErr()
			if err != nil {
				return pmap.WrapError(err)
			}
			if err := pmap.ParseEntry(v, &e); err != nil {
				return fmt.Errorf("entry of family %d chunk %d epoch %d: %w", k.Family, k.Chunk, k.Node, err)
			}
			if e.Held() != 0 {
				if err := f(k.Chunk); err != nil {
					return err
				}
				next = k.Chunk + 1
			}
			ok = it.Next()
		}
		return nil
	})
}

// mapped returns, in ascending order, the chunks of a range that have committed writes, or any committed
// records if zeros is true.
func (x *pendingIndex) mapped(f placement.Family, from, last placement.Chunk, zeros bool) (found []placement.Chunk) {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		for k, c := range s.chunks {
			if k.Family == f && from <= k.Chunk && k.Chunk <= last && (zeros || c.writes()) {
				found = append(found, k.Chunk)
			}
		}
		s.mu.Unlock()
	}
	slices.Sort(found)
	return found
}

// writes reports whether the chunk may have data or missing blocks as a result of its committed records. It ignores
// records that are older than a zeroing of the whole chunk.
func (c *pendingChunk) writes() bool {
	for p := c.newest; p != nil; p = p.older {
		if p.typ.stores() || p.typ.seals() || p.typ == typeMissing || p.typ == typeMove {
			return true
		}
		if p.typ == typeZero && p.mask == placement.Full {
			return false
		}
	}
	return false
}
