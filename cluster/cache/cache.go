// Package cache keeps verified blocks in memory: those that a brick has read and checked, and those of
// committed writes. It stores references to buffers, so a hit returns the same buffer that the drive or the
// network filled, without a copy.
//
// An entry holds up to 16 blocks of one chunk in one epoch, each in a reference-counted buffer:
//
//	Key{family, epoch, chunk} -> entry   slot 0 .. 15 -> (slab.Buf, block in it)
//
//	Put (committed write) ----> entry ----> Get (hit: references)
//	                              ^
//	BeginFill .. Put .. End ------'     blocks that were Put or Dropped since
//	(read from the drive)               BeginFill are left out
//
// A read starts at a disk's current epoch, and may find a block in an older one. The block is cached in the
// entry of that older epoch, which "lends" it to the entry of the reader's epoch. A disk therefore keeps its
// cache after a snapshot, clones share their common blocks, and a hit takes one lookup however many epochs
// and clones there are.
//
// The budget limits the memory that entries keep in use. An entry that refers to one block of a 64 KiB buffer
// keeps the whole buffer in use, and is charged for all of it. An entry that uses less than half of a buffer
// is compacted by copying.
//
// The cache knows nothing about drives, journals or durability; any entry may be dropped at any time.
// policy.go chooses the entries to evict. All methods are safe for concurrent use and block only on short
// locks.
package cache

import (
	"math/bits"
	"sync"

	"petal/cluster/slab"
	"petal/placement"
)

const (
	shardsMax     = 16
	shardBytesMin = 4 << 20 // minimum budget of a shard; smaller caches have fewer shards

	// entryBytes is the overhead charged for each entry: its struct, its slot in the map, and its slot in the
	// ghost table of the policy.
	entryBytes = 384

	// borrowersMax limits the entries that borrow blocks of one chunk, because each write to the chunk visits
	// them. Clones beyond this limit still get the blocks from memory, but only after a lookup in the brick's
	// map.
	borrowersMax = 64
)

// Cache is a set of blocks with a budget in bytes.
type Cache struct {
	*memory
	part placement.Chunk // this part's number (see Part), shifted above the bits of any chunk number
}

// memory is the state that all parts of a cache share.
type memory struct {
	pool    *slab.Pool
	shards  []shard
	entries sync.Pool // of *entry
	fills   sync.Pool // of *Fill
}

// shard holds some of the entries and has a share of the budget. Each shard has its own lock, to reduce contention.
type shard struct {
	mu        sync.Mutex
	entries   map[placement.Key]*entry
	borrowers map[placement.Key]*entry // by chunkKey: the chunk's entries that borrow blocks, latest first, linked by entry.nextBorrower
	fills     map[placement.Key]*Fill  // by chunkKey
	policy    policy

	hits, misses, joined uint64
	_                    [64]byte
}

// entry holds the cached blocks of a chunk in one epoch.
//
// Invariant: bit i of entry.have is set iff buf[i] is not nil. The blocks in entry.lent are borrowed from an
// older epoch's entry, which holds the references to their buffers. This entry holds one reference to each
// distinct buffer of its other blocks. entry.charge is the entry's share of policy.bytes.
type entry struct {
	key     placement.Key
	hash    uint64
	buf     [placement.BlocksPerChunk]*slab.Buf
	slot    [placement.BlocksPerChunk]uint8           // index of the block within buf
	lender  [placement.BlocksPerChunk]placement.Epoch // for each block in lent, the epoch that it is borrowed from
	have    placement.Mask
	lent    placement.Mask
	seen    placement.Mask // blocks accessed since freq last grew
	freq    uint8          // number of repeated accesses, up to freqMax
	main    bool           // the entry is in the main queue
	borrows bool           // the entry is in shard.borrowers; always true if lent is not empty
	charge  int

	nextBorrower *entry
	prev, next   *entry
}

// New returns a cache that uses at most budget bytes, counting both pool memory and its own overhead.
func New(pool *slab.Pool, budget int64) *Cache {
	n := 1
	for n < shardsMax && budget/int64(2*n) >= shardBytesMin {
		n *= 2
	}
	c := &Cache{memory: &memory{pool: pool, shards: make([]shard, n)}}
	c.entries.New = func() any { return new(entry) }
	c.fills.New = func() any { return new(Fill) }
	for i := range c.shards {
		s := &c.shards[i]
		s.entries = make(map[placement.Key]*entry)
		s.borrowers = make(map[placement.Key]*entry)
		s.fills = make(map[placement.Key]*Fill)
		s.policy.init(int(budget / int64(n)))
	}
	return c
}

