// Package slab lends memory for data. The memory is 4 KiB-aligned, reference-counted and reused,
// and lies outside the Go heap. Data goes from the socket to the drive and back in one such
// buffer. O_DIRECT needs the alignment, and the reference count lets the journal, the cache and a response
// share the buffer without a copy.
//
// A pool grows in units called arenas. Each arena holds buffers of one size, or class. Arenas are mapped on
// demand and not touched before they are needed, so an idle pool costs only address space. A free buffer is
// "warm" if its pages are resident, and "cold" if they are not:
//
//	arena   | buf | buf | buf | ...                one class each: 4, 16 or 64 KiB
//	         mmap'd memory; headers (Buf) are one Go allocation per arena
//
//	         Get           Release             beyond the limit, or for another class
//	cold ----------> lent ---------> warm free -------------------------> cold
//	(no pages)         ^---- Get ----'          MADV_DONTNEED
//
// The system takes back only whole pages. If a page is larger than the buffers of a class, as on many arm64
// machines, it is returned when all its buffers are cold. Until then its cold buffers are resident but not counted.
//
// The allocator is for block data only: it lends at most Large bytes at a time, with undefined
// contents.
//
// In tests, freed memory is filled with a poison pattern that is checked when the memory
// is lent again, so that a write through a stale reference panics at the next Get.
package slab

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"petal/cluster/invariants"
)

// Sizes of the classes, in bytes.
const (
	Small  = 4 << 10
	Medium = 16 << 10
	Large  = 64 << 10
)

const (
	classes    = 3
	arenaBytes = 2 << 20 // one mmap, used for a single class
	shardsMax  = 16
	spareBytes = 8 << 20 // free memory that is kept while another class grows
)

var classSize = [classes]int{Small, Medium, Large}

// classOf returns the smallest class that holds n bytes.
func classOf(n int) int {
	switch {
	case n <= Small:
		return 0
	case n <= Medium:
		return 1
	}
	return 2
}

// Pool is a set of buffers with a common limit. All methods may be called from
// any goroutine.
type Pool struct {
	limit int64
	zero  *Buf
	class [classes]class
	huge  hugeQueue

	pageBytes int                // the system's page size
	discard   func([]byte) error // returns whole pages to the system

	// resident is the memory in bytes that is lent or warm, that is, touched and not returned to the system.
	// It changes only when a buffer becomes cold or stops being cold, so most calls of Get and Release do not
	// update it.
	resident  atomic.Int64
	emergency atomic.Uint64
	mapped    atomic.Int64
}

// class is the free memory of one size. Warm buffers (whose pages are resident) are spread over shards, so
// that cores seldom contend for a lock. Cold buffers share one lock, because they cost a page fault anyway.
type class struct {
	shards []shard

	mu     sync.Mutex
	cold   *Buf
	arenas [][]byte
}

// shard is a stack of warm free buffers, padded to its own cache line.
type shard struct {
	mu   sync.Mutex
	free *Buf
	n    atomic.Int32 // length of free; changed under mu, read without it
	_    [40]byte
}

// Buf is a lent piece of memory with a reference count. The holder of a reference may read the
// bytes. The holders agree among themselves who may write them.
type Buf struct {
	refs  atomic.Int32
	n     int32 // length asked for
	class uint8
	fixed bool // the shared zero buffer, which has no reference count and is never freed
	mem   unsafe.Pointer
	pool  *Pool
	next  *Buf       // free list
	page  *page      // nil unless the buffer is smaller than a page
	huge  *hugeArena // nil unless the class is Large
}

// page is a page of the system that several buffers share. It is guarded by the lock of their class.
type page struct {
	mem  []byte
	warm int // number of its buffers that are not cold
}

// New returns a pool that normally holds at most limit bytes. Get succeeds even beyond the limit, because a
// partly completed write cannot be refused for lack of memory; Stats.Emergencies counts such calls. While the
// pool exceeds its limit, released memory is returned to the system immediately.
func New(limit int64) *Pool {
	p := &Pool{limit: limit, pageBytes: unix.Getpagesize(), discard: dontNeed, huge: hugeQueue{collapse: collapse}}
	n := 1
	for n < 2*runtime.GOMAXPROCS(0) && n < shardsMax {
		n *= 2
	}
	for i := range p.class {
		p.class[i].shards = make([]shard, n)
	}
	// The memory is read-only, so that a write to the shared zeros crashes instead of corrupting every hole
	// of every disk.
	mem := mmap(Large, unix.PROT_READ)
	p.zero = &Buf{n: Large, class: classes - 1, fixed: true, mem: unsafe.Pointer(&mem[0]), pool: p}
	p.zero.refs.Store(1)
	return p
}

