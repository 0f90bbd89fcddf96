package replica

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// Mapped lists the chunks from key.Chunk to last that hold data of the disk identified by key, or that have
// missing blocks. It includes only chunks of the given links (positions in the disk's gmap). The argument
// "most" limits the number of chunks. done receives them in ascending order, and its argument "more" is true
// if there may be others.
//
// A zeroing skips what is not listed. The list therefore includes the writes that are admitted but not yet committed, and the status is
// NotReady while the disk may still get a reference that its host has abandoned (R13).
//
// Mapped examines at most examinedMax chunks. If it stops for that reason, the list ends with the last of them, whose mask may be
// empty. The caller continues after the last chunk of the list in either case.
//
// If the argument "since" is an epoch in the disk's lineage, Mapped lists the blocks that were written,
// zeroed or given a reference after that epoch.
//
// The key may also identify a merge that keeps the child epochs. If "since" is set, Mapped then lists the
// covered blocks of the merged epoch. Otherwise it lists the blocks that should move into the youngest child.
//
// The status is NotReady unless this node is the head of all the links. Mapped blocks on the drive, so it must not run on a
// loop or in the reader of a connection.
func (s *Server) Mapped(links *placement.Positions, key placement.Key, since placement.Epoch, last placement.Chunk, most int,
	done func(list []MappedChunk, more bool, st wire.Status)) {
	v := s.view.Load()
	d := v.disk(key)
	if since == 0 && d != nil && d.byMap && v.index < s.c.Appended() {
		done(nil, false, wire.NotReady)
		return
	}
	ver, bricks := s.leads(d, links)
	q, ok := d.since(since)
	if !ok {
		done(nil, false, wire.Invalid)
		return
	}
	var parts []iter.Seq2[MappedChunk, error]
	for _, b := range bricks {
		parts = append(parts, b.mapped(d, key, q, last))
	}
	list, more, err := firstMapped(parts, most)
	if now, _ := s.leads(d, links); err != nil {
		done(nil, false, s.statusOf(err))
	} else if ver == 0 || now != ver {
		done(nil, false, wire.NotReady)
	} else {
		done(list, more, wire.OK)
	}
}

// examinedMax limits the work of one call of Mapped to about a tenth of a second. Tests change it.
var examinedMax = 1 << 14

// firstMapped merges the ascending lists of several bricks, and returns the result of Mapped. It examines only one
// more chunk on each brick than it needs.
func firstMapped(parts []iter.Seq2[MappedChunk, error], most int) (list []MappedChunk, more bool, err error) {
	type cursor struct {
		at   MappedChunk
		next func() (MappedChunk, error, bool)
	}
	var open []cursor // sorted by chunk
	advance := func(x cursor) (err error) {
		var ok bool
		if x.at, err, ok = x.next(); ok && err == nil {
			i, _ := slices.BinarySearchFunc(open, x.at.Chunk, func(o cursor, c placement.Chunk) int { return cmp.Compare(o.at.Chunk, c) })
			open = slices.Insert(open, i, x)
		}
		return err
	}
	for _, part := range parts {
		next, stop := iter.Pull2(part)
		defer stop()
		if err := advance(cursor{next: next}); err != nil {
			return nil, false, err
		}
	}
	for examined := 1; len(open) > 0 && len(list) < most && examined <= examinedMax; examined++ {
		x := open[0]
		if open = slices.Delete(open, 0, 1); x.at.Mask != 0 || examined == examinedMax {
			list = append(list, x.at)
		}
		if err := advance(x); err != nil {
			return nil, false, err
		}
	}
	return list, len(open) > 0, nil
}

// ledBrick is a brick, and those requested links that it stores, with their buckets.
type ledBrick struct {
	*store
	led     []*linkMember
	buckets brick.BucketSet
}

// uncommitted returns the blocks from key.Chunk to last that the links' records in flight write in one of the epochs.
func (b *ledBrick) uncommitted(key placement.Key, epochs []placement.Epoch, last placement.Chunk) map[placement.Chunk]placement.Mask {
	blocks := map[placement.Chunk]placement.Mask{}
	for _, l := range b.led {
		l.lock()
		for _, t := range l.tasks {
			if t == nil || t.rec.Kind != brick.Write || t.rec.Merge {
				continue
			}
			if k := t.rec.Key; k.Family == key.Family && key.Chunk <= k.Chunk && k.Chunk <= last && slices.Contains(epochs, k.Node) {
				blocks[k.Chunk] |= t.rec.Mask
			}
		}
		l.unlockAndRun()
	}
	return blocks
}

// mapped yields, in order, the chunks that Mapped must examine on this brick, each with its matching blocks. It stops after an error.
func (b *ledBrick) mapped(d *diskView, key placement.Key, q mappedQuery, last placement.Chunk) iter.Seq2[MappedChunk, error] {
	switch {
	case q.missedMoves:
		list, err := b.listMissedMoves(d, key, last)
		return func(yield func(MappedChunk, error) bool) {
			if err != nil {
				yield(MappedChunk{}, err)
			}
			for len(list) > 0 && yield(list[0], nil) {
				list = list[1:]
			}
		}
	case len(d.over) > 0:
		covered := b.Covered(brick.CoverQuery{Family: key.Family, Epoch: d.into, Over: d.over, Buckets: b.buckets, Others: !q.zeros}, key.Chunk, last)
		return func(yield func(MappedChunk, error) bool) {
			for m, err := range covered {
				if !yield(MappedChunk{m.Key.Chunk, m.Mask}, err) {
					return
				}
			}
		}
	case len(q.epochs) == 0: // there is no younger epoch
		return func(func(MappedChunk, error) bool) {}
	}
	var coming map[placement.Chunk]placement.Mask
	if !q.zeros {
		coming = b.uncommitted(key, q.epochs, last) // before the brick is read, because a commit moves a record there
	}
	candidates := b.candidates(d, key, q, last, slices.Sorted(maps.Keys(coming)))
	return func(yield func(MappedChunk, error) bool) {
		for c, err := range candidates {
			x := MappedChunk{Chunk: c}
			if err == nil {
				x.Mask, err = b.maskOf(d, key.Family, q, c)
				x.Mask |= coming[c]
			}
			if !yield(x, err) || err != nil {
				return
			}
		}
	}
}

