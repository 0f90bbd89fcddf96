package volume

import (
	"cmp"
	"errors"
	"math"
	"math/bits"
	"slices"
	"sync"
	"syscall"
	"time"

	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// Provisioned reports whether the 4 KiB block at off is allocated, and the length in bytes of the allocated
// or unallocated run that starts there. The length is at most limit. It finds a hole of any length in one
// call, unless other clones have many GiB of data there. It truncates an allocated run at about 32 MiB, so that the cost does
// not depend on the rest of the disk. It blocks if it has to ask other nodes.
func (v *Volume) Provisioned(off, limit uint64) (mapped bool, run uint64, err error) {
	end := make(chan struct{})
	v.ProvisionedAsync(off, limit, func(m bool, n uint64, e error) {
		mapped, run, err = m, n, e
		close(end)
	})
	<-end
	return mapped, run, err
}

// ProvisionedAsync is Provisioned for callers that must not block.
func (v *Volume) ProvisionedAsync(off, limit uint64, done func(mapped bool, run uint64, err error)) {
	st := v.state.Load()
	err := v.check(st, off, uint64(v.blockSize))
	if err == nil && (limit == 0 || limit%uint64(v.blockSize) != 0) {
		err = syscall.EINVAL
	}
	if err == nil && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil {
		done(false, 0, err)
		return
	}
	limit = min(limit, st.size-off)
	l := &mapQuery{v: v, st: st, off: off, limit: limit, since: v.c.clock.Now(), done: func(m bool, n uint64, err error) {
		v.commands.end()
		done(m, n, err)
	}}
	l.begin()
}

// mapQuery finds the allocated blocks from off onwards. It works in steps:
//  1. It asks the head of the first chunk about that chunk and the following chunks in the same link.
//  2. If these chunks are all allocated or all unallocated, it asks every head for its next allocated chunks.
//     Each reply may be truncated, so the result is known only up to the point that all replies cover.
//  3. If the run still continues at that point, it asks for more chunks.
type mapQuery struct {
	v          *Volume
	st         *volumeState
	off, limit uint64
	since      time.Duration
	done       func(mapped bool, run uint64, err error)
	after      placement.Epoch                                                    // list only blocks written after this epoch; 0 lists all
	list       func(found []replica.MappedChunk, next placement.Chunk, err error) // if set, receives all chunks found, and done is not called

	any bool // the caller only needs to know whether any chunk is found

	step   int  // index in querySteps
	mapped bool // the previous step found an allocated run

	mu     sync.Mutex
	at     location
	left   int             // outstanding replies, plus one while begin runs
	end    placement.Chunk // the replies cover all chunks before this one
	status wire.Status     // status of the first failed reply
	found  []replica.MappedChunk
}

// querySteps holds the base-2 logarithm of the number of chunks requested from a head in each step.
var querySteps = [...]uint8{4, 6, 9}

// queryHole is used instead of querySteps if the first step has found a hole. A short list is then enough,
// because the next allocated chunk ends the hole.
const queryHole = 1

func (l *mapQuery) first() placement.Chunk { return placement.Chunk(l.off / placement.ChunkSize) }

func (l *mapQuery) last() placement.Chunk {
	return placement.Chunk((l.off + (l.limit - 1)) / placement.ChunkSize)
}

// begin sends the requests of one step.
func (l *mapQuery) begin() {
	now := l.v.state.Load().location
	if l.after != 0 && l.at.family != 0 && l.at.family != now.family {
		l.list(nil, 0, errMoved)
		return
	}
	l.at = now
	heads, last, most := l.at.routes.heads(), l.last(), querySteps[l.step]
	if l.any {
		most = queryHole
	} else if l.list != nil {
		most = mappedMaxLog
	} else if l.step == 0 {
		heads, last = l.at.routes.adjacent(l.at.family, l.first(), last)
	} else if !l.mapped {
		most = queryHole
	}
	l.left, l.end, l.found, l.status = len(heads)+1, last+1, l.found[:0], wire.OK
	key := l.at.key(l.first())
	for i := range heads {
		l.v.c.listMapped(&heads[i], key, l.after, last, most, func(found []replica.MappedChunk, more bool, status wire.Status) {
			l.mu.Lock()
			l.add(found, more, status)
			l.mu.Unlock()
			l.answered()
		})
	}
	l.answered()
}

// add records a reply. mu is held.
func (l *mapQuery) add(found []replica.MappedChunk, more bool, status wire.Status) {
	if status != wire.OK {
		if l.status == wire.OK {
			l.status = status
		}
		return
	}
	if n := len(found); more && n > 0 {
		l.end = min(l.end, found[n-1].Chunk+1)
	}
	for _, c := range found {
		if c.Chunk >= l.first() && c.Chunk <= l.last() && c.Mask != 0 {
			l.found = append(l.found, c)
		}
	}
}

// answered counts a reply. After the last one it completes the query or asks again.
func (l *mapQuery) answered() {
	l.mu.Lock()
	l.left--
	left, now := l.left, l.v.state.Load().location
	l.mu.Unlock()
	c := l.v.c
	switch {
	case left > 0:
	case l.status == wire.OK && now.equal(&l.at):
		slices.SortFunc(l.found, func(a, b replica.MappedChunk) int { return cmp.Compare(a.Chunk, b.Chunk) })
		if l.list != nil {
			l.list(slices.DeleteFunc(l.found, func(c replica.MappedChunk) bool { return c.Chunk >= l.end }), l.end, nil)
			return
		}
		mapped, run := l.run()
		if cut := l.end <= l.last() && run == distance(l.off, l.end, 0); cut && l.step < len(querySteps)-1 {
			l.step, l.mapped = l.step+1, mapped
			l.begin()
			return
		}
		l.done(mapped, run, nil)
	case l.any && l.status == wire.Invalid || l.status == wire.Failed && l.at.routes.sole == c.self ||
		c.lapsed.Load() || c.clock.Now()-l.since >= c.ageMax():
		if err := (&unreachableError{statusError(l.status)}); l.list != nil {
			l.list(nil, 0, err)
		} else {
			l.done(false, 0, err)
		}
	default: // a head has changed or is not ready
		c.clock.AfterFunc(retryMax, l.begin)
	}
}

// run computes the result from the sorted list of chunks.
func (l *mapQuery) run() (mapped bool, run uint64) {
	first := int(l.off % placement.ChunkSize / placement.BlockSize)
	at, found := l.first(), l.found
	for {
		mask := placement.Mask(0)
		if len(found) > 0 && found[0].Chunk == at {
			mask, found = found[0].Mask, found[1:]
		}
		if at == l.first() {
			mapped = mask&(1<<first) != 0
		}
		if n := same(mask, first, mapped); first+n < placement.BlocksPerChunk {
			return mapped, min(l.limit, distance(l.off, at, first+n))
		}
		first = 0
		switch at++; {
		case mapped:
		case len(found) > 0:
			at = found[0].Chunk
		default:
			at = l.end
		}
		if at >= l.end {
			if l.end > l.last() {
				return mapped, l.limit
			}
			return mapped, min(l.limit, distance(l.off, l.end, 0))
		}
	}
}

// same returns the length in blocks of the run that starts at the block "first". The run consists of
// blocks whose bit in mask is set if "mapped" is true, and clear otherwise.
func same(mask placement.Mask, first int, mapped bool) int {
	m := uint16(mask) >> first
	if mapped {
		m = ^m
	}
	return min(bits.TrailingZeros16(m), placement.BlocksPerChunk-first)
}

// distance returns the number of bytes from off to a block in the same or a later chunk.
func distance(off uint64, c placement.Chunk, block int) uint64 {
	return uint64(c)*placement.ChunkSize + uint64(block)*placement.BlockSize - off
}

// errMoved is the error of a query for the changes since a snapshot, if the disk moves to another family
// during the query.
var errMoved = errors.New("the changes since the snapshot are unknown, because the disk has just been flattened or converted to another scheme")

// Changed returns the chunks and blocks that hold data, in order, starting at the chunk "from". If "since" is
// an epoch in the disk's lineage, Changed instead returns the blocks that were written or zeroed after that
// epoch.
//
// The result may be empty. It is complete up to the chunk "next", where the following call should start. The listing is
// finished when "next" is beyond the disk's end. Changed blocks while it waits for other nodes.
func (v *Volume) Changed(since placement.Epoch, from placement.Chunk) (found []replica.MappedChunk, next placement.Chunk, err error) {
	end := make(chan struct{})
	v.ChangedAsync(since, from, func(f []replica.MappedChunk, n placement.Chunk, e error) {
		found, next, err = f, n, e
		close(end)
	})
	<-end
	return found, next, err
}

// ChangedAsync is Changed for callers that must not block.
func (v *Volume) ChangedAsync(since placement.Epoch, from placement.Chunk, done func(found []replica.MappedChunk, next placement.Chunk, err error)) {
	v.ChangedBefore(since, from, math.MaxUint64/placement.ChunkSize, done)
}

// ChangedBefore is like Volume.ChangedAsync, but stops before the chunk "end" or at the end of the disk. If no chunk
// is left, the result "next" equals "from".
func (v *Volume) ChangedBefore(since placement.Epoch, from, end placement.Chunk, done func(found []replica.MappedChunk, next placement.Chunk, err error)) {
	st, off := v.state.Load(), uint64(from)*placement.ChunkSize
	size := min(st.size, uint64(end)*placement.ChunkSize)
	if off >= size {
		done(nil, from, nil)
		return
	}
	if !v.commands.begin() {
		done(nil, 0, ErrClosed)
		return
	}
	q := &mapQuery{v: v, st: st, off: off, limit: size - off, since: v.c.clock.Now(), after: since,
		list: func(found []replica.MappedChunk, next placement.Chunk, err error) {
			v.commands.end()
			done(found, next, err)
		}}
	q.begin()
}

// Untouched calls done with true if it is certain that none of the n > 0 bytes at off was written or zeroed
// after the epoch "since", which must be in the disk's lineage. It checks whole chunks, and sees all writes
// acknowledged before the call. A reference is treated as a write, unless "since" includes the flag
// replica.Written.
func (v *Volume) Untouched(since placement.Epoch, off, n uint64, done func(bool)) {
	st := v.state.Load()
	if v.check(st, off, n) != nil || !v.commands.begin() {
		done(false)
		return
	}
	q := &mapQuery{v: v, st: st, off: off, limit: n, since: v.c.clock.Now(), after: since, any: true}
	q.list = func(found []replica.MappedChunk, next placement.Chunk, err error) {
		v.commands.end()
		done(err == nil && len(found) == 0 && next > q.last())
	}
	q.begin()
}