func mmap(n, prot int) []byte {
	mem, err := unix.Mmap(-1, 0, n, prot, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		// The Go runtime also ends the process when the system has no memory left.
		panic(fmt.Sprintf("slab: mmap of %d bytes: %v", n, err))
	}
	return mem
}

func dontNeed(mem []byte) error { return unix.Madvise(mem, unix.MADV_DONTNEED) }

// Get lends n bytes, 0 < n <= Large, with one reference. The memory is of the smallest class that
// fits and aligned to 4 KiB; it is not zeroed. Get waits only for short locks and always
// succeeds.
func (p *Pool) Get(n int) *Buf {
	if n <= 0 || n > Large {
		panic(fmt.Sprintf("slab: Get of %d bytes", n))
	}
	c := classOf(n)
	b := p.class[c].pop()
	if b == nil {
		b = p.warm(c)
	} else if invariants.Enabled {
		checkPoison(b)
	}
	if b.huge != nil {
		p.huge.step()
	}
	b.n = int32(n)
	b.refs.Store(1)
	return b
}

// pop takes a warm free buffer, or returns nil if there is none.
func (c *class) pop() *Buf {
	mask := uint32(len(c.shards) - 1)
	at := rand.Uint32()
	for i := range uint32(len(c.shards)) {
		s := &c.shards[(at+i)&mask]
		if s.n.Load() == 0 {
			continue
		}
		s.mu.Lock()
		b := s.free
		if b != nil {
			s.free, b.next = b.next, nil
			s.n.Add(-1)
		}
		s.mu.Unlock()
		if b != nil {
			return b
		}
	}
	return nil
}

func (c *class) push(b *Buf) {
	s := &c.shards[rand.Uint32()&uint32(len(c.shards)-1)]
	s.mu.Lock()
	b.next = s.free
	s.free = b
	s.n.Add(1)
	s.mu.Unlock()
}

// warm makes a cold buffer of class c usable. It first returns free memory of other classes to the system, if
// more than spareBytes are free or the pool would exceed its limit. A workload that changes from large blocks
// to small ones therefore needs no more memory than the larger of its two phases.
func (p *Pool) warm(c int) *Buf {
	size := int64(classSize[c])
	if p.free() > spareBytes {
		p.cool(size)
	}
	if over := p.resident.Add(size) - p.limit; over > 0 && over > p.cool(over) {
		p.emergency.Add(1)
	}
	cl := &p.class[c]
	cl.mu.Lock()
	if cl.cold == nil {
		p.grow(c)
	}
	b := cl.cold
	if cl.cold, b.next = b.next, nil; b.page != nil {
		b.page.warm++
	}
	cl.mu.Unlock()
	if b.huge != nil && b.huge.cold.Add(-1) == 0 {
		p.huge.add(b.huge)
	}
	return b
}

// grow adds an arena of cold buffers. Called with the class locked.
func (p *Pool) grow(c int) {
	cl := &p.class[c]
	mem := mmap(arenaBytes, unix.PROT_READ|unix.PROT_WRITE)
	cl.arenas = append(cl.arenas, mem)
	p.mapped.Add(arenaBytes)
	size := classSize[c]
	bufs := make([]Buf, arenaBytes/size)
	if size < p.pageBytes {
		pages := make([]page, arenaBytes/p.pageBytes)
		for i := range bufs {
			n := i * size / p.pageBytes
			bufs[i].page, pages[n].mem = &pages[n], mem[n*p.pageBytes:][:p.pageBytes]
		}
	}
	var huge *hugeArena
	if size == Large {
		huge = &hugeArena{mem: mem}
		huge.cold.Store(int32(len(bufs)))
	}
	for i := len(bufs) - 1; i >= 0; i-- { // so that the lowest address is used first
		b := &bufs[i]
		b.class, b.pool, b.huge = uint8(c), p, huge
		b.mem = unsafe.Pointer(&mem[i*size])
		b.next, cl.cold = cl.cold, b
	}
}

// cool returns warm free memory to the system, largest buffers first, until it has released "want" bytes or
// none is left. It returns the number of bytes released.
func (p *Pool) cool(want int64) (got int64) {
	for c := classes - 1; c >= 0; c-- {
		for got < want {
			b := p.class[c].pop()
			if b == nil {
				break
			}
			p.freeze(b)
			got += int64(classSize[c])
		}
	}
	return got
}

