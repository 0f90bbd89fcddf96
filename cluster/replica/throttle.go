package replica

import (
	"cmp"
	"hash/crc32"
	"math/bits"
	"slices"
	"sync"
	"time"

	"petal/placement"
)

// throttle is a token bucket on the node's clock. It allows rate bytes per second, in bursts of up to a tenth
// of a second's worth.
type throttle struct {
	mu   sync.Mutex
	rate int64 // bytes per second; negative means no limit
	have float64
	at   time.Duration
}

func (x *throttle) set(rate int64) {
	x.mu.Lock()
	x.rate = rate
	x.mu.Unlock()
}

// take consumes n bytes and returns 0, or returns the delay before the next attempt.
func (x *throttle) take(now time.Duration, n int) time.Duration {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.rate < 0 {
		return 0
	}
	rate := float64(max(1, x.rate))
	full := max(rate/10, placement.ChunkSize)
	x.have = min(full, x.have+rate*(now-x.at).Seconds())
	x.at = now
	if x.have < float64(n) {
		return time.Duration((float64(n)-x.have)/rate*float64(time.Second)) + time.Millisecond
	}
	x.have -= float64(n)
	return 0
}

// Background copying yields to hosts. While a node has host I/O, only a few chunks are copied to or from it
// concurrently. Otherwise enough are copied to keep the drive and the network busy.
const (
	copiesIdle = 32
	copiesBusy = 2
	// hostActiveFor is how long hosts are considered active after an operation.
	hostActiveFor = 100 * time.Millisecond
	// copyQueueMax is the maximum number of waiters in a copyQueue.
	copyQueueMax = 4096
)

// copyQueue limits the number of chunks that are copied concurrently. Waiters are served oldest first.
type copyQueue struct {
	mu      sync.Mutex
	in      int
	waiting []waiter // sorted by since
}

type waiter struct {
	since time.Duration
	again func()
}

// room reports whether a copy that was requested at the time "since" may start. That requires a free slot and
// no older waiter. Otherwise room queues the function "again", which is called when a slot may be free. If
// the queue is full, the function is dropped. A caller that is refused must call next, because an older
// waiter may be able to start.
func (x *copyQueue) room(most int, since time.Duration, again func()) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.in < most && (len(x.waiting) == 0 || x.waiting[0].since >= since) {
		return true
	}
	if len(x.waiting) < copyQueueMax {
		at, _ := slices.BinarySearchFunc(x.waiting, since+1, func(w waiter, t time.Duration) int { return cmp.Compare(w.since, t) })
		x.waiting = slices.Insert(x.waiting, at, waiter{since, again})
	}
	return false
}

// enter takes a slot.
func (x *copyQueue) enter() {
	x.mu.Lock()
	x.in++
	x.mu.Unlock()
}

// leave frees a slot. The caller must call the returned functions without holding locks.
func (x *copyQueue) leave(most int) (again []func()) {
	x.mu.Lock()
	x.in--
	x.mu.Unlock()
	return x.next(most)
}

// next dequeues one waiter for each free slot and returns their functions, which the caller must call without
// holding locks. A waiter that does not take its slot must call next again, or the queue may stall.
func (x *copyQueue) next(most int) (again []func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := min(len(x.waiting), max(0, most-x.in))
	for _, w := range x.waiting[:n] {
		again = append(again, w.again)
	}
	if x.waiting = slices.Delete(x.waiting, 0, n); len(x.waiting) == 0 {
		x.waiting = nil
	}
	return again
}

// hostActive records the time of host I/O.
func (s *Server) hostActive(now time.Duration) {
	if last := s.lastHostIO.Load(); int64(now)-last > int64(hostActiveFor/10) {
		s.lastHostIO.Store(int64(now))
	}
}

// HostsActive reports whether this node has served host I/O very recently.
func (s *Server) HostsActive() bool {
	last := s.lastHostIO.Load()
	return last != 0 && s.now()-time.Duration(last) < hostActiveFor
}

// copyLimit returns the number of chunks that may be copied concurrently in each direction.
func (s *Server) copyLimit() int {
	if s.HostsActive() {
		return copiesBusy
	}
	return copiesIdle
}

// rateMeter measures throughput over intervals of at least a second.
type rateMeter struct {
	since time.Duration
	bytes uint64
	last  uint64 // bytes per second in the last interval
}

func (m *rateMeter) add(now time.Duration, n uint64) {
	m.roll(now)
	m.bytes += n
}

func (m *rateMeter) roll(now time.Duration) {
	if d := now - m.since; d >= time.Second {
		m.last = uint64(float64(m.bytes) / d.Seconds())
		m.bytes, m.since = 0, now
	}
}

func chunkBytes(m placement.Mask) int { return m.Len() * placement.BlockSize }
func firstBlock(m placement.Mask) int { return bits.TrailingZeros16(uint16(m)) }
func lastBlock(m placement.Mask) int  { return bits.Len16(uint16(m)) - 1 }
func checksum(b []byte) uint32        { return crc32.Checksum(b, castagnoli) }