// Part returns a cache that shares c's budget but holds separate blocks. Each brick needs its own part,
// because two bricks may hold different versions of a chunk. n must be below 65,536; New returns part 0.
func (c *Cache) Part(n uint32) *Cache { return &Cache{c.memory, placement.Chunk(n) << 48} }

// shard adds this part's number to key, and returns the key's shard and hash. All epochs of a chunk share a
// shard.
func (c *Cache) shard(key *placement.Key) (*shard, uint64) {
	key.Chunk |= c.part
	h := hash(*key)
	return &c.shards[h>>60&uint64(len(c.shards)-1)], h + uint64(key.Node)*0x9e3779b97f4a7c15
}

// hash is the finalizer of SplitMix64 over the family and the chunk. It has no
// seed, so that a simulated run evicts the same way each time.
func hash(key placement.Key) uint64 {
	return mix(mix(uint64(key.Family)+0x9e3779b97f4a7c15) ^ uint64(key.Chunk))
}

func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// chunkKey returns key without its epoch.
func chunkKey(key placement.Key) placement.Key {
	key.Node = 0
	return key
}

// Get looks up count blocks of a chunk, starting at block first, as seen from the key's epoch. If all are
// cached, it appends their runs to dst, with one reference each, and returns true. Otherwise it appends
// nothing. It panics if the range exceeds the chunk.
func (c *Cache) Get(key placement.Key, first, count int, dst *Refs) bool {
	want := placement.Span(first, count)
	s, _ := c.shard(&key)
	s.mu.Lock()
	e := s.entries[key]
	if e == nil || e.have&want != want {
		s.misses++
		s.mu.Unlock()
		return false
	}
	s.hits++
	s.use(e, want)
	e.refs(first, count, dst)
	s.mu.Unlock()
	return true
}

// refs appends runs of blocks to dst.
func (e *entry) refs(first, count int, dst *Refs) {
	for i := first; i < first+count; i++ {
		dst.Add(e.buf[i], int(e.slot[i])*placement.BlockSize, placement.BlockSize)
	}
}

