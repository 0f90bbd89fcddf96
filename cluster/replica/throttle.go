package replica

import (
	"hash/crc32"
	"math/bits"
	"slices"
	"sort"
	"sync"
	"time"

	"petal/cluster/times"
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

// burstChunks returns the number of whole chunks, up to RunChunks, that one call of take can get.
func (x *throttle) burstChunks() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.rate < 0 {
		return RunChunks
	}
	return int(min(RunChunks, max(1, x.rate/10/placement.ChunkSize)))
}

// The number of chunks that are copied to a brick concurrently. The schedulers of the two drives decide when they are read
// and written, so the window only has to cover the round trip and the waits there.
const (
	copiesMin   = 2
	copiesFirst = 32
	copiesMax   = 512
	// copiesOfNode is divided among the bricks of a node, to limit the memory.
	copiesOfNode = 3 * copiesMax
	// copyQueueMax is the maximum number of waiters in a copyQueue.
	copyQueueMax = 4096
	// networkQueueMax is the delay that copies may cause in the network, which hosts use too.
	networkQueueMax = 20 * time.Millisecond
)

// copyWindow is the number of chunks that may be copied to a brick concurrently. It widens while fetches are far from
// expiring, and build no queue in the network.
type copyWindow struct {
	mu      sync.Mutex
	n, most int
	at      time.Duration                      // time of the last call of adapt
	fastest map[placement.NodeID]time.Duration // the shortest round trip to each source
}

func (w *copyWindow) setMax(most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.most = most
}

// size returns the current window. It starts over after a pause, which is longer than any fetch.
func (w *copyWindow) size(now time.Duration, t times.Times) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.n == 0 || now-w.at > 2*t.Command {
		w.n, w.at, w.fastest = copiesFirst, now, nil
	}
	return w.n
}

// adapt is called for each chunk that was copied or has timed out. The argument "trip" is the time that its fetch spent in the
// network. A slow chunk outweighs several quick ones, because it may come from the only slow source among many.
func (w *copyWindow) adapt(now time.Duration, from placement.NodeID, trip time.Duration, slow bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fastest == nil {
		w.fastest = map[placement.NodeID]time.Duration{}
	}
	if fastest, known := w.fastest[from]; trip > 0 && (!known || trip < fastest) {
		w.fastest[from] = trip
	}
	switch w.at = now; {
	case slow:
		w.n = max(w.n-4, copiesMin)
	case trip > w.fastest[from]+networkQueueMax:
		w.n = max(w.n-1, min(w.n, RunChunks))
	default:
		w.n = min(w.n+1, w.most)
	}
}

// turn is a position in a copyQueue.
type turn [3]uint64

func (t turn) compare(u turn) int { return slices.Compare(t[:], u[:]) }

// copyQueue limits the number of chunks that are copied concurrently. A run needs only one free slot to start, so it may
// exceed the limit. Waiters are served in the order of their turns, and those with equal turns oldest first.
type copyQueue struct {
	mu      sync.Mutex
	in      int
	waiting []waiter // sorted by turn
}

type waiter struct {
	turn  turn
	again func()
}

// room reports whether a copy may start. That requires a free slot and no waiter with an earlier turn.
// Otherwise room queues the function "again", which is called when a slot may be free. If
// the queue is full, the function is dropped. A caller that is refused must call next, because an earlier
// waiter may be able to start.
func (x *copyQueue) room(most int, t turn, again func()) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.in < most && (len(x.waiting) == 0 || x.waiting[0].turn.compare(t) >= 0) {
		return true
	}
	if len(x.waiting) < copyQueueMax {
		at := sort.Search(len(x.waiting), func(i int) bool { return x.waiting[i].turn.compare(t) > 0 })
		x.waiting = slices.Insert(x.waiting, at, waiter{t, again})
	}
	return false
}

// enter takes a slot.
func (x *copyQueue) enter() {
	x.mu.Lock()
	x.in++
	x.mu.Unlock()
}

// leave frees a slot. The caller must call next.
func (x *copyQueue) leave() {
	x.mu.Lock()
	x.in--
	x.mu.Unlock()
}

// next calls the first waiter if a slot is free. The caller must hold no locks. The waiter must call next in turn, whether
// it takes slots or not, or the queue may stall.
func (x *copyQueue) next(most int) {
	x.mu.Lock()
	if x.in >= most || len(x.waiting) == 0 {
		x.mu.Unlock()
		return
	}
	again := x.waiting[0].again
	x.waiting = slices.Delete(x.waiting, 0, 1)
	x.mu.Unlock()
	again()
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
