package volume

import (
	"sync"
	"time"

	"petal/cluster/blocklock"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

const (
	// zeroChunksMax is the greatest number of chunks that Zero handles as
	// single ops. Beyond, it takes one lock for all and looks for data first.
	zeroChunksMax = 64

	// zeroInFlight is how many ops a long Zero keeps going at once.
	zeroInFlight = 32
)

// Zero makes n bytes at off read as zeros. Whole 4 KiB blocks among them give their space back,
// whether unmap asks for that or not. Space is allocated only for blocks that are zeroed in
// part. The time depends on how much of the range is allocated, not on its length. Zero is as
// durable as Write.
func (v *Volume) Zero(off, n uint64, unmap bool, done func(error)) {
	st := v.state.Load()
	err := v.checkWrite(st, off, n)
	if err == nil && n > 0 && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil || n == 0 {
		done(err)
		return
	}
	if spansOf(off, n) > zeroChunksMax {
		v.zeroLong(st, off, n, false, done)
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
	op.start(st, st.writeBack)
}

// zeroParts cuts a span into its first block, if only part of that is in it,
// its whole blocks, and its last block likewise: whole blocks need no look at
// what is there. Parts may be empty.
func zeroParts(s span) (parts [3]span) {
	const bs = placement.BlockSize
	from, to := (s.from+bs-1)/bs*bs, s.to/bs*bs
	if from > to { // within one block
		return [3]span{s}
	}
	return [3]span{{s.chunk, s.from, from}, {s.chunk, from, to}, {s.chunk, to, s.to}}
}

// longZero is a Zero of many chunks. It holds all of them locked and skips what
// was never written: it asks one head after the other for chunks with data,
// and zeroes them. If a head has moved meanwhile, it begins again, since the old head
// may not have listed everything.
//
//	edges -> [ask head 0 -> zero what it has] ... -> [ask head n ...] -> done
//	              ^                                        |
//	              '------------- routes changed -----------'
type longZero struct {
	v       *Volume
	st      *volumeState
	off, n  uint64
	pastEnd bool // it trims what lies beyond the disk's end
	lazy    bool
	done    func(error)
	lock    *blocklock.Long
	since   time.Duration

	mu       sync.Mutex
	running  bool   // a call of step is at work
	steps    int    // calls of step since it last looked
	inFlight int    // ops under way
	queue    []span // to be zeroed
	asking   bool
	err      error

	first, last placement.Chunk // whole chunks
	at          home            // as this pass knows it
	heads       []headLinks     // that are yet to list what they have
	from        placement.Chunk // where its next answer begins
}

// zeroLong zeroes [off, off+n).
func (v *Volume) zeroLong(st *volumeState, off, n uint64, beyond bool, done func(error)) {
	z := &longZero{v: v, st: st, off: off, n: n, pastEnd: beyond, lazy: st.writeBack, done: done, since: v.c.clock.Now()}
	first, last := placement.Chunk(off/placement.ChunkSize), placement.Chunk((off+(n-1))/placement.ChunkSize)
	v.locks.AcquireLong(placement.Key{Chunk: first}, last, func(l *blocklock.Long) {
		z.lock = l
		z.edges(first, last)
		z.begin()
		z.step()
	})
}

// edges queues the first and the last chunk if the range covers only a part of them.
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
	z.at = z.v.state.Load().home
	z.heads, z.from = nil, z.first
	if z.first <= z.last { // else there are only edges
		z.heads = z.at.routes.heads()
	}
}

// step works until there is nothing to do but wait. If another call is at work, perhaps
// one that this call comes from, it leaves the work to that.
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

// next returns the next thing that can be done now, or nil. mu is held.
func (z *longZero) next() func() {
	switch {
	case z.err != nil || z.inFlight >= zeroInFlight:
		return nil
	case len(z.queue) > 0:
		p := z.v.newChunkOp(z, replica.Zero, z.queue[0])
		z.queue = z.queue[1:]
		z.inFlight++
		return func() { p.startUnlocked(z.st, z.lazy) }
	case z.asking || len(z.heads) == 0 || z.inFlight > 0:
		return nil
	}
	z.asking = true
	h, key := &z.heads[0], z.at.key(z.from)
	return func() { z.v.c.listMapped(h, key, 0, z.last, 0, z.found) }
}

// found handles a head's answer.
func (z *longZero) found(chunks []replica.MappedChunk, more bool, status wire.Status) {
	z.mu.Lock()
	if status != wire.OK {
		z.retry(status)
		return
	}
	z.asking = false
	for _, c := range chunks {
		if c.Chunk >= z.from && c.Chunk <= z.last {
			z.queue = append(z.queue, span{c.Chunk, 0, placement.ChunkSize})
		}
	}
	if n := len(chunks); more && n > 0 && chunks[n-1].Chunk < z.last {
		z.from = chunks[n-1].Chunk + 1
	} else {
		z.heads, z.from = z.heads[1:], z.first
	}
	if len(z.heads) == 0 && !z.v.state.Load().home.equal(&z.at) {
		z.begin()
	}
	z.mu.Unlock()
	z.step()
}

// retry asks again a little later, until the command's time is up. mu is held, and
// released.
func (z *longZero) retry(status wire.Status) {
	c := z.v.c
	alone := z.at.routes.sole == c.self
	if c.clock.Now()-z.since >= c.times.Command*ageMax/ageTicks || status == wire.Failed && alone || c.lapsed.Load() {
		z.asking, z.err = false, &unreachableError{statusError(status)}
		z.mu.Unlock()
		z.step()
		return
	}
	z.mu.Unlock()
	c.clock.AfterFunc(retryMax, func() {
		z.mu.Lock()
		if !z.v.state.Load().home.equal(&z.at) {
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
		z.since = z.v.c.clock.Now() // there is progress
	}
	z.mu.Unlock()
	if !detached {
		p.free()
	}
	z.step()
}

// TrimBeyondEnd frees the space beyond the end of a disk that has been made smaller, so that the
// disk reads as zeros there if it grows again. It may be repeated, and returns quickly when
// there is nothing to free.
func (v *Volume) TrimBeyondEnd(done func(error)) {
	st := v.state.Load()
	if !v.commands.begin() {
		done(ErrClosed)
		return
	}
	if st.size == 0 { // 2^64 bytes at 0 have no length that fits
		panic("cluster: a disk without size")
	}
	v.zeroLong(st, st.size, -st.size, true, done)
}
