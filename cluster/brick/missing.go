package brick

import (
	"encoding/binary"
	"slices"
	"syscall"

	"petal/placement"
)

// AddMissing records that this copy lacks blocks of a bucket that another member of the link has (R9). Any
// local contents of the blocks are hidden, and reads return ErrBlocksMissing until AppendFill supplies the
// blocks or a later record overwrites them. If a record was appended before the call, its data for these blocks
// stays hidden even if the record is committed later.
//
// If the stamp "last" is not zero, it becomes the bucket's sync point, and every record up to that stamp is
// considered committed (see BucketProgress). The blocks of those records must be present on this brick, or
// recorded as missing by this call or an earlier one. After a crash no record up to the sync point is in
// doubt. Later records must have greater stamps.
//
// done is called when all of this is durable and in effect, or has failed. It must not block, and may be
// called before AddMissing returns if the brick has failed. AddMissing panics if there are more than MarksMax
// marks.
func (b *Brick) AddMissing(link LinkID, bucket placement.Bucket, marks []Mark, last placement.Stamp, done func(error)) {
	marks = slices.Clone(marks)
	for i := range marks {
		marks[i].Bucket = bucket
	}
	var syncPoint *header
	if last != (placement.Stamp{}) {
		syncPoint = &header{Type: typeSyncPoint, Link: link, Bucket: bucket, Ver: last.Ver, Seq: last.Seq}
	}
	b.appendStale(typeMissing, link, 0, marks, 0, syncPoint, func(err error) {
		b.dropCached(marks)
		done(err)
	})
}

// dropCached drops the whole family of each mark from the cache, because the marked blocks may also be cached
// for younger epochs.
func (b *Brick) dropCached(marks []Mark) {
	var last placement.Family
	for _, m := range marks {
		if b.o.Cache != nil && m.Key.Family != last {
			last = m.Key.Family
			b.o.Cache.DropFamily(last)
		}
	}
}

// AppendFill appends a record that supplies missing blocks. It differs from Append as follows:
//
//   - The record affects only the blocks that are missing at its position in the journal, taking earlier
//     prepared records into account. Blocks that were written meanwhile are newer and are kept.
//   - Kind may be Absent, which means that the blocks were never written in this epoch.
//   - The record has no stamp and needs no Commit; it is in effect at Done(nil).
//
// The caller must not append data that it requested before the latest AddMissing of these blocks, because
// that data may be outdated.
func (b *Brick) AppendFill(r *Record) error {
	switch r.Kind {
	case Write:
		return b.appendConditional(r, typeFill)
	case Zero:
		return b.appendConditional(r, typeFillZero)
	case Seal:
		return b.appendConditional(r, typeFillSeal)
	}
	return b.appendConditional(r, typeFillAbsent)
}

// AppendRepair appends a record that replaces unreadable blocks (docs/internals/storage.md, Checksums). It is like
// AppendFill, but affects only the blocks whose stored checksum matches the new data. It therefore never
// changes a block's contents, only where they are read from. Kind must be Write.
func (b *Brick) AppendRepair(r *Record) error {
	if r.Kind != Write {
		return syscall.EINVAL
	}
	return b.appendConditional(r, typeRepair)
}

func (b *Brick) appendConditional(r *Record, typ recordType) error {
	if err := b.Failed(); err != nil {
		return err
	}
	if r.ownType = typ; !r.valid() || r.Kind > Seal {
		return syscall.EINVAL
	}
	if typ == typeFill && r.Mask == placement.Full && b.fillExtent(r) {
		return nil
	}
	p, err := b.accept(r, true)
	if err != nil {
		return err
	}
	b.submit(r, p)
	return nil
}

