package brick

import (
	"errors"
	"math/bits"
	"slices"

	"petal/journal"
	"petal/placement"
)

func blocks(m placement.Mask) int { return bits.OnesCount16(uint16(m)) }

// appendOwn journals an internal record without data. It calls the function "then" when the record is durable
// or has failed.
func (b *Brick) appendOwn(h header, then func(error)) { b.journalOwn(h, then, nil) }

// pieceFunc receives the outcome of a control record that erases a piece of some data. The argument "rest" is nil if
// nothing remains, and otherwise identifies the next piece.
type pieceFunc func(rest *placement.Key, err error)

// appendControl journals a control record. It calls the function "then" when the record has been destaged or
// could not be journaled. It does not call it if the brick fails or is closed in between.
func (b *Brick) appendControl(h header, then pieceFunc) {
	b.journalOwn(h, func(err error) {
		if b.kickDestage(); err != nil {
			then(nil, err)
		}
	}, then)
}

func (b *Brick) journalOwn(h header, then func(error), destaged pieceFunc) {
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
			b.progress.applyVoid(&h)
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
		b.dropped.add(h.Key)
		b.usageMu.Unlock()
		b.coverage.forget(epochOf(h.Key))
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
	case h.Type == typeDiscard && h.Key.Family == 0:
		b.resetProgress(h.Link)
	}
}

// DropFamily erases all epochs of a family. It works in pieces so that other work can continue, and does not wait for the
// drive. done is called as in DropEpoch. A crash may leave part of the family; the caller must then call DropFamily again.
//
// No read of the family may be in flight, and its number must never be reused. Records of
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
	if err := b.Failed(); err != nil {
		done(err)
	} else if b.discards.await(f, done) {
		b.dropPiece(f)
	}
}

// dropPiece journals a record that erases the first entries of a family, and repeats that until none is left.
func (b *Brick) dropPiece(f placement.Family) {
	b.appendControl(header{Type: typeDrop, Key: placement.Key{Family: f}}, func(rest *placement.Key, err error) {
		if rest == nil {
			b.discards.dropped(f, err)
		} else {
			b.dropPiece(f)
		}
	})
}

// HasDropped reports whether a chunk's family or epoch was dropped since the brick was opened. Its records then leave
// no data, but the erasure may still be in progress. It is safe for concurrent use.
func (b *Brick) HasDropped(k placement.Key) bool {
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	return b.dropped.has(k)
}

// epochOf returns the key that represents all chunks of k's epoch, or the whole family if k's epoch is 0.
func epochOf(k placement.Key) placement.Key { return placement.Key{Family: k.Family, Node: k.Node} }

// destageControl destages a control record in a separate batch.
func (b *Brick) destageControl(p *pendingRecord) (err error) {
	var rest *placement.Key
	switch p.typ {
	case typeDropMarks:
		return b.destageDropMarks(p)
	case typeDiscard:
		rest, err = b.destageDiscard(p, p.key)
		b.discards.end(p)
	case typeDropEpoch:
		rest, err = b.destageDropEpoch(p)
	default:
		rest, err = b.destageDrop(p)
		b.discards.end(p)
	}
	switch {
	case err != nil:
	case p.onDestaged != nil:
		p.onDestaged(rest, nil)
	case rest != nil && p.typ == typeDrop:
		// A replayed last piece may find more entries, because the crash has undone deletions by earlier records.
		b.DropFamily(p.key.Family, func(error) {})
	}
	return err
}

// destageDrop erases one piece of a family from the map. Until the last piece, the family's records in the pending index are
// destaged normally, but leave no data because the family is known to be dropped.
func (b *Brick) destageDrop(drop *pendingRecord) (rest *placement.Key, err error) {
	f := drop.key.Family
	x := b.erase(drop)
	defer x.batch.Close()
	if err = x.entries(f); err == nil {
		err = x.stale(drop.key)
	}
	switch {
	case err == errStop:
		return &placement.Key{Family: f}, x.apply()
	case err != nil:
		return nil, err
	}
	for i := range b.pending.shards {
		for _, p := range b.pending.shards[i].dropFamily(b, f) {
			if p.typ.extent() {
				x.extent(p.extent)
			}
			x.done = append(x.done, p)
		}
	}
	return nil, x.apply()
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
		if c.isRelocating() { // the chunk is destaged normally when the copy is durable, and leaves no data
			continue
		}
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