// freeze returns the pages of a free buffer to the system and puts the buffer on the cold list.
func (p *Pool) freeze(b *Buf) {
	if b.huge != nil {
		b.huge.cold.Add(1)
	}
	if b.page == nil {
		p.mustDiscard(b.full())
	}
	p.resident.Add(-int64(classSize[b.class]))
	cl := &p.class[b.class]
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if b.page != nil {
		if b.page.warm--; b.page.warm == 0 {
			p.mustDiscard(b.page.mem) // under the lock, so that no buffer of the page is lent meanwhile
		}
	}
	b.next, cl.cold = cl.cold, b
}

func (p *Pool) mustDiscard(mem []byte) {
	if err := p.discard(mem); err != nil {
		panic(fmt.Sprintf("slab: madvise: %v", err)) // only for bad arguments
	}
}

// Zero returns the pool's shared buffer of Large zeros. It needs no Release,
// though Retain and Release are allowed, and a write to it crashes the process.
func (p *Pool) Zero() *Buf { return p.zero }

// Close unmaps the pool's memory. It does nothing and returns an error if any of the memory is
// still lent. No method may be called afterwards.
func (p *Pool) Close() error {
	if s := p.Stats(); s.InUse != 0 {
		return fmt.Errorf("slab: %d bytes are still in use", s.InUse)
	}
	return p.Discard()
}

// Discard unmaps the pool's memory even if some of it is lent. It is for simulations, in which the borrower
// is a dead process that never touches the memory again. Any later access to the memory crashes the process.
func (p *Pool) Discard() error {
	for i := range p.class {
		for _, mem := range p.class[i].arenas {
			if err := unix.Munmap(mem); err != nil {
				return fmt.Errorf("slab: munmap: %w", err)
			}
		}
		p.class[i] = class{}
	}
	return unix.Munmap(p.zero.full())
}

// Stats holds the statistics of a pool, in bytes except for Emergencies. They are read while the pool is in
// use, so they may be slightly inconsistent.
type Stats struct {
	Limit       int64
	InUse       int64  // lent
	Free        int64  // resident, and kept for the next Get
	Mapped      int64  // address space
	Beyond      int64  // currently lent beyond the limit
	Emergencies uint64 // number of Gets that went beyond the limit
}

// Stats returns the current statistics.
func (p *Pool) Stats() Stats {
	s := Stats{Limit: p.limit, Mapped: p.mapped.Load(), Emergencies: p.emergency.Load()}
	resident := p.resident.Load()
	s.Free = p.free()
	s.InUse = max(0, resident-s.Free)
	s.Beyond = max(0, s.InUse-p.limit)
	return s
}

// free returns the bytes that are warm and not lent.
func (p *Pool) free() (bytes int64) {
	for c := range p.class {
		for i := range p.class[c].shards {
			bytes += int64(p.class[c].shards[i].n.Load()) * int64(classSize[c])
		}
	}
	return bytes
}

// full returns the whole memory of the buffer's class.
func (b *Buf) full() []byte { return unsafe.Slice((*byte)(b.mem), classSize[b.class]) }

// Bytes returns the memory. It is 4 KiB-aligned and has the length that was asked for.
func (b *Buf) Bytes() []byte { return unsafe.Slice((*byte)(b.mem), int(b.n)) }

// Len returns len(Bytes()).
func (b *Buf) Len() int { return int(b.n) }

// Size returns the memory that the buffer occupies, in bytes: the size of its class. The shared
// zeros occupy nothing.
func (b *Buf) Size() int {
	if b.fixed {
		return 0
	}
	return classSize[b.class]
}

// IsZero reports whether b is its pool's shared buffer of zeros.
func (b *Buf) IsZero() bool { return b.fixed }

// Retain takes another reference and returns b. The caller must hold one.
func (b *Buf) Retain() *Buf {
	if !b.fixed && b.refs.Add(1) <= 1 {
		panic("slab: Retain of a free buffer")
	}
	return b
}

// Release gives up one reference. With the last one the memory goes back to the pool. It panics
// if there was no reference.
func (b *Buf) Release() {
	if b.fixed {
		return
	}
	switch n := b.refs.Add(-1); {
	case n > 0:
		return
	case n < 0:
		panic("slab: Release of a free buffer")
	}
	p := b.pool
	if invariants.Enabled {
		poison(b)
	}
	if p.resident.Load() > p.limit {
		p.freeze(b)
		return
	}
	p.class[b.class].push(b)
}

// cacheLine is the size of a processor's cache line, or a divisor of it.
const cacheLine = 64

// Preload brings b into the processor's cache, for a checksum that follows. hash/crc32 reads a
// block at three offsets in parallel, which defeats hardware prefetching. Data that is not in the
// cache is checksummed 2.4 times as fast after Preload. The result is meaningless.
//
//go:noinline
func Preload(b []byte) (x byte) {
	for i := 0; i < len(b); i += cacheLine {
		x |= b[i]
	}
	return x
}
