package brick

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// listEntry adds the update of the epoch's list of chunks to a batch. The flags "was" and "is" report whether
// the chunk's entry exists before and after the batch.
func listEntry(batch *pebble.Batch, k placement.Key, was, is bool) error {
	switch {
	case root(k) || was == is:
		return nil
	case is:
		return batch.Set(pmap.AppendEpochKey(nil, k), nil, nil)
	}
	return batch.Delete(pmap.AppendEpochKey(nil, k), nil)
}

// Epochs appends to dst, in ascending order, the epochs of a family that have map entries or pending
// records, including prepared ones. It omits the first epoch.
func (b *Brick) Epochs(f placement.Family, dst []placement.Epoch) ([]placement.Epoch, error) {
	first := len(dst)
	dst = b.pending.epochs(f, dst)
	lo := pmap.AppendEpochKey(nil, placement.Key{Family: f})
	err := b.pmap.Iterate(lo, keyAfter(lo[:5]), func(it *pebble.Iterator) error {
		for ok := it.First(); ok; {
			k, err := pmap.ParseEpochKey(it.Key())
			if err != nil {
				return err
			}
			dst = append(dst, k.Node)
			ok = it.SeekGE(keyAfter(it.Key()[:9]))
		}
		return nil
	})
	if err != nil {
		return dst, err
	}
	found := dst[first:]
	slices.Sort(found)
	return append(dst[:first], slices.Compact(found)...), nil
}

// epochs appends to dst the family's epochs, except the first, that have pending records.
func (x *pendingIndex) epochs(f placement.Family, dst []placement.Epoch) []placement.Epoch {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		for k := range s.chunks {
			if k.Family == f && !root(k) {
				dst = append(dst, k.Node)
			}
		}
		s.mu.Unlock()
	}
	return dst
}

// DropEpoch erases an epoch. It cannot erase the family's first epoch; only DropFamily does that. done is
// called when the whole epoch is durably erased, which takes several destage batches. done must not block,
// and may be called before DropEpoch returns if the brick has failed. A crash may leave part of the epoch;
// the caller must then call DropEpoch again.
//
// No read may need the epoch any more, and its number must never be reused. Records of the epoch may still be
// prepared or arrive late, as with DropFamily. The drop begins only when every earlier move from or into the
// epoch has been abandoned or is durable in the map.
//
// DropEpoch works in pieces so that other work can continue. It does not wait for the drive.
func (b *Brick) DropEpoch(f placement.Family, epoch placement.Epoch, done func(error)) {
	if f == 0 || epoch == 0 || root(placement.Key{Family: f, Node: epoch}) {
		done(fmt.Errorf("brick: epoch %d of family %d can be dropped only with the whole family", epoch, f))
		return
	}
	k := placement.Key{Family: f, Node: epoch}
	b.moves.drop(k, func() {
		// The first piece is just chunk 0, because choosing a larger piece would mean reading the map and waiting
		// for the drive. The later pieces are chosen in the destager, which is allowed to wait.
		b.dropChunks(k, 0, func(err error) {
			b.moves.dropped(k)
			done(err)
		})
	})
}

// dropChunks erases an epoch's chunks from from.Chunk through last, and then continues with the next piece.
//
// A piece is defined as a range of chunks rather than a number of entries, because a crash may restore entries
// that were deleted before the piece was chosen. Replaying the piece's record must erase those entries too.
func (b *Brick) dropChunks(from placement.Key, last placement.Chunk, done func(error)) {
	b.appendControl(header{Type: typeDropEpoch, Key: from, Target: uint64(last)}, func(again *placement.Key, err error) {
		if again != nil {
			b.dropChunks(from, last, done)
			return
		}
		if err != nil || last == pmap.MaxChunk {
			done(err)
			return
		}
		from.Chunk = last + 1
		next, err := b.endOfPiece(from)
		if err != nil {
			done(err)
			return
		}
		b.dropChunks(from, next, done)
	})
}

// endOfPiece returns the last chunk of the piece that starts at from.
func (b *Brick) endOfPiece(from placement.Key) (last placement.Chunk, err error) {
	last, n := pmap.MaxChunk, 0
	err = b.scanEpoch(from, pmap.MaxChunk, func(k placement.Key) error {
		if n++; n > pieceEntries {
			last = k.Chunk - 1
			return errStop
		}
		return nil
	})
	if err == errStop {
		err = nil
	}
	return last, err
}

