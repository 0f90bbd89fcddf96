package cache

import (
	"petal/cluster/slab"
	"petal/placement"
)

// Fill is a read of a chunk from the disk on its way into the cache. At most
// one per chunk is under way, whichever node it is for. Whoever got it from BeginFill calls Put for what
// was read, then End once.
//
//	BeginFill      -> look up where the blocks are, read, verify -> Put -> End
//	 |                                                                      |
//	 '-- a committed write or a Drop meanwhile marks its blocks stale ------'
type Fill struct {
	c       *Cache
	key     placement.Key // the reader's node
	want    placement.Mask
	stale   placement.Mask // overwritten or dropped since BeginFill; under the shard's lock
	waiters *Waiter        // newest first
}

// Waiter is embedded in a read that may have to wait for another's fill. Ready
// is called once per wait, from the goroutine that ends the fill, and must not
// block. The read then starts again from Get.
type Waiter struct {
	Ready func(*Waiter)
	next  *Waiter
}

// BeginFill announces a read of key from the disk. It must be called before
// the caller looks up what the disk holds, else a write committed in between
// could be covered by older data. want are the blocks that somebody asked for
// (zero for a prefetch): they count as accessed.
//
// It returns nil if such a read is under way already; then w, if not nil, will
// be told when that has ended.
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

// Get is Cache.Get for blocks that the fill's reader has found at an older node.
// It returns false if one of them is not cached there, or has been Put or
// dropped since BeginFill: what is cached may then be newer than what was found.
func (f *Fill) Get(epoch placement.Epoch, first, count int, dst *Refs) bool {
	want, key := placement.Span(first, count), f.key
	key.Node = epoch
	s, _ := f.c.shard(&key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(key)
	if e == nil || f.stale&want != 0 || e.have&want != want {
		return false
	}
	e.use(want)
	e.refs(first, count, dst)
	return true
}

// Put caches blocks as they are on the disk, verified. The blocks of mask lie in
// buf one after another, in order; those of found were found at that node, and
// the others are left out. buf may be the pool's Zero. Blocks that have been Put
// or dropped since BeginFill, or are cached already, are left out, too. The
// caller keeps its reference; nobody may write to the memory any more. Without
// buf, Put only shows the reader what is cached at the node.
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

// fill puts blocks into the entry of the node where they were found, and returns
// that entry, or nil if there is none.
func (c *Cache) fill(s *shard, f *Fill, epoch placement.Epoch, buf *slab.Buf, mask, found placement.Mask, out *evicted) *entry {
	key := f.key
	key.Node = epoch
	if buf == nil {
		return s.find(key)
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

// End ends the fill, whatever came of it, and wakes those that wait for it, in
// the order in which they came. f must not be used afterwards.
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