// candidates yields, in order, the brick's chunks from key.Chunk to last that may match the query, and those of the ascending list "also".
// It stops after an error.
func (b *ledBrick) candidates(d *diskView, key placement.Key, q mappedQuery, last placement.Chunk, also []placement.Chunk) iter.Seq2[placement.Chunk, error] {
	ours := func(c placement.Chunk) bool { return b.buckets.Has(placement.BucketOf(key.Family, c)) }
	nextLost := d.gapChunks(key.Family, q.layers, ours)
	next := func(c placement.Chunk) placement.Chunk {
		first := min(d.nextReferenced(q.layers, c), nextLost(c))
		if i, _ := slices.BinarySearch(also, c); i < len(also) {
			return min(first, also[i])
		}
		return first
	}
	var only []placement.Epoch
	if q.zeros {
		only = q.epochs
	}
	stored := b.Mapped(key.Family, &b.buckets, key.Chunk, last, only)
	return func(yield func(placement.Chunk, error) bool) {
		at := key.Chunk
		unstoredBefore := func(end placement.Chunk) bool {
			for c := next(at); c < end; c = next(c + 1) {
				if ours(c) && !yield(c, nil) {
					return false
				}
			}
			return true
		}
		for c, err := range stored {
			if err == nil && !unstoredBefore(c) || !yield(c, err) {
				return
			}
			at = c + 1
		}
		unstoredBefore(min(last, maxChunk) + 1)
	}
}

// maskOf returns the blocks of a chunk that match the query. A referenced block is reported as holding data,
// although its source may have a hole there. A lost block in a gap is also reported as holding data.
func (st *store) maskOf(d *diskView, f placement.Family, q mappedQuery, c placement.Chunk) (placement.Mask, error) {
	r, above := d.referenceAt(c)
	ends := r != nil && len(above) <= q.layers // a reference hides the older epochs, so they need not be searched
	if young, inGap := d.gapAt(f, c); inGap {
		above, ends = young, len(young) < q.layers
	}
	switch {
	case !ends:
		return st.Provisioned(f, q.epochs, c, q.zeros)
	case q.zeros || len(above) == 0:
		return placement.Full, nil
	}
	written, err := st.Provisioned(f, above, c, true)
	if err != nil || written == 0 {
		return ^written, err
	}
	data, err := st.Provisioned(f, above, c, false)
	return data | ^written, err
}

// Written is a flag that can be added to the argument "since" of Mapped. Mapped then lists only blocks that
// were written or zeroed, and omits references.
const Written placement.Epoch = 1 << 31

// mappedQuery selects the blocks that Mapped lists.
type mappedQuery struct {
	epochs []placement.Epoch // the epochs to search: a prefix of the disk's lineage
	layers int               // number of epochs whose references are included
	zeros  bool              // include zeroed blocks

	missedMoves bool // see MissedMoves; the other fields are then zero
}

// since returns a query for the disk's epochs that are younger than the given epoch, or for all its epochs if
// the argument is 0. It returns false if the epoch is not in the disk's lineage.
func (d *diskView) since(epoch placement.Epoch) (mappedQuery, bool) {
	switch {
	case d == nil:
		return mappedQuery{}, true
	case epoch == MissedMoves:
		return mappedQuery{missedMoves: true}, true
	case epoch == 0:
		return mappedQuery{epochs: d.lineage, layers: len(d.lineage) + 1}, true // also a gap that hides no epoch
	}
	i := slices.Index(d.lineage, epoch&^Written)
	q := mappedQuery{epochs: d.lineage[:max(i, 0)], layers: i, zeros: true}
	if epoch&Written != 0 {
		q.layers = 0
	}
	return q, i >= 0
}

// leads checks that this node is the serving head of all the links. If so, it returns the sum of their
// versions and the bricks that store them; otherwise ver is 0. Versions only increase, so an unchanged sum
// means that no version has changed.
func (s *Server) leads(d *diskView, links *placement.Positions) (ver uint64, bricks []*ledBrick) {
	if d == nil || d.readsHeld {
		return 0, nil
	}
	now, at := s.now(), make([]*ledBrick, len(d.routes))
	for p := range d.routes {
		if !links.Has(uint32(p)) {
			continue
		}
		l := d.routes[p].Load()
		if l == nil {
			return 0, nil
		}
		g := l.readGate.Load()
		if g == nil || !g.head || now >= g.until {
			return 0, nil
		}
		i := slices.IndexFunc(bricks, func(b *ledBrick) bool { return b.store == l.store })
		if i < 0 {
			i, bricks = len(bricks), append(bricks, &ledBrick{store: l.store})
		}
		ver, at[p], bricks[i].led = ver+g.ver, bricks[i], append(bricks[i].led, l)
	}
	for b := range placement.Bucket(placement.Buckets) {
		if x := at[d.gmap.Position(b)]; x != nil {
			x.buckets.Add(b)
		}
	}
	return ver, bricks
}