// scanEpoch calls f, in order, for each of the epoch's chunks in the map from from.Chunk through last.
func (b *Brick) scanEpoch(from placement.Key, last placement.Chunk, f func(placement.Key) error) error {
	hi := from
	hi.Chunk = last + 1
	return b.pmap.ScanRaw(pmap.AppendEpochKey(nil, from), pmap.AppendEpochKey(nil, hi), func(k, _ []byte) error {
		key, err := pmap.ParseEpochKey(k)
		if err != nil {
			return err
		}
		return f(key)
	})
}

// destageDropEpoch erases one piece of an epoch from the map. The epoch's records that are still in the
// pending index are destaged normally, but leave no data because the epoch is known to be dropped.
// The result is not nil if the piece must be repeated.
func (b *Brick) destageDropEpoch(p *pendingRecord) (again *placement.Key, err error) {
	x := b.erase(p)
	defer x.batch.Close()
	var e pmap.Entry
	err = b.scanEpoch(p.key, placement.Chunk(p.extent), func(k placement.Key) error {
		if err := b.pmap.Lookup(k, &e); err != nil {
			return err
		}
		x.entry(k, &e)
		return errors.Join(x.batch.Delete(pmap.AppendKey(nil, k), nil), listEntry(x.batch, k, true, false))
	})
	if err == nil {
		err = b.unlistEpoch(x, p)
	}
	if err == errStop {
		return new(p.key), x.apply()
	} else if err != nil {
		return nil, err
	}
	return nil, x.apply()
}

// staleFactor is how many keys of the stale index a piece of an epoch visits in place of one entry. Most are only skipped.
const staleFactor = 16

// unlistEpoch erases an epoch from the stale index. That takes a scan of the family's part of the index, which has a key for each chunk
// while a new member is filled. The first piece of a drop is therefore repeated until the scan is complete, and returns errStop until then.
//
// The position of the scan is lost in a crash. A last piece that is replayed does the whole scan, because the drop may have been reported.
func (b *Brick) unlistEpoch(x *erasure, p *pendingRecord) error {
	d, replayed := &b.destager, p.onDestaged == nil
	switch {
	case replayed && p.extent == pmap.MaxChunk:
		x.left = math.MaxInt
		return x.stale(p.key)
	case replayed || p.key.Chunk != 0:
		return nil
	}
	x.left, x.next = staleFactor*pieceEntries, d.unlisting[p.key]
	delete(d.unlisting, p.key)
	err := x.stale(p.key)
	if err == errStop {
		if d.unlisting == nil {
			d.unlisting = map[placement.Key][]byte{}
		}
		d.unlisting[p.key] = x.next
	}
	return err
}

// scanEpochs calls f, in order, for each chunk in [from, last] that belongs to the buckets and that the map has in any of
// the epochs. It stops when f returns an error.
func (b *Brick) scanEpochs(family placement.Family, buckets *BucketSet, epochs []placement.Epoch, from, last placement.Chunk,
	f func(placement.Chunk) error) error {
	key := func(i int, c placement.Chunk) []byte {
		return pmap.AppendEpochKey(nil, placement.Key{Family: family, Node: epochs[i], Chunk: c})
	}
	lists, at := make([]*pebble.Iterator, len(epochs)), make([]placement.Chunk, len(epochs))
	arrive := func(i int, ok bool) error { // advances a list to the next chunk in the buckets
		for ; ok; ok = lists[i].SeekGE(key(i, at[i])) {
			k, err := pmap.ParseEpochKey(lists[i].Key())
			if at[i] = buckets.Next(family, k.Chunk); err != nil || at[i] == k.Chunk {
				return err
			}
		}
		if at[i] = NoChunk; lists[i].Error() != nil {
			return pmap.WrapError(lists[i].Error())
		}
		return nil
	}
	for i := range epochs {
		it, err := b.pmap.BeginScan(key(i, from), key(i, min(last, pmap.MaxChunk)+1))
		if err != nil {
			return err
		}
		defer b.pmap.EndScan(it)
		lists[i] = it
		if err := arrive(i, it.First()); err != nil {
			return err
		}
	}
	for c := slices.Min(at); c < NoChunk; c = slices.Min(at) {
		if err := f(c); err != nil {
			return err
		}
		for i, it := range lists {
			if at[i] != c {
				continue
			}
			if err := arrive(i, it.Next()); err != nil {
				return err
			}
		}
	}
	return nil
}