// Has returns the cached blocks of a chunk at the key's epoch. It does not count as an access.
func (c *Cache) Has(key placement.Key) placement.Mask {
	s, _ := c.shard(&key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[key]; e != nil {
		return e.have
	}
	return 0
}

// Put caches a committed write. buf holds the blocks of mask, packed in order, or is the pool's Zero. Get
// returns these blocks from then on, and fills that began earlier do not replace them. The caller keeps its
// reference, and the memory must not be modified afterwards.
func (c *Cache) Put(key placement.Key, mask placement.Mask, buf *slab.Buf) {
	if mask == 0 {
		return
	}
	s, h := c.shard(&key)
	var out evicted
	s.mu.Lock()
	s.changed(key, mask)
	e := c.insert(s, key, h)
	e.set(mask, mask, buf, &out)
	e.touch(mask)
	c.rebalance(s, e, &out)
	s.mu.Unlock()
	c.free(&out)
}

// Drop forgets the blocks of mask. Fills begun earlier do not bring them back.
func (c *Cache) Drop(key placement.Key, mask placement.Mask) {
	s, _ := c.shard(&key)
	var out evicted
	s.mu.Lock()
	s.changed(key, mask)
	if e := s.entries[key]; e != nil && e.have&mask != 0 {
		if e.clear(mask, &out); e.have == 0 {
			s.remove(e, &out)
		} else {
			c.rebalance(s, e, &out)
		}
	}
	s.mu.Unlock()
	c.free(&out)
}

// changed notes that blocks have changed in an epoch. A fill in flight must skip these blocks, and younger
// epochs must stop borrowing them. An epoch can still change after it has become a snapshot: the last writes
// before the snapshot may be committed here after the first read at the disk's new epoch.
func (s *shard) changed(key placement.Key, mask placement.Mask) {
	if f := s.fills[chunkKey(key)]; f != nil {
		f.stale |= mask
	}
	s.recall(key, mask)
}

// recall takes back blocks that were lent to epochs younger than the key's.
func (s *shard) recall(key placement.Key, mask placement.Mask) {
	for e := s.borrowers[chunkKey(key)]; e != nil; e = e.nextBorrower {
		if e.key.Node > key.Node {
			e.unlend(mask)
		}
	}
}

// addBorrower adds e to the borrowers of its chunk. If there are too many, the earliest one loses its borrowed
// blocks.
func (s *shard) addBorrower(e *entry, out *evicted) {
	if e.borrows {
		return
	}
	k := chunkKey(e.key)
	e.borrows, e.nextBorrower, s.borrowers[k] = true, s.borrowers[k], e
	for i := 0; i < borrowersMax && e != nil; i++ {
		e = e.nextBorrower
	}
	if e == nil {
		return
	}
	s.removeBorrower(e)
	if e.unlend(placement.Full); e.have == 0 {
		s.remove(e, out)
	}
}

func (s *shard) removeBorrower(e *entry) {
	k := chunkKey(e.key)
	switch at := s.borrowers[k]; {
	case at != e:
		for at.nextBorrower != e {
			at = at.nextBorrower
		}
		at.nextBorrower = e.nextBorrower
	case e.nextBorrower != nil:
		s.borrowers[k] = e.nextBorrower
	default:
		delete(s.borrowers, k)
	}
	e.borrows, e.nextBorrower = false, nil
}

// lend makes e borrow blocks from an older epoch's entry.
func (e *entry) lend(from *entry, mask placement.Mask) {
	for mask &= from.have &^ from.lent &^ e.have; mask != 0; mask &= mask - 1 {
		i := bits.TrailingZeros16(uint16(mask))
		e.buf[i], e.slot[i], e.lender[i] = from.buf[i], from.slot[i], from.key.Node
		e.have |= 1 << i
		e.lent |= 1 << i
	}
}

// unlend empties the slots of mask that hold borrowed blocks.
func (e *entry) unlend(mask placement.Mask) {
	mask &= e.lent
	e.have &^= mask
	e.lent &^= mask
	for ; mask != 0; mask &= mask - 1 {
		e.buf[bits.TrailingZeros16(uint16(mask))] = nil
	}
}

// use records an access to blocks. It also counts the access for the entries that lent the blocks, so that
// those entries are not evicted before e.
func (s *shard) use(e *entry, m placement.Mask) {
	if !e.touch(m) {
		return
	}
	for m &= e.lent; m != 0; {
		key := e.key
		key.Node = e.lender[bits.TrailingZeros16(uint16(m))]
		if lender := s.entries[key]; lender.freq < freqMax {
			lender.freq++
		}
		for i := range m.All() {
			if e.lender[i] == key.Node {
				m &^= 1 << i
			}
		}
	}
}

// DropFamily forgets everything of a family.
func (c *Cache) DropFamily(f placement.Family) {
	c.drop(func(of placement.Family) bool { return of == f })
}

// Clear forgets everything.
func (c *Cache) Clear() { c.drop(func(placement.Family) bool { return true }) }

func (c *Cache) drop(those func(placement.Family) bool) {
	for i := range c.shards {
		s := &c.shards[i]
		var out evicted
		s.mu.Lock()
		for key, fill := range s.fills {
			if those(key.Family) {
				fill.stale = placement.Full
			}
		}
		for key, e := range s.entries {
			if those(key.Family) {
				s.remove(e, &out)
			}
		}
		s.mu.Unlock()
		c.free(&out)
	}
}

// Stats holds the statistics of a cache. Bytes is the amount charged against Budget.
type Stats struct {
	Budget, Bytes int64
	Entries       int64
	Hits, Misses  uint64 // calls of Get
	Joined        uint64 // reads that found a fill of their chunk in flight
	Evicted       uint64 // entries
}

// Stats returns the current statistics.
func (c *Cache) Stats() (st Stats) {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		st.Budget += int64(s.policy.budget)
		st.Bytes += int64(s.policy.bytes())
		st.Entries += int64(s.policy.small.n + s.policy.main.n)
		st.Hits += s.hits
		st.Misses += s.misses
		st.Joined += s.joined
		st.Evicted += s.policy.evictions
		s.mu.Unlock()
	}
	return st
}

// insert returns the entry of key, creating and queueing it if necessary.
func (c *Cache) insert(s *shard, key placement.Key, hash uint64) *entry {
	if e := s.entries[key]; e != nil {
		return e
	}
	e := c.entries.Get().(*entry)
	e.key, e.hash, s.entries[key] = key, hash, e
	s.policy.add(e)
	return e
}

func (s *shard) remove(e *entry, out *evicted) {
	s.policy.remove(e)
	s.unlink(e)
	out.add(e)
}

// unlink removes an entry from the shard's maps, and takes back the blocks that it lent.
func (s *shard) unlink(e *entry) {
	delete(s.entries, e.key)
	if e.borrows {
		s.removeBorrower(e)
	}
	s.recall(e.key, e.have&^e.lent)
}

// rebalance calls settle for a changed entry, and then evicts entries until the shard is within its budget.
// It may evict e itself.
func (c *Cache) rebalance(s *shard, e *entry, out *evicted) {
	c.settle(s, e, out)
	for {
		victim := s.policy.victim()
		if victim == nil {
			return
		}
		s.unlink(victim)
		out.add(victim)
	}
}

// settle compacts e and updates the bytes that it takes from the budget.
func (c *Cache) settle(s *shard, e *entry, out *evicted) {
	if moved := e.compact(c.pool, out); moved != 0 {
		s.recall(e.key, moved)
	}
	s.policy.charge(e, entryBytes+e.pinned())
}

