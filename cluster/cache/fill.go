package cache

import (
	"petal/cluster/slab"
	"petal/placement"
)

// Fill is a read of a chunk from the drive into the cache. Each chunk has at most one fill in flight, across
// all its epochs. The caller of BeginFill calls Put with the data that it read, and then End exactly once.
//
//	BeginFill      -> look up where the blocks are, read, verify -> Put -> End
//	 |                                                                      |
//	 '-- a committed write or a Drop meanwhile marks its blocks stale ------'
type Fill struct {
	c       *Cache
	key     placement.Key // key.Node is the reader's epoch, the youngest that it searches
	want    placement.Mask
	stale   placement.Mask // overwritten or dropped since BeginFill; under the shard's lock
	waiters *Waiter        // newest first
}

// Waiter is embedded in a read that may have to wait for another read's fill. Ready is called once for each
// wait, from the goroutine that ends the fill, and must not block. The read then restarts with Get.
type Waiter struct {
	Ready func(*Waiter)
	next  *Waiter
}

// BeginFill announces a read of key from the drive. Call it before looking up where the blocks are stored.
// Otherwise a write could be committed between the lookup and BeginFill, and the fill would cache data that is
// older than that write. The blocks in the mask "want" are counted as accessed; the mask is empty for a prefetch.
//
// BeginFill returns nil if the chunk already has a fill in flight. In that case w, if it is not nil, is
// notified when that fill ends.
func (c *Cache) BeginFill(key placement.Key, want placement.Mask, w *Waiter) *Fill {
	s, _ := c.shard(&key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.fills[chunkKey(key)]; f != nil {
		s.joined++
		if w != nil {
			w.next, f.waiters = f.waiters, w
		}
		return nil
	}
	f := c.fills.Get().(*Fill)
	*f = Fill{c: c, key: key, want: want}
	s.fills[chunkKey(key)] = f
	return f
}

// Get is like Cache.Get for blocks that the fill's reader found in an older epoch. It returns false if any of
// the blocks is not cached there. It also returns false if any was written or dropped since BeginFill,
// because the cached block could then be newer than the one that the reader found.
func (f *Fill) Get(epoch placement.Epoch, first, count int, dst *Refs) bool {
	want, key := placement.Span(first, count), f.key
	key.Node = epoch
	s, _ := f.c.shard(&key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	if e == nil || f.stale&want != 0 || e.have&want != want {
		return false
	}
	s.use(e, want)
	e.refs(first, count, dst)
	return true
}

// Put caches verified blocks that were read from the drive. buf holds the blocks of mask, packed in order, or
// is the pool's Zero. The argument "found" is the subset of mask that belongs to the given epoch, and only
// those blocks are cached. Put skips blocks that are already cached, or were written or dropped since
// BeginFill. The caller keeps its reference, and the memory must not be modified afterwards. If buf is nil, Put
// stores no data. It only lends the found blocks that are already cached in the given epoch to the reader's epoch.
func (f *Fill) Put(epoch placement.Epoch, found, mask placement.Mask, buf *slab.Buf) {
	c, key := f.c, f.key
	s, h := c.shard(&key)
	var out evicted
	s.mu.Lock()
	if found &^= f.stale; found != 0 {
		e := c.fill(s, f, epoch, buf, mask, found, &out)
		if epoch != key.Node && e != nil {
			reader := c.insert(s, key, h)
			reader.lend(e, found)
			s.addBorrower(reader, &out)
			reader.seen |= found & f.want
			e = reader
		}
		if e != nil {
			c.rebalance(s, e, &out)
		}
	}
	s.mu.Unlock()
	c.free(&out)
}

// fill stores blocks in the entry of the epoch where they were found, and returns that entry, or nil if there
// is none.
func (c *Cache) fill(s *shard, f *Fill, epoch placement.Epoch, buf *slab.Buf, mask, found placement.Mask, out *evicted) *entry {
	key := f.key
	key.Node = epoch
	if buf == nil {
		return s.entries[key]
	}
	_, h := c.shard(&key)
	e := c.insert(s, key, h)
	if only := found &^ e.have; only != 0 {
		e.set(mask, only, buf, out)
		e.seen |= only & f.want
	}
	c.settle(s, e, out)
	return e
}

// End ends the fill, whether or not it succeeded, and wakes its waiters in arrival order. f must not be used
// afterwards.
func (f *Fill) End() {
	c := f.c
	s, _ := c.shard(&f.key)
	s.mu.Lock()
	delete(s.fills, chunkKey(f.key))
	w := f.waiters
	s.mu.Unlock()
	*f = Fill{}
	c.fills.Put(f)

	var first *Waiter
	for w != nil {
		next := w.next
		w.next, first = first, w
		w = next
	}
	for first != nil {
		w := first
		first, w.next = w.next, nil
		w.Ready(w)
	}
}
