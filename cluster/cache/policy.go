package cache

import "petal/placement"

// policy chooses the entries to evict. It implements S3-FIFO (Yang et al., "FIFO queues are all you need for
// cache eviction", SOSP 2023), which uses three queues:
//
//	new -> [ small: a tenth ] --accessed again--> [ main ] --accessed--> head of main
//	            |                                    |
//	            v once only                          v not accessed
//	       [ ghost: keys only ] --comes back--> main        gone
//
// Data that is read once, as by a backup, passes through a tenth of the budget and does not displace the
// working set.
//
// An entry has 16 blocks, so sequential 4 KiB reads touch it 16 times. Together these accesses are a single
// use. An entry is "accessed again" only if the same block is accessed a second time.
//
// The caller of each method holds the shard's lock.
type policy struct {
	budget      int // bytes
	small, main queue
	ghost       ghost
	evictions   uint64
}

const (
	smallPart = 10 // the small queue's share of the budget is 1/smallPart
	freqMax   = 3  // maximum accesses credited to an entry

	// The ghost table has one slot for every ghostBytes of the budget.
	ghostBytes = 16 << 10
)

func (p *policy) init(budget int) {
	p.budget = budget
	p.small.init()
	p.main.init()
	p.ghost.init(budget / ghostBytes)
}

func (p *policy) bytes() int { return p.small.bytes + p.main.bytes }

func (p *policy) queueOf(e *entry) *queue {
	if e.main {
		return &p.main
	}
	return &p.small
}

// touch notes an access to the blocks of m, and reports whether freq has grown.
func (e *entry) touch(m placement.Mask) bool {
	if e.seen&m == 0 {
		e.seen |= m
		return false
	}
	e.seen = m
	if e.freq == freqMax {
		return false
	}
	e.freq++
	return true
}

// add queues a new entry.
func (p *policy) add(e *entry) {
	e.main = p.ghost.has(e.hash, p.main.n)
	p.queueOf(e).push(e)
}

func (p *policy) remove(e *entry) { p.queueOf(e).remove(e) }

// charge sets the number of bytes charged for e.
func (p *policy) charge(e *entry, n int) {
	p.queueOf(e).bytes += n - e.charge
	e.charge = n
}

// victim dequeues and returns an entry to evict, or nil if the shard is within its budget. The loop
// terminates because each iteration evicts an entry, promotes one from small, or decrements a freq.
func (p *policy) victim() *entry {
	for p.bytes() > p.budget {
		if p.main.n == 0 || p.small.bytes > p.budget/smallPart {
			e := p.small.tail()
			p.small.remove(e)
			if e.freq > 0 {
				e.freq, e.main = 0, true
				p.main.push(e)
				continue
			}
			p.ghost.add(e.hash)
			p.evictions++
			return e
		}
		e := p.main.tail()
		p.main.remove(e)
		if e.freq > 0 {
			e.freq--
			p.main.push(e)
			continue
		}
		p.evictions++
		return e
	}
	return nil
}

// queue is a FIFO queue of entries, which enter at the head and leave at the tail.
type queue struct {
	ring  entry // ring.next is the head, ring.prev the tail
	n     int
	bytes int
}

func (q *queue) init() { q.ring.prev, q.ring.next = &q.ring, &q.ring }

func (q *queue) tail() *entry { return q.ring.prev }

func (q *queue) push(e *entry) {
	e.prev, e.next = &q.ring, q.ring.next
	e.prev.next, e.next.prev = e, e
	q.n++
	q.bytes += e.charge
}

func (q *queue) remove(e *entry) {
	e.prev.next, e.next.prev = e.next, e.prev
	e.prev, e.next = nil, nil
	q.n--
	q.bytes -= e.charge
}

// ghost approximately remembers the keys that were recently evicted from the small queue. It is a hash table
// without chaining, in which a newer key overwrites an older one. Each slot records when its key was evicted,
// so that old keys can be ignored as if they had left a queue. A wrong answer is harmless, because it only
// puts an entry in the wrong queue.
type ghost struct {
	slots []ghostSlot // length is a power of two
	clock uint32      // evictions so far
}

type ghostSlot struct {
	tag  uint32 // 0: empty
	born uint32
}

func (g *ghost) init(n int) {
	size := 16
	for size < n {
		size *= 2
	}
	g.slots = make([]ghostSlot, size)
}

func (g *ghost) slot(hash uint64) (*ghostSlot, uint32) {
	return &g.slots[uint32(hash)&uint32(len(g.slots)-1)], uint32(hash>>32) | 1
}

func (g *ghost) add(hash uint64) {
	s, tag := g.slot(hash)
	g.clock++
	*s = ghostSlot{tag, g.clock}
}

// has reports whether the key was evicted within the last `within` evictions.
func (g *ghost) has(hash uint64, within int) bool {
	s, tag := g.slot(hash)
	return s.tag == tag && g.clock-s.born < uint32(within)
}
