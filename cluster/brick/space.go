package brick

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"

	"petal/placement"
)

// usage is how many blocks each epoch node takes, and each family, by epochOf.
type usage map[placement.Key]int64

// add counts blocks of a node, for its family, too.
func (u usage) add(epoch placement.Key, blocks int64) {
	for _, k := range [...]placement.Key{epoch, {Family: epoch.Family}} {
		if u[k] += blocks; u[k] == 0 {
			delete(u, k)
		}
	}
}

// Usage returns how many bytes of the extent area an epoch node takes by itself, or its whole family
// if the node is 0. Records that are not destaged yet do not count. For f.Seals() it returns the bytes
// of the sealed blocks of f, which take no space here.
func (b *Brick) Usage(f placement.Family, n placement.Epoch) int64 {
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	return b.usage[placement.Key{Family: f, Node: n}] * placement.BlockSize
}

// Space returns how full the brick is, in bytes, for the next writes. used is what data takes,
// including the reservations of records that are not destaged yet. avail is how much more data can
// be taken now. total is their sum: the capacity that data can use, against which used should be
// measured. total may shrink when others fill the file system. The call is cheap and does not wait
// for the disk.
func (b *Brick) Space() (used, avail, total uint64) {
	a := &b.alloc
	a.mu.Lock()
	taken := a.used - int64(len(a.resting)) + a.reserved
	free := a.free + int64(len(a.resting)) - a.reserved
	room, dry, borrowed := a.limit-a.used-a.free, a.refused, a.borrowed
	a.mu.Unlock()
	if spare, err := a.spare(); err == nil {
		room = min(room, spare/extentSize)
	}
	if dry || room <= 0 {
		free -= borrowed
	} else {
		free += room
	}
	used = uint64(max(0, taken)) * extentSize
	avail = uint64(max(0, free)) * extentSize
	return used, avail, used + avail
}

// Freeing reports whether a write that found no space may find some in a moment. That is so while
// zeroed blocks have not given their space back yet, and while it is not known which extents are
// free.
func (b *Brick) Freeing() bool { return b.pending.zeros.Load() > 0 || b.alloc.usedUnknown.Load() }

// Provisioned returns which blocks of a chunk have space allocated, as seen along a lineage; with
// zeros also those that were zeroed at one of its nodes.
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

// Mapped returns the chunks between from and last, both included, that have data or missing blocks
// at any node of the family; if nodes is not nil, those that have anything at one of them, zeroed
// blocks too. The family's first node can't be among these, and what the others have costs nothing. They may be in the map, or committed and not destaged yet: of these some may be of other
// nodes. Chunks ascend. If an error occurs, it is the last element. Mapped may wait for the disk.
func (b *Brick) Mapped(f placement.Family, from, last placement.Chunk, epochs []placement.Epoch) iter.Seq2[placement.Chunk, error] {
	return func(yield func(placement.Chunk, error) bool) {
		enough, next := errors.New("enough"), from
		add := func(c placement.Chunk) error {
			if c < next { // the chunk was yielded already, for another node
				return nil
			}
			if next = c + 1; !yield(c, nil) {
				return enough
			}
			return nil
		}
		// Look into the index before the map, because a destage moves records from the index to the map.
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
			err = b.scanFamily(f, from, min(last, maxChunk), reach)
		} else {
			err = b.scanEpochs(placement.Key{Family: f, Chunk: from}, epochs, last, func(k placement.Key) (bool, error) { return true, reach(k.Chunk) })
		}
		if err == nil {
			err = upTo(last)
		}
		if err != nil && err != enough {
			yield(0, err)
		}
	}
}

// scanFamily calls f for each entry that the map has of a family with data or missing blocks, from one
// chunk to another, both included, in order.
func (b *Brick) scanFamily(family placement.Family, from, last placement.Chunk, f func(placement.Chunk) error) error {
	lo, _ := familyBounds(family)
	at := func(c placement.Chunk) []byte { return binary.BigEndian.AppendUint64(slices.Clip(lo), uint64(c)) }
	return b.pmap.scan(at(from), at(last+1), func(k placement.Key, e *entry) error {
		if e.held() == 0 {
			return nil
		}
		return f(k.Chunk)
	})
}

// mapped returns the chunks of a range that have committed writes, ascending; with
// zeros all that have committed records.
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

// writes reports whether committed records of the chunk may leave data behind. Records under a zero
// record of the whole chunk do not.
func (c *pendingChunk) writes() bool {
	for p := c.newest; p != nil; p = p.older {
		if p.typ.stores() || p.typ.seals() || p.typ == typeMissing {
			return true
		}
		if p.typ == typeZero && p.mask == placement.Full {
			return false
		}
	}
	return false
}
