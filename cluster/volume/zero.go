package volume

import (
	"cmp"
	"sync"
	"time"

	"petal/cluster/blocklock"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

const (
	// zeroChunksMax is the maximum number of chunks for which Zero simply sends an op per chunk. A longer
	// range uses a longZero.
	zeroChunksMax = 64

	// zeroInFlight is the maximum number of concurrent ops of a longZero.
	zeroInFlight = 32
)

// Zero makes n bytes at off read as zeros. It frees whole 4 KiB blocks in the range, whether or not unmap is
// set, and allocates space only for partly zeroed blocks. Its duration depends on how much of the range is
// allocated, not on the length of the range. Zero has the same durability as Write.
func (v *Volume) Zero(off, n uint64, unmap bool, done func(error)) {
	v.ZeroFor(Unconditional, off, n, unmap, done)
}

// ZeroFor is Zero under a claim.
func (v *Volume) ZeroFor(claim Claim, off, n uint64, _ bool, done func(error)) {
	st := v.state.Load()
	err := v.checkClaim(st, claim, off, n)
	if err == nil && n > 0 && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil || n == 0 {
		done(err)
		return
	}
	if spansOf(off, n) > zeroChunksMax {
		v.zeroLong(st, claim, off, n, false, done)
		return
	}
	op := v.newWriteOp(off, 0)
	op.done = done
	for n > 0 {
		s := spanAt(off, n)
		for _, part := range zeroParts(s) {
			if part.bytes() > 0 {
				p := v.newChunkOp(op, replica.Zero, part)
				p.slot = len(op.ops)
				op.ops = append(op.ops, p)
			}
		}
		off += uint64(s.bytes())
		n -= uint64(s.bytes())
	}
	op.start(st, claim, st.caches.cachesNow(v.c))
}

// zeroParts splits a span into a partial first block, whole blocks and a partial last block, because whole
// blocks need no read-modify-write. Any part may be empty.
func zeroParts(s span) (parts [3]span) {
	const bs = placement.BlockSize
	from, to := (s.from+bs-1)/bs*bs, s.to/bs*bs
	if from > to { // within one block
		return [3]span{s}
	}
	return [3]span{{s.chunk, s.from, from}, {s.chunk, from, to}, {s.chunk, to, s.to}}
}

// longZero is a Zero of many chunks. It locks the whole range and skips unallocated chunks: it asks each head
// in turn for the chunks that hold data, and zeroes those. If the head of a link has changed meanwhile, the
// longZero starts over, because the old head's list may be incomplete. It renews its claim before each
// step, and pauses while its host is silent.
//
//	edges -> [ask head 0 -> zero its chunks] ... -> [ask head n ...] -> done
//	              ^                                        |
//	              '------------- routes changed -----------'
type longZero struct {
	v       *Volume
	st      *volumeState
	off, n  uint64
	pastEnd bool // the range lies beyond the disk's end
	lazy    bool
	renew   func() (time.Duration, error) // see Claim; may be nil
	done    func(error)
	lock    *blocklock.Long
	since   time.Duration

	mu       sync.Mutex
	running  bool // a call of step is running
	steps    int  // number of calls of step that the running call has not handled yet
	inFlight int
	queue    []span // spans to be zeroed
	asking   bool
	paused   bool          // a timer will ask again whether the host has been heard
	pausedAt time.Duration // when the pause began, or 0
	err      error

	first, last placement.Chunk // first and last chunk that the range covers completely
	at          location        // the disk's location at the start of this pass
	heads       []headLinks     // heads that have not finished listing
	from        placement.Chunk // first chunk of the next request to heads[0]
}

func (v *Volume) zeroLong(st *volumeState, claim Claim, off, n uint64, beyond bool, done func(error)) {
	z := &longZero{v: v, st: st, renew: claim.Renew, off: off, n: n, pastEnd: beyond, done: done, since: v.c.clock.Now()}
	if z.lazy = !beyond && st.caches.cachesNow(v.c); z.lazy { // no host flushes after a trim
		z.done = func(err error) { v.acknowledge(err, done) }
	}
	first, last := placement.Chunk(off/placement.ChunkSize), placement.Chunk((off+(n-1))/placement.ChunkSize)
	v.locks.AcquireLong(placement.Key{Chunk: first}, last, func(l *blocklock.Long) {
		z.lock = l
		z.edges(first, last)
		z.begin()
		z.step()
	})
}

// edges queues the first and the last chunk if the range covers only part of them.
func (z *longZero) edges(first, last placement.Chunk) {
	head := spanAt(z.off, z.n)
	if head.bytes() < placement.ChunkSize {
		z.add(head)
		first++
	}
	if end := z.off + z.n; end%placement.ChunkSize != 0 && last >= first {
		z.add(span{last, 0, int(end % placement.ChunkSize)})
		last--
	}
	z.first, z.last = first, last
}

func (z *longZero) add(s span) {
	for _, part := range zeroParts(s) {
		if part.bytes() > 0 {
			z.queue = append(z.queue, part)
		}
	}
}

// begin starts a pass over all heads.
func (z *longZero) begin() {
	z.at = z.v.state.Load().location
	z.heads, z.from = nil, z.first
	if z.first <= z.last { // otherwise there are only edges
		z.heads = z.at.routes.heads()
	}
}

// step does all work that is currently possible. If another call of step is running, possibly further up the
// stack, the new call returns and leaves the work to the running one.
func (z *longZero) step() {
	z.mu.Lock()
	z.steps++
	if z.running {
		z.mu.Unlock()
		return
	}
	z.running = true
	for z.steps > 0 {
		z.steps = 0
		for do := z.next(); do != nil; do = z.next() {
			z.mu.Unlock()
			do()
			z.mu.Lock()
		}
	}
	z.running = false
	end := z.inFlight == 0 && !z.asking && z.done != nil && (z.err != nil || len(z.queue)+len(z.heads) == 0)
	done := z.done
	if end {
		z.done = nil
	}
	z.mu.Unlock()
	if end {
		z.v.locks.ReleaseLong(z.lock)
		done(z.err)
		z.v.commands.end()
	}
}

// next returns the next action that can run now, or nil. mu is held.
func (z *longZero) next() func() {
	if z.err != nil || z.paused || z.inFlight >= zeroInFlight || len(z.queue) == 0 && (z.asking || len(z.heads) == 0 || z.inFlight > 0) {
		return nil
	}
	heard, ok := z.hostWaits()
	if !ok {
		return nil
	}
	if len(z.queue) > 0 {
		p := z.v.newChunkOp(z, replica.Zero, z.queue[0])
		z.queue = z.queue[1:]
		z.inFlight++
		return func() { p.startUnlocked(z.st, heard+z.v.c.ageMax(), z.lazy) }
	}
	z.asking = true
	h, key := &z.heads[0], z.at.key(z.from)
	return func() { z.v.c.listMapped(h, key, 0, z.last, 0, z.found) }
}

// hostWaits returns when the host was last known to wait, and whether the next step may start. If not, it has either set
// z.err or paused. mu is held.
//
// A pause lasts for at most Times.Command, so that the range is unlocked before a host that has given up the path
// writes to it again.
func (z *longZero) hostWaits() (heard time.Duration, ok bool) {
	t, now := z.v.c.times.Current(), z.v.c.clock.Now()
	if z.renew == nil {
		return now, true
	}
	var age time.Duration
	switch age, z.err = z.renew(); {
	case z.err != nil:
	case age <= t.Admission:
		z.pausedAt = 0
		return now - age, true
	case z.pausedAt != 0 && now-z.pausedAt >= t.Command-t.Admission:
		z.err = ErrBusy
	default:
		z.paused, z.pausedAt = true, cmp.Or(z.pausedAt, now)
		z.v.c.clock.AfterFunc(t.Admission/64, func() {
			z.mu.Lock()
			z.paused = false
			z.mu.Unlock()
			z.step()
		})
	}
	return 0, false
}

// found handles a head's reply.
func (z *longZero) found(chunks []replica.MappedChunk, more bool, status wire.Status) {
	z.mu.Lock()
	if status != wire.OK {
		z.retry(status)
		return
	}
	z.asking = false
	for _, c := range chunks {
		if c.Chunk >= z.from && c.Chunk <= z.last && c.Mask != 0 {
			z.queue = append(z.queue, span{c.Chunk, 0, placement.ChunkSize})
		}
	}
	if n := len(chunks); more && n > 0 && chunks[n-1].Chunk < z.last {
		z.from = chunks[n-1].Chunk + 1
	} else {
		z.heads, z.from = z.heads[1:], z.first
	}
	if len(z.heads) == 0 && !z.v.state.Load().location.equal(&z.at) {
		z.begin()
	}
	z.mu.Unlock()
	z.step()
}

// retry repeats the request after a delay, unless the command has timed out. The caller holds mu, and retry
// releases it.
func (z *longZero) retry(status wire.Status) {
	c := z.v.c
	alone := z.at.routes.sole == c.self
	if c.clock.Now()-z.since >= c.ageMax() || status == wire.Failed && alone || c.lapsed.Load() {
		z.asking, z.err = false, &unreachableError{statusError(status)}
		z.mu.Unlock()
		z.step()
		return
	}
	z.mu.Unlock()
	c.clock.AfterFunc(retryMax, func() {
		z.mu.Lock()
		if !z.v.state.Load().location.equal(&z.at) {
			z.begin()
		}
		z.asking = false
		z.mu.Unlock()
		z.step()
	})
}

func (z *longZero) opDone(p *chunkOp, err error, detached bool) {
	z.mu.Lock()
	z.inFlight--
	if err != nil && z.err == nil {
		z.err = err
	}
	if z.err == nil {
		z.since = z.v.c.clock.Now() // progress restarts the timeout
	}
	z.mu.Unlock()
	if !detached {
		p.free()
	}
	z.step()
}

// TrimBeyondEnd frees the space beyond the end of a disk that has been shrunk, so that the range reads as
// zeros if the disk grows again. It may be repeated, and returns quickly if there is nothing to free.
func (v *Volume) TrimBeyondEnd(done func(error)) {
	st := v.state.Load()
	if !v.commands.begin() {
		done(ErrClosed)
		return
	}
	if st.size == 0 { // the length 2^64 would overflow
		panic("cluster: disk has size 0")
	}
	v.zeroLong(st, Unconditional, st.size, -st.size, true, done)
}
