package brick

import (
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// Sums describes the contents of a chunk in one epoch, for comparing copies.
type Sums struct {
	Valid, Zero, Missing placement.Mask                   // disjoint; any other block is sealed or was never written in this epoch
	Sum                  [placement.BlocksPerChunk]uint32 // CRC32C of each valid block
	Seals                placement.Seals                  // disjoint from the three masks
}

// Sums sets dst to the committed state of a chunk in one epoch. It reads no data, but may wait for the drive.
func (b *Brick) Sums(k placement.Key, dst *Sums) error {
	var at places
	absent, err := b.findAt(k, placement.Full, &at, false)
	defer at.release()
	if err != nil {
		return err
	}
	*dst = at.sums(absent)
	return nil
}

// sums converts the places of a whole chunk in one epoch to Sums.
func (at *places) sums(absent placement.Mask) Sums {
	s := Sums{Missing: at.ofKind(placeMissing), Zero: at.ofKind(placeZero) &^ absent}
	at.seals(&s.Seals)
	s.Valid = placement.Full &^ (s.Missing | s.Zero | s.Seals.Mask | absent)
	for i := range s.Valid.All() {
		s.Sum[i] = at[i].sum
	}
	return s
}

// Keys appends to dst the keys of a family in a bucket that have data, zeros or missing blocks in the map, or
// committed records in the pending index. The keys are sorted by chunk and then by epoch, newest first. They
// start after the key "from", or at the beginning if that is zero. Keys stops when dst reaches its capacity,
// so if dst is not full, there are no more keys. Keys may wait for the drive.
func (b *Brick) Keys(f placement.Family, bucket placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error) {
	next := func(c placement.Chunk) placement.Chunk { return bucketChunk(f, bucket, c) }
	err := b.walk(f, next, from, cap(dst)-len(dst), func(k placement.Key, _ *pebble.Iterator) error {
		dst = append(dst, k)
		return nil
	})
	return dst, err
}

// Listed describes a chunk in one epoch.
type Listed struct {
	Key placement.Key
	Sums
	Takes   int  // space used, in blocks; a lower bound if Pending is set
	Pending bool // the chunk has records that are not destaged yet
}

// List is like Keys, but also returns the state of each chunk. That state is at least as recent as the start of
// the call, so a chunk may be listed although it has become empty meanwhile. The function "next" defines the
// set of chunks to list: it returns the set's first chunk at or after its argument, or NoChunk.
func (b *Brick) List(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int) (list []Listed, err error) {
	err = b.walk(f, next, from, most, func(k placement.Key, it *pebble.Iterator) error {
		list = append(list, Listed{Key: k, Pending: it == nil})
		dst := &list[len(list)-1]
		if it == nil {
			err := b.Sums(k, &dst.Sums)
			if dst.Takes = dst.Valid.Len(); dst.Takes > extent.FragsMax {
				dst.Takes = placement.BlocksPerChunk
			}
			return err
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return pmap.WrapError(err)
		}
		var e pmap.Entry
		err = pmap.ParseEntry(v, &e)
		dst.Takes = int(e.Blocks())
		dst.Sums = Sums{Valid: e.Valid, Zero: e.Zero, Missing: e.Missing, Sum: e.Sum, Seals: e.Seals()}
		return err
	})
	return list, err
}

// NoChunk is greater than any valid chunk.
const NoChunk = pmap.MaxChunk + 1

// walk calls visit for the keys that List lists, from both the map and the pending index. The iterator is
// positioned at the key's entry, or is nil if the key has pending records.
func (b *Brick) walk(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int,
	visit func(placement.Key, *pebble.Iterator) error) error {
	waiting := b.pending.keys(f, next, from)
	lo, hi := pmap.FamilyBounds(f)
	it, err := b.pmap.BeginScan(lo, hi)
	if err != nil {
		return err
	}
	defer b.pmap.EndScan(it)
	if from.Family != 0 {
		lo = append(pmap.AppendKey(nil, from), 0)
	}
	ok := it.SeekGE(lo)
	for most > 0 && err == nil && (ok || len(waiting) > 0) {
		k := placement.Key{Family: f, Chunk: NoChunk}
		if ok {
			if k, err = pmap.ParseKey(it.Key()); err != nil {
				return err
			}
			if at := next(k.Chunk); at != k.Chunk {
				ok = at <= pmap.MaxChunk && it.SeekGE(binary.BigEndian.AppendUint64(lo[:5:5], uint64(at)))
				continue
			}
		}
		most--
		if len(waiting) == 0 || placement.CompareKeys(k, waiting[0]) < 0 {
			err = visit(k, it)
			ok = it.Next()
			continue
		}
		if k == waiting[0] {
			ok = it.Next()
		}
		err, waiting = visit(waiting[0], nil), waiting[1:]
	}
	if err == nil && it.Error() != nil {
		return pmap.WrapError(it.Error())
	}
	return err
}

// bucketChunk returns the bucket's first chunk at or after from.
func bucketChunk(f placement.Family, bucket placement.Bucket, from placement.Chunk) placement.Chunk {
	return from + placement.Chunk((bucket+placement.Buckets-placement.BucketOf(f, from))%placement.Buckets)
}

// keys returns, in order, the keys that have committed records. The arguments select keys as in List.
func (x *pendingIndex) keys(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key) (found []placement.Key) {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		for k, c := range s.chunks {
			if k.Family == f && next(k.Chunk) == k.Chunk && c.newest != nil && (from.Family == 0 || placement.CompareKeys(k, from) > 0) {
				found = append(found, k)
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(found, placement.CompareKeys)
	return found
}

// Families appends to dst, in ascending order, the families that have map entries or pending records.
func (b *Brick) Families(dst []placement.Family) ([]placement.Family, error) {
	first := len(dst)
	for f := range b.pending.families() {
		dst = append(dst, f)
	}
	err := b.pmap.Iterate([]byte{pmap.KeyData}, []byte{pmap.KeyData + 1}, func(it *pebble.Iterator) error {
		for ok := it.First(); ok; {
			k, err := pmap.ParseKey(it.Key())
			if err != nil {
				return err
			}
			dst = append(dst, k.Family)
			_, next := pmap.FamilyBounds(k.Family)
			ok = it.SeekGE(next)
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
