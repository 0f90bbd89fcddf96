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

// throttle is a token bucket on the node's clock. It allows rate bytes per second, and a tenth of
// a second's worth at once.
type throttle struct {
	mu   sync.Mutex
	rate int64 // bytes per second; below 0: no bound
	have float64
	at   time.Duration
}

func (x *throttle) set(rate int64) {
	x.mu.Lock()
	x.rate = rate
	x.mu.Unlock()
}

// take takes n bytes and returns 0, or returns after what time to ask again.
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

// All background copying yields to hosts. While a node has host I/O, few chunks at a time are copied to or
// from it. Otherwise enough are copied to keep the drive and the network busy.
const (
	copiesIdle = 32
	copiesBusy = 2
	// hostsFor is how long hosts are considered active after an operation.
	hostsFor = 100 * time.Millisecond
	// copyQueueMax bounds how many wait in a copyQueue.
	copyQueueMax = 4096
)

// copyQueue limits how many chunks are copied at a time. Those that wait continue in the order in
// which they came.
type copyQueue struct {
	mu      sync.Mutex
	in      int
	waiting []waiter // by since
}

type waiter struct {
	since time.Duration
	again func()
}

// room reports whether a copy that came at the time since may start: there is a free place, and no
// earlier one waits. If not, again is called when there may be a place, or never, if too many wait.
// A caller that gets no place has to call next, because an earlier one may be waiting for that.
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

// enter takes a place.
func (x *copyQueue) enter() {
	x.mu.Lock()
	x.in++
	x.mu.Unlock()
}

// leave gives a place back. The caller has to call the functions that it returns, without locks.
func (x *copyQueue) leave(most int) (again []func()) {
	x.mu.Lock()
	x.in--
	x.mu.Unlock()
	return x.next(most)
}

// next takes as many waiting copies out of the queue as there are places, and returns their
// functions, which the caller has to call without locks. A copy that is called and does not take
// its place has to call next again, or else no other might start.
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
	if last := s.lastHostIO.Load(); int64(now)-last > int64(hostsFor/10) {
		s.lastHostIO.Store(int64(now))
	}
}

// HostsAtWork reports whether a host has read or written here a moment ago.
func (s *Server) HostsAtWork() bool {
	last := s.lastHostIO.Load()
	return last != 0 && s.now()-time.Duration(last) < hostsFor
}

// copyLimit returns how many chunks may be copied at a time, to this node or from it.
func (s *Server) copyLimit() int {
	if s.HostsAtWork() {
		return copiesBusy
	}
	return copiesIdle
}

// rateMeter is bytes per second over the last seconds.
type rateMeter struct {
	since time.Duration
	bytes uint64
	last  uint64 // per second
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

func blocks(m placement.Mask) int      { return bits.OnesCount16(uint16(m)) }
func chunkBytes(m placement.Mask) int  { return blocks(m) * placement.BlockSize }
func firstBlock(m placement.Mask) int  { return bits.TrailingZeros16(uint16(m)) }
func lastBlock(m placement.Mask) int   { return bits.Len16(uint16(m)) - 1 }
func rank(m placement.Mask, i int) int { return bits.OnesCount16(uint16(m) & (1<<i - 1)) }
func checksum(b []byte) uint32         { return crc32.Checksum(b, castagnoli) }
