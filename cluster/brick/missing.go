package brick

import (
	"encoding/binary"
	"slices"
	"syscall"

	"petal/placement"
)

// AddMissing records that this copy lacks blocks of a bucket and that another member of the link
// has them (R9). Whatever the brick has of them is hidden, and reading them is ErrBlocksMissing,
// until AppendFill brings them or a record writes them that is appended later. Records that were
// appended before stay hidden even if they are committed later.
//
// If last is not zero, it becomes the bucket's sync point: everything up to that stamp counts as
// committed (BucketProgress). With the marks of this call and of earlier ones, the copy knows which
// of it is here and which is missing. After a crash no record up to the sync point is in doubt.
// Records that are appended later must have greater stamps.
//
// done is called when all that is durable and in force, or with the reason why it never will be. It
// may be called before AddMissing returns if the brick has failed, and must not block. AddMissing
// panics if there are more than MarksMax marks.
func (b *Brick) AddMissing(link LinkID, bucket placement.Bucket, marks []Mark, last placement.Stamp, done func(error)) {
	marks = slices.Clone(marks)
	for i := range marks {
		marks[i].Bucket = bucket
	}
	var cut *head
	if last != (placement.Stamp{}) {
		cut = &head{Type: typeSyncPoint, Link: link, Bucket: bucket, Ver: last.Ver, Seq: last.Seq}
	}
	b.appendStale(typeMissing, link, 0, marks, 0, cut, func(err error) {
		b.dropCached(marks)
		done(err)
	})
}

// dropCached removes the families of these blocks from the cache, which may have the blocks for
// younger nodes, too.
func (b *Brick) dropCached(marks []Mark) {
	var last placement.Family
	for _, m := range marks {
		if b.o.Cache != nil && m.Key.Family != last {
			last = m.Key.Family
			b.o.Cache.DropFamily(last)
		}
	}
}

// AppendFill takes a record that brings blocks which are missing here. It is like Append, with
// these differences:
//
//   - it counts for a block only if that is missing at the fill's place in the
//     journal, prepared records before it included: what was written meanwhile
//     is newer, and stays
//   - Kind may be Absent: nothing was ever written there at this node
//   - it has no stamp and needs no Commit: at Done(nil) it is in force.
//
// The caller must drop a fill if its data was requested before the latest AddMissing of its blocks.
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

// AppendRepair takes a record that brings blocks again which are here but cannot be read
// (docs/storage.md, Checksums). It is like AppendFill, but the record takes effect only for blocks
// whose stored checksum is that of the new data. So it never changes what a block holds, only where
// it is read from. Kind must be Write.
func (b *Brick) AppendRepair(r *Record) error {
	if r.Kind != Write {
		return syscall.EINVAL
	}
	return b.appendConditional(r, typeRepair)
}

func (b *Brick) appendConditional(r *Record, typ headType) error {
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

// Missing appends to dst the blocks of a link that are missing here. They ascend by bucket, and
// within a bucket as Marks does. They begin after from, whose Mask does not matter, or at the
// beginning if from is zero. The result is exact for committed records: if there is none, nothing
// is missing any more. Missing may wait for the disk.
func (b *Brick) Missing(link LinkID, from Mark, dst []Mark) ([]Mark, error) {
	after := from.Key
	for bucket := from.Bucket; ; {
		l := b.progress.find(link, bucket)
		var pending []Mark
		if l != nil {
			pending = b.progress.pendingStale(l, 0, true, after)
		}
		var err error
		if dst, err = b.missingIn(link, bucket, after, pending, dst); err != nil || len(dst) == cap(dst) {
			return dst, err
		}
		after = placement.Key{}
		var ok bool
		if bucket, ok, err = b.nextMissingBucket(link, bucket+1); err != nil || !ok {
			return dst, err
		}
	}
}

// missingIn does the work of Missing for one bucket. The stale index names chunks that may have
// missing blocks, and each is looked up.
func (b *Brick) missingIn(link LinkID, bucket placement.Bucket, after placement.Key, pending []Mark, dst []Mark) ([]Mark, error) {
	candidates := make([]Mark, 0, 256)
	for {
		candidates, err := b.mergeStale(candidates[:0], bucket, missingPrefix(link, bucket), 0, after, pending)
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
			if len(dst) == cap(dst) {
				return dst, nil
			}
			dst = append(dst, Mark{bucket, c.Key, m})
		}
		if len(candidates) < cap(candidates) {
			return dst, nil
		}
		after = candidates[len(candidates)-1].Key
		n, _ := slices.BinarySearchFunc(pending, after, func(m Mark, k placement.Key) int { return placement.CompareKeys(m.Key, k) })
		for pending = pending[n:]; len(pending) > 0 && pending[0].Key == after; {
			pending = pending[1:]
		}
	}
}

// missingAt returns which blocks of a chunk at one node are missing.
func (b *Brick) missingAt(k placement.Key) (placement.Mask, error) {
	var at places
	if _, err := b.findAt(k, placement.Full, &at); err != nil {
		at.release()
		return 0, err
	}
	at.release()
	return at.ofKind(placeMissing), nil
}

// nextMissingBucket returns the first bucket of a link, from a given one on, that may have missing
// blocks.
func (b *Brick) nextMissingBucket(link LinkID, from placement.Bucket) (next placement.Bucket, ok bool, err error) {
	if from >= placement.Buckets {
		return 0, false, nil
	}
	next, ok = b.progress.nextMissing(link, from)
	_, hi := linkBounds(keyMissing, link)
	err = b.pmap.scanRaw(missingPrefix(link, from), hi, func(k, _ []byte) error {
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

// nextMissing returns the first bucket, from a given one on, that has pending records of missing
// blocks.
func (x *progressTable) nextMissing(link LinkID, from placement.Bucket) (placement.Bucket, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.links[link]
	for bucket := from; t != nil && bucket < placement.Buckets; bucket++ {
		if l := t[bucket]; l != nil && slices.ContainsFunc(l.staleRecords, func(p *pendingRecord) bool { return p.typ == typeMissing }) {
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

// MissingCount returns how many blocks of a link are missing here: those that were missing when the
// map was last changed, and those that were reported since. It serves to show progress; only
// Missing is exact.
func (b *Brick) MissingCount(link LinkID) (n int64) {
	b.usageMu.Lock()
	n = b.missingBlocks[link]
	b.usageMu.Unlock()
	b.progress.mu.Lock()
	defer b.progress.mu.Unlock()
	if t := b.progress.links[link]; t != nil {
		for _, l := range t {
			if l == nil {
				continue
			}
			for _, p := range l.staleRecords {
				if p.typ == typeMissing {
					n += int64(blocks(p.mask))
				}
			}
		}
	}
	return n
}

// Conflict reports whether an open record of a link's order touches one of these blocks at any node
// of the lineage (R4). A record is open from Append until it is committed or abandoned. Conflict is
// fast, because it reads neither the disk nor the map.
func (b *Brick) Conflict(f placement.Family, lineage []placement.Epoch, c placement.Chunk, m placement.Mask) bool {
	k := placement.Key{Family: f, Chunk: c}
	for _, k.Node = range lineage {
		s := b.pending.shard(k)
		s.mu.Lock()
		x := s.chunks[k]
		hit := x != nil && x.conflicts(m)
		s.mu.Unlock()
		if hit {
			return true
		}
	}
	return false
}
