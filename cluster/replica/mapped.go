package replica

import (
	"cmp"
	"iter"
	"slices"
	"sync/atomic"

	"petal/cluster/wire"
	"petal/placement"
)

// Mapped lists the chunks from key.Chunk to last that hold data of the disk identified by key, or that have
// missing blocks. It includes only chunks of the given links (positions in the disk's gmap). The argument
// "most" limits the number of chunks. done receives them in ascending order, and its argument "more" is true
// if there may be others.
//
// If the argument "since" is an epoch in the disk's lineage, Mapped lists the blocks that were written,
// zeroed or given a reference after that epoch.
//
// The key may also identify a merge that keeps the child epochs. If "since" is set, Mapped then lists the
// covered blocks of the merged epoch. Otherwise it lists the blocks that should move into the youngest child.
//
// The status is NotReady unless this node is the head of all the links. Mapped may block on the drive.
func (s *Server) Mapped(links *placement.Positions, key placement.Key, since placement.Epoch, last placement.Chunk, most int,
	done func(list []MappedChunk, more bool, st wire.Status)) {
	d := s.view.Load().disk(key)
	ver, bricks := s.leads(d, links)
	q, ok := d.since(since)
	if !ok {
		done(nil, false, wire.Invalid)
		return
	}
	var list []MappedChunk
	more := false
	for _, st := range bricks {
		part, rest, err := st.mapped(d, links, key, q, last, most)
		if err != nil {
			done(nil, false, s.statusOf(err))
			return
		}
		list, more = append(list, part...), more || rest
	}
	if now, _ := s.leads(d, links); ver == 0 || now != ver {
		done(nil, false, wire.NotReady)
		return
	}
	// A brick omits chunks only after it has listed as many as the limit "most" allows, and it omits the highest
	// ones. An omitted chunk would therefore come after the limit in the sorted list too.
	slices.SortFunc(list, func(a, b MappedChunk) int { return cmp.Compare(a.Chunk, b.Chunk) })
	done(list[:min(most, len(list))], more || len(list) > most, wire.OK)
}

// mapped is Mapped for the links on this brick.
func (st *store) mapped(d *diskView, links *placement.Positions, key placement.Key, q mappedQuery, last placement.Chunk,
	most int) (list []MappedChunk, more bool, err error) {
	ours := func(c placement.Chunk) bool {
		b := placement.BucketOf(key.Family, c)
		l := d.member(b)
		return l != nil && l.store == st && links.Has(d.gmap.Position(b))
	}
	if q.missedMoves {
		list, err = st.listMissedMoves(d, links, key, last)
		return list, false, err
	}
	if len(d.over) > 0 {
		key.Node = d.into
		err = st.Covered(key, d.over, last, !q.zeros, func(c placement.Chunk, m placement.Mask) bool {
			if !ours(c) {
				return true
			}
			if more = len(list) == most; !more {
				list = append(list, MappedChunk{c, m})
			}
			return !more
		})
		return list, more, err
	}
	if len(q.epochs) == 0 { // there is no younger epoch
		return nil, false, nil
	}
	for c, err := range st.candidates(d, key, q, last, d.gapChunks(key.Family, q.layers, ours)) {
		if err != nil {
			return nil, false, err
		}
		if !ours(c) {
			continue
		}
		if len(list) == most {
			return list, true, nil
		}
		mask, err := st.maskOf(d, key.Family, q, c)
		if err != nil {
			return nil, false, err
		}
		if mask != 0 {
			list = append(list, MappedChunk{c, mask})
		}
	}
	return list, false, nil
}

// candidates yields, in order, the chunks from key.Chunk to last that may match the query. It stops after an
// error. The function nextLost, which gapChunks returns, finds the next chunk that lies in a gap.
func (st *store) candidates(d *diskView, key placement.Key, q mappedQuery, last placement.Chunk,
	nextLost func(placement.Chunk) placement.Chunk) iter.Seq2[placement.Chunk, error] {
	next := func(c placement.Chunk) placement.Chunk { return min(d.nextReferenced(q.layers, c), nextLost(c)) }
	var only []placement.Epoch
	if q.zeros {
		only = q.epochs
	}
	return func(yield func(placement.Chunk, error) bool) {
		at := key.Chunk
		unstoredBefore := func(end placement.Chunk) bool {
			for c := next(at); c < end; c = next(c + 1) {
				if !yield(c, nil) {
					return false
				}
			}
			return true
		}
		for c, err := range st.Mapped(key.Family, key.Chunk, last, only) {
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
		return mappedQuery{epochs: d.lineage, layers: len(d.lineage)}, true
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
func (s *Server) leads(d *diskView, links *placement.Positions) (ver uint64, bricks []*store) {
	if d == nil || d.readsHeld {
		return 0, nil
	}
	now := s.now()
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
		if ver += g.ver; !slices.Contains(bricks, l.store) {
			bricks = append(bricks, l.store)
		}
	}
	return ver, bricks
}

// Flush calls done when all writes that this node has acknowledged are durable on its drives, or with an
// error if they never will be. A failed drive is ignored if other members have complete copies of all its
// links. done is called without locks.
func (s *Server) Flush(done func(error)) {
	if s.lazy.n.Load() == 0 { // the usual case: all acknowledged writes are durable
		done(s.flushed(nil))
		return
	}
	all := s.bricks()
	var first atomic.Pointer[error]
	var left atomic.Int32
	left.Store(int32(len(all)))
	for _, st := range all {
		st.Flush(func(err error) {
			if err != nil && s.view.Load().hasSoleCopy(st.number) {
				first.CompareAndSwap(nil, &err)
			}
			if left.Add(-1) > 0 {
				return
			}
			err = nil
			if x := first.Load(); x != nil {
				err = *x
			}
			// Call done later, because the brick may run this function from within Commit, under a member's
			// mutex.
			s.c.Clock.AfterFunc(0, func() { done(s.flushed(err)) })
		})
	}
}

// flushed returns the outcome of a flush. Once a lazy write (Op.Lazy) has failed to become durable, every
// flush reports it.
func (s *Server) flushed(err error) error {
	if lost := s.lazy.lost.Load(); lost != nil {
		return *lost
	}
	for _, st := range s.bricks() {
		if err == nil && s.view.Load().hasSoleCopy(st.number) {
			err = st.Failed()
		}
	}
	return err
}
