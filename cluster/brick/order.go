package brick

import (
	"sync"
	"sync/atomic"

	"petal/journal"
)

// order tracks records by LSN, from the oldest that is not in the map to the newest, and maintains three
// watermarks:
//
//	      applied        settled   committed        last
//	........|...............|..........|..............|
//	in map   \__ to be destaged, some out of order __/
//
// Invariant: applied <= committed, applied <= settled, and both <= last.
//
// A record is added when it is durable, and no watermark advances past an LSN whose record has not been
// added. A lazy record can be committed before it is durable, but it does not advance the watermarks until it
// is durable.
type order struct {
	mu    sync.Mutex
	base  journal.LSN      // LSN of the record in slots[first]
	slots []*pendingRecord // ring, length a power of two
	first int
	n     int               // number of slots in use, including those whose records have not been added yet
	dirty []*bucketProgress // buckets whose progress is not in the map yet

	committed atomic.Uint64 // every record up to here is committed
	settled   atomic.Uint64 // the extents of all records up to here are complete
	applied   atomic.Uint64 // every record up to here is wholly in the map
	torn      atomic.Uint64 // LSN of the first record that recovery undid; zero once all the aborts are durable
}

// watermarks returns the watermarks to store in the header of a new record.
func (o *order) watermarks() (committed, settled journal.LSN) {
	most := o.torn.Load() - 1 // if no record is torn, this wraps to the greatest number
	return journal.LSN(min(o.committed.Load(), most)), journal.LSN(min(o.settled.Load(), most))
}

func (o *order) init(applied journal.LSN) {
	o.base, o.slots = applied+1, make([]*pendingRecord, 1024)
	o.committed.Store(uint64(applied))
	o.settled.Store(uint64(applied))
	o.applied.Store(uint64(applied))
}

// at returns the slot of an LSN. It enlarges the ring if necessary.
func (o *order) at(l journal.LSN) **pendingRecord {
	i := int(l - o.base)
	for i >= len(o.slots) {
		bigger := make([]*pendingRecord, 2*len(o.slots))
		for k := range o.n {
			bigger[k] = o.slots[(o.first+k)&(len(o.slots)-1)]
		}
		o.slots, o.first = bigger, 0
	}
	o.n = max(o.n, i+1)
	return &o.slots[(o.first+i)&(len(o.slots)-1)]
}

func (o *order) peek(l uint64) *pendingRecord {
	i := int(journal.LSN(l) - o.base)
	if i < 0 || i >= o.n {
		return nil
	}
	return o.slots[(o.first+i)&(len(o.slots)-1)]
}

// setState adds flags to a record's state and advances the watermarks. lsn is used only with stateDurable. It
// reports whether this call made the record ready.
func (o *order) setState(p *pendingRecord, flags uint32, lsn journal.LSN) (ready bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	was := p.state.Load()
	now := was | flags
	p.state.Store(now)
	if flags&stateDurable != 0 {
		p.setLSN(lsn, lsn)
		*o.at(lsn) = p
	}
	o.recordProgress(p, now)
	o.advance()
	return was&stateReady != stateReady && now&stateReady == stateReady
}

func (o *order) advance() {
	for {
		p := o.peek(o.settled.Load() + 1)
		if p == nil || p.state.Load()&stateSettled == 0 {
			break
		}
		o.settled.Add(1)
	}
	for {
		p := o.peek(o.committed.Load() + 1)
		if p == nil || p.state.Load()&stateCommitted == 0 {
			break
		}
		o.committed.Add(1)
	}
}

// doneRecord replaces a destaged record in order.slots, so that the record's struct can be reused.
var doneRecord = func() *pendingRecord {
	p := &pendingRecord{}
	p.state.Store(stateReady)
	return p
}()

// finish marks records as wholly in the map, and returns the applied mark. Only the destager calls
// it.
func (o *order) finish(done []*pendingRecord) journal.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range done {
		*o.at(p.LSN()) = doneRecord
	}
	for o.n > 0 {
		p := o.slots[o.first]
		if p != doneRecord {
			break
		}
		o.slots[o.first] = nil
		o.first = (o.first + 1) & (len(o.slots) - 1)
		o.n--
		o.base++
	}
	o.applied.Store(uint64(o.base - 1))
	return o.base - 1
}

// skip registers the LSN of a record that has no effect on the map, so that the watermarks can pass it.
func (o *order) skip(l journal.LSN) {
	o.mu.Lock()
	defer o.mu.Unlock()
	*o.at(l) = doneRecord
	o.advance()
}

// oldUncommitted returns the records that are durable but not committed: those up to an LSN, and with olderHalf those in
// the older half of the journal. They prevent all later records from being trimmed.
func (o *order) oldUncommitted(upTo journal.LSN, olderHalf bool) (all []*pendingRecord) {
	o.mu.Lock()
	defer o.mu.Unlock()
	count := 0
	if olderHalf {
		count = o.n / 2
	}
	if uint64(upTo) > o.committed.Load() {
		count = max(count, min(o.n, int(upTo-o.base)+1))
	}
	for k := 0; k < count && len(all) < batchRecords; k++ {
		p := o.slots[(o.first+k)&(len(o.slots)-1)]
		if p != nil && p != doneRecord && p.typ.ordered() && p.state.Load() == stateDurable|stateSettled {
			all = append(all, p)
		}
	}
	return all
}

// relocate moves a record to the LSN of its copy.
func (o *order) relocate(p *pendingRecord, to journal.LSN) {
	o.mu.Lock()
	defer o.mu.Unlock()
	*o.at(p.LSN()) = doneRecord
	*o.at(to) = p
	p.lsn.Store(uint64(to))
	o.advance()
}

// refresh moves the watermarks after recovery has filled the slots.
func (o *order) refresh() {
	o.finish(nil)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.committed.Store(max(o.committed.Load(), uint64(o.base-1)))
	o.settled.Store(max(o.settled.Load(), uint64(o.base-1)))
	o.advance()
}

// ready calls f for each record that may be destaged, oldest first, until f
// returns false. f runs under the lock and must be quick.
func (o *order) ready(f func(*pendingRecord) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for k := range o.n {
		p := o.slots[(o.first+k)&(len(o.slots)-1)]
		if p == nil || p == doneRecord || p.state.Load()&stateReady != stateReady {
			continue
		}
		if !f(p) {
			return
		}
	}
}
