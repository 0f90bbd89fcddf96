package replica

import (
	"hash/crc32"
	"math/bits"
	"slices"
	"sort"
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

// burstChunks returns the number of whole chunks, up to RunChunks, that one call of take can get.
func (x *throttle) burstChunks() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.rate < 0 {
		return RunChunks
	}
	return int(min(RunChunks, max(1, x.rate/10/placement.ChunkSize)))
}

// Background copying yields to hosts. While a node has host I/O, only a few chunks are copied to or from it
// concurrently. Otherwise enough are copied to keep the drive and the network busy.
const (
	copiesIdle = 32
	copiesBusy = 2
	// copiesMax is the largest copyWindow. Its 32 MiB let a hard disk write 16 MiB between two seeks to its journal.
	copiesMax = 512
	// hostActiveFor is how long hosts are considered active after an operation.
	hostActiveFor = 100 * time.Millisecond
	// copyQueueMax is the maximum number of waiters in a copyQueue.
	copyQueueMax = 4096
)

// copyWindow is the number of chunks that a node may copy to itself concurrently. Hard disks need a wide window. But a
// fetch expires, and hosts that become active wait behind the copies, so the window widens only while copies are quick.
type copyWindow struct {
	mu    sync.Mutex
	extra int           // beyond copiesIdle
	at    time.Duration // time of the last call of adapt
}

// size returns the current window. The window starts narrow again after host I/O and after a pause.
func (w *copyWindow) size(now time.Duration, hostsActive bool) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if hostsActive || now-w.at > backfillRetry {
		w.extra = 0
	}
	if hostsActive {
		return copiesBusy
	}
	return copiesIdle + w.extra
}

// adapt is called for each chunk that was copied or has timed out. A slow chunk outweighs several quick ones, because
// it may come from the only slow source among many.
func (w *copyWindow) adapt(now time.Duration, quick bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.at = now; quick {
		w.extra = min(w.extra+1, copiesMax-copiesIdle)
	} else {
		w.extra = max(w.extra-4, 0)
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

// hostActive records the time of host I/O.
func (s *Server) hostActive(now time.Duration) {
	if last := s.lastHostIO.Load(); int64(now)-last > int64(hostActiveFor/10) {
		s.lastHostIO.Store(int64(now))
	}
}

// NoteHostRead records that this node serves a host's read for a member on any node, as the holder of a shard does.
func (s *Server) NoteHostRead() { s.hostActive(s.now()) }

// HostsActive reports whether this node has served host I/O very recently.
func (s *Server) HostsActive() bool {
	last := s.lastHostIO.Load()
	return last != 0 && s.now()-time.Duration(last) < hostActiveFor
}

// copyLimit returns the number of chunks that may be read concurrently for copies to other nodes.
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
