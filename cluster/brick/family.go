package brick

import (
	"errors"
	"math/bits"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

func blocks(m placement.Mask) int { return bits.OnesCount16(uint16(m)) }

// appendOwn journals an internal record without data. It calls the function "then" when the record is durable
// or has failed.
func (b *Brick) appendOwn(h header, then func(error)) { b.journalOwn(h, then, nil) }

// appendControl journals a control record. It calls the function "then" when the record has been destaged or
// has failed.
func (b *Brick) appendControl(h header, then func(error)) {
	b.journalOwn(h, func(err error) {
		if err != nil {
			then(err)
		}
	}, then)
}

func (b *Brick) journalOwn(h header, then, destaged func(error)) {
	if err := b.Failed(); err != nil {
		then(err)
		return
	}
	b.setWatermarks(&h)
	r := &journal.Record{Head: h.append(nil)}
	r.Done = func(r *journal.Record, err error) {
		switch {
		case err != nil:
			b.fail(err)
		case h.Type.control():
			p := b.newControlRecord(&h)
			p.onDestaged = destaged
			b.applyOwn(&h)
			p.state.Store(stateSettled | stateCommitted)
			b.order.setState(p, stateDurable, r.LSN)
		default: // such a record needs no destage
			b.applyOwn(&h)
			b.order.skip(r.LSN)
			if h.Settled == r.LSN-1 { // the record proves nothing about writes that were still in flight when it was appended
				b.marker.lsn.Store(uint64(r.LSN))
			}
		}
		b.wakeFlushes()
		then(err)
	}
	if h.Type.control() {
		b.discards.begin(&h)
	}
	b.journal.Append(r)
}

func (b *Brick) newControlRecord(h *header) *pendingRecord {
	p := &pendingRecord{typ: h.Type, key: h.Key, extent: h.Target, created: b.now(), excluded: h.Excluded, buckets: h.Buckets}
	if h.Type == typeDrop || h.Type == typeDropEpoch {
		b.usageMu.Lock()
		b.dropped[epochOf(h.Key)] = true
		b.usageMu.Unlock()
	} else {
		p.progress = b.progress.get(h.Link, h.Bucket)
	}
	if h.Type == typeDiscard {
		p.stamp = h.stamp()
	}
	return p
}

// applyOwn applies those effects of an internal record that do not wait for destaging.
func (b *Brick) applyOwn(h *header) {
	switch {
	case h.Type == typeSyncPoint:
		b.order.setSyncPoint(b.progress.get(h.Link, h.Bucket), h.stamp())
	case h.Type == typeHistory:
		b.order.joinHistory(b.progress.get(h.Link, h.Bucket), h.stamp(), h.Target)
	case h.Type == typeDropMarks:
		for s := h.Excluded; s != 0; s = s.Without(s.First()) {
			b.progress.voidBefore(memberKey{h.Link, s.First()}, h.Ver)
		}
	case h.Type == typeDiscard && h.Key.Family == 0:
		b.resetProgress(h.Link)
	}
}

// DropFamily erases all epochs of a family. done is called when the drop is durable; the space is freed
// shortly afterwards. No read of the family may be in flight, and its number must never be reused. Records of
// the family may still be prepared, or arrive late from a head that does not know of the drop. Such records
// complete normally. They leave no data, unless the brick was reopened after the drop, because the brick
// remembers dropped families only in memory.
func (b *Brick) DropFamily(f placement.Family, done func(error)) {
	if f == 0 {
		done(errors.New("brick: 0 is not a valid family"))
		return
	}
	if b.o.Cache != nil {
		b.o.Cache.DropFamily(f)
	}
	b.appendOwn(header{Type: typeDrop, Key: placement.Key{Family: f}}, func(err error) {
		b.kickDestage()
		done(err)
	})
}

// isDropped reports whether a chunk's family or epoch was dropped since the brick was opened.
func (b *Brick) isDropped(k placement.Key) bool {
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	return len(b.dropped) > 0 && (b.dropped[placement.Key{Family: k.Family}] || b.dropped[epochOf(k)])
}

// epochOf returns the key that represents all chunks of k's epoch, or the whole family if k's epoch is 0.
func epochOf(k placement.Key) placement.Key { return placement.Key{Family: k.Family, Node: k.Node} }

// destageControl destages a control record in a separate batch.
func (b *Brick) destageControl(p *pendingRecord) error {
	var link LinkID
	switch p.typ {
	case typeDropMarks:
		return b.destageDropMarks(p)
	case typeDiscard:
		link = p.progress.link
		more, err := b.destageDiscard(p)
		if err != nil {
			return err
		}
		if more {
			err = errStop
		}
		p.onDestaged(err)
	case typeDropEpoch:
		err := b.destageDropEpoch(p)
		if err == nil && p.onDestaged != nil { // the callback is nil for a replayed record
			p.onDestaged(nil)
		}
		return err
	default:
		if err := b.destageDrop(p); err != nil {
			return err
		}
	}
	b.discards.end(link)
	return nil
}

// erasure is a batch that removes entries from the map.
type erasure struct {
	b       *Brick
	batch   *pebble.Batch
	rest    []extent.Freed
	slots   []extent.Slot
	seen    map[uint64]bool // the extents in rest
	done    []*pendingRecord
	freed   map[placement.Key]int64 // freed blocks, keyed by epochOf
	marks   map[memberKey]int64
	missing map[LinkID]int64
}

func (b *Brick) erase(control *pendingRecord) *erasure {
	return &erasure{
		b: b, batch: b.pmap.DB.NewBatch(), done: []*pendingRecord{control},
		seen: map[uint64]bool{}, freed: map[placement.Key]int64{}, marks: map[memberKey]int64{}, missing: map[LinkID]int64{},
	}
}

// entries erases the entries of a family.
func (x *erasure) entries(f placement.Family) error {
	lo, hi := pmap.FamilyBounds(f)
	if err := x.b.pmap.Scan(lo, hi, func(k placement.Key, e *pmap.Entry) error { x.entry(k, e); return nil }); err != nil {
		return err
	}
	listed := appendEpochKey(nil, placement.Key{Family: f})[:5]
	return errors.Join(x.batch.DeleteRange(lo, hi, nil), x.batch.DeleteRange(listed, keyAfter(listed), nil))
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

// stale erases entries from the stale index, for the chunks for which the function "of" returns true.
func (x *erasure) stale(of func(placement.Key) bool) error {
	return errors.Join(x.staleUnder(keyMissing, missingKeySize, of), x.staleUnder(keyMarks, marksKeySize, of))
}

func (x *erasure) staleUnder(prefix byte, size int, of func(placement.Key) bool) error {
	return x.b.pmap.ScanRaw([]byte{prefix}, []byte{prefix + 1}, func(k, v []byte) error {
		if len(k) != size {
			return defect.Corrupt("map", "has a malformed stale index key %x", k)
		}
		key, m, _, err := parseStale(k[size-chunkSuffixSize:], v)
		if err != nil || !of(key) {
			return err
		}
		if k[0] == keyMarks {
			x.marks[memberKey{parseLink(k), placement.Member(k[9])}]--
		} else {
			x.missing[parseLink(k)] -= int64(blocks(m))
		}
		return x.batch.Delete(k, nil)
	})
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

// destageDrop removes a family from the map, in a separate batch.
func (b *Brick) destageDrop(drop *pendingRecord) error {
	f := drop.key.Family
	x := b.erase(drop)
	defer x.batch.Close()
	if err := errors.Join(x.entries(f), x.stale(func(k placement.Key) bool { return k.Family == f })); err != nil {
		return err
	}
	for i := range b.pending.shards {
		for _, p := range b.pending.shards[i].dropFamily(b, f) {
			if p.typ.extent() {
				x.extent(p.extent)
			}
			x.done = append(x.done, p)
		}
	}
	return x.apply()
}

// dropFamily takes the committed records of a family out of the shard.
func (s *pendingShard) dropFamily(b *Brick, f placement.Family) (gone []*pendingRecord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.destages++
	var keys []placement.Key
	for k := range s.chunks {
		if k.Family == f {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, placement.CompareKeys)
	for _, k := range keys {
		c := s.chunks[k]
		for p := c.newest; p != nil; p = p.older {
			b.pending.uncountZero(p)
			b.pending.dropBuffer(p)
			b.progress.removeStale(p)
			if p.typ == typeMove {
				b.moves.leave(p)
			}
			if !p.isTwin() {
				gone = append(gone, p)
			}
		}
		c.newest = nil
		if c.idle() {
			if c.reserved {
				b.alloc.Unreserve(1)
			}
			delete(s.chunks, k)
		}
	}
	return gone
}