// Missing appends to dst the blocks of a link that this copy lacks, sorted by bucket and then as in MarksSince.
// They start after the mark "from", whose Mask is ignored, or at the beginning if that is zero. The result is
// exact for committed records: if it is empty, nothing is missing. Missing may wait for the drive.
func (b *Brick) Missing(link LinkID, from Mark, dst []Mark) (_ []Mark, err error) {
	for ok := true; ok && len(dst) < cap(dst); from.Key = (placement.Key{}) {
		if dst, err = b.MissingInBucket(link, from, dst); err == nil && len(dst) < cap(dst) {
			from.Bucket, ok, err = b.nextMissingBucket(link, from.Bucket+1)
		}
		if err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// MissingInBucket is like Missing, but ends with the bucket of the mark "from". The search for the next bucket can be long, because it
// passes over the deleted keys of all blocks that have been copied recently.
func (b *Brick) MissingInBucket(link LinkID, from Mark, dst []Mark) ([]Mark, error) {
	var pending []Mark
	if l := b.progress.find(link, from.Bucket); l != nil {
		pending = b.progress.pendingStale(l, 0, 0, true, from.Key)
	}
	return b.missingIn(link, from.Bucket, from.Key, pending, dst)
}

// missingIn implements MissingInBucket. The stale index only lists the chunks that may have missing
// blocks, so missingIn looks each of them up.
func (b *Brick) missingIn(link LinkID, bucket placement.Bucket, after placement.Key, pending []Mark, dst []Mark) ([]Mark, error) {
	for n := cap(dst) - len(dst); len(dst) < cap(dst); n *= 2 {
		n = min(n, 256)
		candidates, err := b.mergeStale(make([]Mark, 0, n), bucket, missingPrefix(link, bucket), 0, after, pending)
		if err != nil {
			return dst, err
		}
		for _, c := range candidates {
			m, err := b.missingAt(c.Key)
			if err != nil {
				return dst, err
			}
			if m == 0 {
				continue
			}
			if dst = append(dst, Mark{bucket, c.Key, m}); len(dst) == cap(dst) {
				return dst, nil
			}
		}
		if len(candidates) < cap(candidates) {
			return dst, nil
		}
		after = candidates[len(candidates)-1].Key
		at, _ := slices.BinarySearchFunc(pending, after, func(m Mark, k placement.Key) int { return placement.CompareKeys(m.Key, k) })
		for pending = pending[at:]; len(pending) > 0 && pending[0].Key == after; {
			pending = pending[1:]
		}
	}
	return dst, nil
}

// missingAt returns the missing blocks of a chunk in one epoch.
func (b *Brick) missingAt(k placement.Key) (placement.Mask, error) {
	var at places
	if _, err := b.findAt(k, placement.Full, &at, false); err != nil {
		at.release()
		return 0, err
	}
	at.release()
	return at.ofKind(placeMissing), nil
}

// nextMissingBucket returns the link's first bucket at or after from that may have missing blocks.
func (b *Brick) nextMissingBucket(link LinkID, from placement.Bucket) (next placement.Bucket, ok bool, err error) {
	if from >= placement.Buckets {
		return 0, false, nil
	}
	next, ok = b.progress.nextMissing(link, from)
	_, hi := linkBounds(keyMissing, link)
	err = b.pmap.ScanRaw(missingPrefix(link, from), hi, func(k, _ []byte) error {
		if found := placement.Bucket(binary.BigEndian.Uint16(k[9:])); !ok || found < next {
			next, ok = found, true
		}
		return errStop
	})
	if err == errStop {
		err = nil
	}
	return next, ok, err
}

// nextMissing returns the first bucket at or after from whose pending records may leave blocks missing.
func (x *progressTable) nextMissing(link LinkID, from placement.Bucket) (placement.Bucket, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.links[link]
	for bucket := from; t != nil && bucket < placement.Buckets; bucket++ {
		if l := t[bucket]; l != nil && l.mayMiss > 0 {
			return bucket, true
		}
	}
	return 0, false
}

// find returns the progress of a bucket, or nil if there is none. Unlike get it creates nothing.
func (x *progressTable) find(link LinkID, bucket placement.Bucket) *bucketProgress {
	x.mu.Lock()
	defer x.mu.Unlock()
	if t := x.links[link]; t != nil && bucket < placement.Buckets {
		return t[bucket]
	}
	return nil
}

// MissingCount estimates the number of missing blocks of a link, as the count in the map plus the blocks of
// the AddMissing calls that are not destaged yet. It is meant for showing progress; only Missing is exact.
func (b *Brick) MissingCount(link LinkID) (n int64) {
	b.usageMu.Lock()
	n = b.missingBlocks[link]
	b.usageMu.Unlock()
	b.progress.mu.Lock()
	defer b.progress.mu.Unlock()
	return n + b.progress.pendingMissing[link]
}

// Conflict reports whether a record in doubt touches any block of m at any epoch of the lineage (R4). It
// considers the records from Append that are neither committed nor abandoned yet. Conflict is fast, because
// it reads neither the drive nor the map.
func (b *Brick) Conflict(f placement.Family, lineage []placement.Epoch, c placement.Chunk, m placement.Mask) bool {
	k := placement.Key{Family: f, Chunk: c}
	s := b.pending.shard(k) // the same for all epochs
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k.Node = range lineage {
		if x := s.chunks[k]; x != nil && x.conflicts(m) {
			return true
		}
	}
	return false
}