// evicted collects the entries and buffers to release once the lock has been dropped.
type evicted struct {
	entries *entry // linked by next; they still hold their buffers
	bufs    [2 * placement.BlocksPerChunk]*slab.Buf
	n       int
}

func (out *evicted) add(e *entry) { e.next, out.entries = out.entries, e }

func (out *evicted) release(b *slab.Buf) {
	out.bufs[out.n] = b
	out.n++
}

// free releases the evicted buffers and recycles the evicted entries.
func (c *Cache) free(out *evicted) {
	for _, b := range out.bufs[:out.n] {
		b.Release()
	}
	for e := out.entries; e != nil; {
		next := e.next
		e.unlend(placement.Full)
		for i, b := range &e.buf {
			if b != nil && !e.refers(b, i) {
				b.Release()
			}
		}
		*e = entry{}
		c.entries.Put(e)
		e = next
	}
}

// refers reports whether any of the first n slots holds a block of b that is not borrowed.
func (e *entry) refers(b *slab.Buf, n int) bool {
	for i, x := range e.buf[:n] {
		if x == b && e.lent>>i&1 == 0 {
			return true
		}
	}
	return false
}

// pinned returns the total size of the entry's distinct buffers in bytes, excluding borrowed ones.
func (e *entry) pinned() (n int) {
	var last *slab.Buf
	for i, b := range &e.buf {
		if e.lent>>i&1 != 0 {
			continue
		}
		if b != nil && b != last && !e.refers(b, i) {
			n += b.Size()
		}
		last = b
	}
	return n
}

// set stores the blocks that are in both mask and "only". buf holds all blocks of mask, packed in order.
func (e *entry) set(mask, only placement.Mask, buf *slab.Buf, out *evicted) {
	if mask &= placement.Full; mask&only == 0 {
		return
	}
	e.unlend(mask & only)
	if n := bits.OnesCount16(uint16(mask)) * placement.BlockSize; n > buf.Len() {
		panic("cache: the buffer is shorter than its blocks")
	}
	if !e.refers(buf, len(e.buf)) {
		buf.Retain()
	}
	var old [placement.BlocksPerChunk]*slab.Buf
	n := 0
	for i, at := 0, uint8(0); i < len(e.buf); i++ {
		bit := placement.Mask(1) << i
		if mask&bit == 0 {
			continue
		}
		if only&bit != 0 {
			if b := e.buf[i]; b != nil && (n == 0 || old[n-1] != b) {
				old[n] = b
				n++
			}
			e.buf[i], e.slot[i] = buf, at
			if buf.IsZero() {
				e.slot[i] = uint8(i) // use consecutive positions, so that adjacent zero blocks form one run
			}
		}
		at++
	}
	e.have |= mask & only
	e.unref(old[:n], out)
}

// clear empties the slots of mask.
func (e *entry) clear(mask placement.Mask, out *evicted) {
	e.unlend(mask)
	var old [placement.BlocksPerChunk]*slab.Buf
	n := 0
	for i, b := range &e.buf {
		if mask&(1<<i) == 0 || b == nil {
			continue
		}
		if n == 0 || old[n-1] != b {
			old[n] = b
			n++
		}
		e.buf[i] = nil
	}
	e.have &^= mask
	e.seen &^= mask
	e.unref(old[:n], out)
}

// unref releases those buffers in the list "old" that no slot uses any more. The list may contain duplicates.
func (e *entry) unref(old []*slab.Buf, out *evicted) {
	for i, b := range old {
		again := false
		for _, x := range old[:i] {
			again = again || x == b
		}
		if !again && !e.refers(b, len(e.buf)) {
			out.release(b)
		}
	}
}

// compact copies the entry's blocks out of each buffer of which it uses less than half, so that an entry
// never pins more than twice the size of its data. It returns the blocks that it has copied.
func (e *entry) compact(pool *slab.Pool, out *evicted) (moved placement.Mask) {
	for i, b := range &e.buf {
		if b == nil || b.Size() <= slab.Small || e.lent>>i&1 != 0 || e.refers(b, i) {
			continue
		}
		used := 0
		for j := i; j < len(e.buf); j++ {
			if e.buf[j] == b && e.lent>>j&1 == 0 {
				used++
			}
		}
		if 2*used*placement.BlockSize >= b.Size() {
			continue
		}
		for j := i; j < len(e.buf); j++ {
			if e.buf[j] == b && e.lent>>j&1 == 0 {
				own := pool.Get(slab.Small)
				copy(own.Bytes(), b.Bytes()[int(e.slot[j])*placement.BlockSize:])
				e.buf[j], e.slot[j] = own, 0
				moved |= 1 << j
			}
		}
		out.release(b)
	}
	return moved
}
