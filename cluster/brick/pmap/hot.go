package pmap

import (
	"math"
	"sync"

	"petal/placement"
)

// Cached is like Lookup, but never waits for the drive. It returns false if the answer is not in memory.
func (m *Map) Cached(k placement.Key, e *Entry) bool {
	_, ok := m.hot.get(k, e)
	return ok
}

// Changed updates the cache after a batch has set the entry of k to e, or has deleted it if e is empty.
func (m *Map) Changed(k placement.Key, e *Entry) { m.hot.set(k, e) }

// ForgetAll empties the cache after a batch has changed many entries.
func (m *Map) ForgetAll() { m.hot.clear() }

// hotEntries is a cache of map values, including absent ones. Unlike Pebble's cache, it can be searched without the
// risk of waiting for the drive, so a read of a chunk that it holds stays on the loop (brick/asyncread.go). Each MiB covers
// about 600 MiB of whole chunks.
//
// After a miss, a caller reads the map and calls put. The map may change in between, so get returns a generation
// number, which increases with each change. The caller passes that number to put, which does nothing if the generation
// has increased since. The cache therefore never holds an outdated entry.
type hotEntries struct {
	limit  int64 // bytes; not changed after the first use
	shards [hotShards]hotShard
}

const (
	hotShards   = 64
	hotBytesMin = 4 << 20 // the part of the limit that is not taken from Options.CacheBytes
	hotSetBytes = 512
	hotValueMax = math.MaxUint8
	hotSetsMin  = 8 // initial number of sets in a shard
)

// hotShard is a hash table that grows until it reaches its share of the limit.
type hotShard struct {
	mu      sync.Mutex
	gen     uint64
	sets    []hotSet
	evicted int // items evicted since the table last grew
}

// hotSet holds the items whose keys have the same hash, oldest first. An item is a map key, the length of the value in
// one byte, and the value. The length of an absent value is 0.
type hotSet struct {
	used  uint16
	items [hotSetBytes - 2]byte
}

// itemSize returns the size of the item that begins at an offset.
func (s *hotSet) itemSize(at int) int { return KeySize + 1 + int(s.items[at+KeySize]) }

// find returns the offset of the item with a key, or -1.
func (s *hotSet) find(key []byte) int {
	for at := 0; at < int(s.used); at += s.itemSize(at) {
		if [KeySize]byte(s.items[at:]) == [KeySize]byte(key) {
			return at
		}
	}
	return -1
}

// remove removes the item that begins at an offset.
func (s *hotSet) remove(at int) {
	n := s.itemSize(at)
	copy(s.items[at:], s.items[at+n:s.used])
	s.used -= uint16(n)
}

// add adds an item whose key is not in the set, and returns the number of items that it has evicted. It omits a value
// that is too long.
func (s *hotSet) add(key, value []byte) (evicted int) {
	if len(value) > hotValueMax {
		return 0
	}
	for ; int(s.used)+KeySize+1+len(value) > len(s.items); evicted++ {
		s.remove(0)
	}
	s.used = uint16(len(append(append(append(s.items[:s.used], key...), byte(len(value))), value...)))
	return evicted
}

// lock locks the shard of a key.
func (h *hotEntries) lock(k placement.Key) *hotShard {
	s := &h.shards[HashKey(k)>>58]
	s.mu.Lock()
	return s
}

// setOf returns the set for a key. The shard must have sets.
func (s *hotShard) setOf(k placement.Key) *hotSet {
	return &s.sets[int(HashKey(k)>>26&math.MaxInt32)%len(s.sets)]
}

// value appends a cached value to dst, or returns the generation for a later put.
func (h *hotEntries) value(k placement.Key, dst []byte) (value []byte, gen uint64, ok bool) {
	s := h.lock(k)
	defer s.mu.Unlock()
	if s.sets == nil {
		return nil, s.gen, false
	}
	var kb [KeySize]byte
	set := s.setOf(k)
	at := set.find(AppendKey(kb[:0], k))
	if at < 0 {
		return nil, s.gen, false
	}
	return append(dst, set.items[at+KeySize+1:at+set.itemSize(at)]...), s.gen, true
}

// get decodes a cached entry, or returns the generation for a later put.
func (h *hotEntries) get(k placement.Key, e *Entry) (gen uint64, ok bool) {
	var vb [hotValueMax]byte
	value, gen, ok := h.value(k, vb[:0])
	if ok && len(value) == 0 {
		*e = Entry{}
		return gen, true
	}
	return gen, ok && ParseEntry(value, e) == nil
}

// put caches a value that was read from the map. The value is empty if the map has none.
func (h *hotEntries) put(k placement.Key, value []byte, gen uint64) {
	s := h.lock(k)
	defer s.mu.Unlock()
	if s.gen != gen {
		return
	}
	if most := int(h.limit / hotShards / hotSetBytes); s.sets == nil || s.evicted > len(s.sets)/8 && len(s.sets) < most {
		s.grow(max(hotSetsMin, min(2*len(s.sets), most)))
	}
	var kb [KeySize]byte
	set, key := s.setOf(k), AppendKey(kb[:0], k)
	if at := set.find(key); at >= 0 {
		set.remove(at)
	}
	s.evicted += set.add(key, value)
}

// grow moves the items to a table of n sets.
func (s *hotShard) grow(n int) {
	old := s.sets
	s.sets, s.evicted = make([]hotSet, n), 0
	for i := range old {
		for from, at := &old[i], 0; at < int(from.used); at += from.itemSize(at) {
			item := from.items[at : at+from.itemSize(at)]
			k, _ := ParseKey(item[:KeySize]) // the key of a chain is decoded too, although it is not valid in the map
			s.setOf(k).add(item[:KeySize], item[KeySize+1:])
		}
	}
}

// set replaces the cached entry of k after the map was written, and forgets the chunk's chain.
func (h *hotEntries) set(k placement.Key, e *Entry) {
	h.change(chainKey(k), nil)
	h.change(k, e)
}

// change removes the item with a key. If there was one and e is not nil, it adds e in its place.
func (h *hotEntries) change(k placement.Key, e *Entry) {
	s := h.lock(k)
	defer s.mu.Unlock()
	if s.gen++; s.sets == nil {
		return
	}
	var kb [KeySize]byte
	set, key := s.setOf(k), AppendKey(kb[:0], k)
	at := set.find(key)
	if at < 0 {
		return
	}
	if set.remove(at); e == nil {
		return
	}
	var vb [hotValueMax]byte
	value := vb[:0]
	if !e.Empty() {
		value = e.Append(value)
	}
	s.evicted += set.add(key, value)
}

// clear forgets all entries.
func (h *hotEntries) clear() {
	for i := range h.shards {
		s := &h.shards[i]
		s.mu.Lock()
		s.gen++
		s.sets, s.evicted = nil, 0
		s.mu.Unlock()
	}
}
