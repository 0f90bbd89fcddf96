package brick

import (
	"slices"
	"sync"

	"petal/placement"
)

// coverage remembers for which chunks a CoverQuery is known to have no result. A query is repeated for as long as its
// epoch exists, and would otherwise examine all data each time. A chunk can get a result only when a destage batch changes
// one of its map entries.
//
// All of this is in memory. Forgetting it costs one full pass for each query.
type coverage struct {
	mu      sync.Mutex
	byEpoch map[placement.Key][]*coverState // keyed by epochOf; a state is listed under each epoch of its query
	size    int                             // total length of the lists "again"
}

// coverState is what is known about one query. The chunks before upTo have no result, except perhaps those in "again".
type coverState struct {
	q     CoverQuery
	upTo  placement.Chunk
	again []placement.Chunk // in any order, with duplicates
	busy  bool              // a coverPass has taken the state
	gone  bool              // the state has been forgotten
}

// coverageMax limits coverage.size. Beyond it, everything is forgotten. Tests change it.
var coverageMax = 1 << 20

// epochs returns the epochs on which the result of the query depends.
func (q *CoverQuery) epochs() []placement.Key {
	all := []placement.Key{{Family: q.Family, Node: q.Epoch}}
	for _, o := range q.Over {
		all = append(all, placement.Key{Family: q.Family, Node: o.Epoch})
	}
	return all
}

// note records that a batch has changed the map.
func (x *coverage) note(batch []*chunkPlan) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.byEpoch) == 0 {
		return
	}
	for _, p := range batch {
		for _, s := range x.byEpoch[epochOf(p.key)] {
			if s.q.Buckets.Has(placement.BucketOf(p.key.Family, p.key.Chunk)) {
				s.again = append(s.again, p.key.Chunk)
				x.size++
			}
		}
	}
	if x.size > coverageMax {
		x.removeIf(func(placement.Key) bool { return true })
	}
}

// forget drops the queries that depend on an epoch, or on a family if the epoch is 0.
func (x *coverage) forget(of placement.Key) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.removeIf(func(k placement.Key) bool { return k == of || of == placement.Key{Family: k.Family} })
}

// removeIf drops the queries that depend on the selected epochs. x.mu is held.
func (x *coverage) removeIf(selected func(epoch placement.Key) bool) {
	for k := range x.byEpoch {
		for selected(k) && len(x.byEpoch[k]) > 0 {
			x.remove(x.byEpoch[k][0])
		}
	}
}

// remove drops one query. x.mu is held.
func (x *coverage) remove(s *coverState) {
	for _, k := range s.q.epochs() {
		if x.byEpoch[k] = slices.DeleteFunc(x.byEpoch[k], func(o *coverState) bool { return o == s }); len(x.byEpoch[k]) == 0 {
			delete(x.byEpoch, k)
		}
	}
	x.size -= len(s.again)
	s.again, s.gone = nil, true
}

// coverPass is one call of Covered. It takes the list "again" before it reads the map, so a change during the call is noted for the next.
type coverPass struct {
	x        *coverage
	s        *coverState // nil if another call is using the state
	upTo     placement.Chunk
	advances bool              // the call has left out no chunk at or after upTo
	again    []placement.Chunk // sorted; the chunks of the state's list that this call has not reached
	kept     []placement.Chunk // the chunks that it has skipped or reported
}

// begin starts a call. The caller must call end.
func (x *coverage) begin(q CoverQuery) *coverPass {
	p := &coverPass{x: x}
	x.mu.Lock()
	if s := x.stateOf(q); !s.busy {
		p.s, p.upTo, p.again = s, s.upTo, s.again
		s.busy, s.again, x.size = true, nil, x.size-len(s.again)
	}
	x.mu.Unlock()
	slices.Sort(p.again)
	p.again = slices.Compact(p.again)
	return p
}

// stateOf returns the state of a query. A new state replaces that of an earlier query for the same blocks. x.mu is held.
func (x *coverage) stateOf(q CoverQuery) *coverState {
	all := x.byEpoch[placement.Key{Family: q.Family, Node: q.Epoch}]
	if i := slices.IndexFunc(all, func(s *coverState) bool { return s.q.Epoch == q.Epoch && s.q.Others == q.Others }); i >= 0 {
		if s := all[i]; s.q.Buckets == q.Buckets && slices.Equal(s.q.Over, q.Over) {
			return s
		}
		x.remove(all[i])
	}
	if x.byEpoch == nil {
		x.byEpoch = map[placement.Key][]*coverState{}
	}
	s := &coverState{q: q}
	for _, k := range q.epochs() {
		x.byEpoch[k] = append(x.byEpoch[k], s)
	}
	return s
}

// run calls examine for the doubtful chunks in [from, last] that earlier calls have reached, and then scan for the rest of
// the range. It stops at the first error. Both functions must call examined for each chunk.
func (p *coverPass) run(from, last placement.Chunk, examine, scan func(placement.Chunk) error) error {
	skipped, _ := slices.BinarySearch(p.again, from)
	p.kept, p.again = p.again[:skipped:skipped], p.again[skipped:]
	for len(p.again) > 0 && p.again[0] < p.upTo && p.again[0] <= last {
		if err := examine(p.again[0]); err != nil {
			return err
		}
	}
	if p.advances = from <= p.upTo; p.upTo > last {
		return nil
	}
	err := scan(max(from, p.upTo))
	if err == nil && p.advances {
		p.upTo = min(last, NoChunk-1) + 1
	}
	return err
}

// examined records whether the query has a result for a chunk.
func (p *coverPass) examined(c placement.Chunk, found bool) {
	if len(p.again) > 0 && p.again[0] == c {
		p.again = p.again[1:]
	}
	if found {
		p.kept = append(p.kept, c)
	}
	if p.advances {
		p.upTo = c + 1
	}
}

// end returns to the state the chunks that the next call must examine.
func (p *coverPass) end() {
	p.x.mu.Lock()
	defer p.x.mu.Unlock()
	if s := p.s; s != nil && !s.gone {
		s.busy, s.upTo, s.again = false, p.upTo, slices.Concat(p.kept, p.again, s.again)
		p.x.size += len(p.kept) + len(p.again)
	}
}
