package volume

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/cluster/replica"
	"petal/cluster/waits"
	"petal/placement"
)

// maxTransfer is the maximum length of one Read or Reserve in bytes, which limits the memory of a command. It
// equals lun.MaxTransfer.
const maxTransfer = 32 << 20

// holdMax limits the delay of a reply that a member may ask for. It equals the limit of brick.Brick.Hold.
const holdMax = 15 * time.Second

// writeOp is a command that writes: a Write (which starts with Reserve), a Zero or a CompareAndWrite. Values
// of this type are pooled.
type writeOp struct {
	v    *Volume
	off  uint64
	n    int
	vec  [][]byte   // the lent memory
	ops  []*chunkOp // an entry becomes nil when its op is detached (see opOwner)
	done func(error)
	lent atomic.Bool
	lazy bool // the command may use the write cache

	left atomic.Int32 // unfinished ops, plus one while start runs
	err  atomic.Pointer[error]
	hold atomic.Uint32 // the greatest wire.Load.Held of the ops

	sample waits.Sample

	compareDone func(miscompare int, err error) // replaces done for CompareAndWrite
}

var writeOps = sync.Pool{New: func() any { return new(writeOp) }}

func (v *Volume) newWriteOp(off uint64, n int) *writeOp {
	op := writeOps.Get().(*writeOp)
	op.v, op.off, op.n = v, off, n
	return op
}

func (op *writeOp) recycle() {
	for _, p := range op.ops {
		if p != nil {
			p.free()
		}
	}
	clear(op.vec)
	clear(op.ops)
	op.ops, op.vec = op.ops[:0], op.vec[:0]
	op.v, op.done, op.compareDone = nil, nil, nil
	op.err.Store(nil)
	op.hold.Store(0)
	writeOps.Put(op)
}

// Reserve lends memory for a write of n bytes at off. Each byte has the same offset within a 4 KiB block of
// the slab as within its block of the disk, so that the data never has to be copied. The caller must pass the
// loan to either Write or Release.
func (v *Volume) Reserve(off uint64, n int) (vec [][]byte, loan any, err error) {
	if n <= 0 || n > maxTransfer {
		return nil, nil, syscall.EINVAL
	}
	if err := v.checkWrite(v.state.Load(), off, uint64(n)); err != nil {
		return nil, nil, err
	}
	op := v.newWriteOp(off, n)
	for left := uint64(n); left > 0; {
		s := spanAt(off, left)
		p := v.newChunkOp(op, replica.Write, s)
		p.slot = len(op.ops)
		p.Buf = v.c.pool.Get(s.count() * placement.BlockSize)
		op.ops = append(op.ops, p)
		from := s.from % placement.BlockSize
		op.vec = append(op.vec, p.Buf.Bytes()[from:from+s.bytes()])
		off += uint64(s.bytes())
		left -= uint64(s.bytes())
	}
	op.lent.Store(true)
	return op.vec, op, nil
}

// Write writes the data in loan and takes over the loan. If fua is set or the write cache is off, done(nil)
// means that the data is durable.
func (v *Volume) Write(loan any, fua bool, done func(error)) {
	v.WriteFor(Unconditional, loan, fua, done)
}

// WriteFor is Write under a claim.
func (v *Volume) WriteFor(claim Claim, loan any, fua bool, done func(error)) {
	op := loan.(*writeOp)
	op.endLoan()
	op.done = done
	st := v.state.Load()
	err := v.checkClaim(st, claim, op.off, uint64(op.n)) // the state may have changed since Reserve
	if err == nil && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil {
		op.recycle()
		done(err)
		return
	}
	if st.slowed > 0 {
		if op.done = v.delayed(st.slowed, done); v.c.Waits != nil {
			v.c.Waits.Delayed(v.id, waits.Slowed, st.slowed)
		}
	}
	for _, p := range op.ops {
		p.checksum()
	}
	markWriteRuns(st, op.ops)
	op.start(st, claim, !fua && st.caches.cachesNow(v.c))
}

// delayed wraps done to delay a write's reply. That throttles the host without reordering its writes.
func (v *Volume) delayed(wait time.Duration, done func(error)) func(error) {
	return func(err error) {
		if !v.commands.begin() {
			done(err)
			return
		}
		v.c.clock.AfterFunc(wait, func() {
			done(err)
			v.commands.end()
		})
	}
}

// endLoan takes the loan back. It panics if the loan has already ended.
func (op *writeOp) endLoan() {
	if !op.lent.CompareAndSwap(true, false) {
		panic("cluster: loan released twice")
	}
}

func (op *writeOp) start(st *volumeState, claim Claim, lazy bool) {
	op.lazy, op.sample = lazy, op.v.sample(st, op.ops)
	op.left.Store(int32(len(op.ops)) + 1)
	sendBy := op.v.c.sendBy(claim)
	for i := range op.ops {
		op.ops[i].start(st, sendBy, lazy)
	}
	op.partDone(nil)
}

func (op *writeOp) opDone(p *chunkOp, err error, detached bool) {
	if err != nil {
		first := err // taking the address of err itself would move it to the heap on every call
		op.err.CompareAndSwap(nil, &first)
	}
	if detached {
		op.ops[p.slot] = nil
		p = nil
	} else {
		for most := op.hold.Load(); p.Load.Held > most && !op.hold.CompareAndSwap(most, p.Load.Held); {
			most = op.hold.Load()
		}
	}
	op.partDone(p)
}

// partDone counts an op as done, and completes the command after the last. p is that op, or nil.
func (op *writeOp) partDone(p *chunkOp) {
	if op.left.Add(-1) != 0 {
		return
	}
	var err error
	if e := op.err.Load(); e != nil {
		err = clip(*e, op.off)
	}
	v := op.v
	v.completed(op.sample, p)
	if hold := op.hold.Load(); hold > 0 && err == nil { // a journal is nearly full; a compare-and-write is not delayed, because it holds a lock
		op.done = v.delayed(min(time.Duration(hold)*time.Microsecond, holdMax), op.done)
	}
	switch {
	case op.compareDone != nil:
		op.endCompare(err)
	case op.lazy:
		if err == nil {
			op.done = v.paced(placement.Chunk(op.off/placement.ChunkSize), op.done)
		}
		v.acknowledge(err, op.done)
	default:
		op.done(err)
	}
	op.recycle()
	v.commands.end()
}

// Release returns memory that Read or Reserve lent.
func (v *Volume) Release(loan any) {
	switch op := loan.(type) {
	case *writeOp:
		op.endLoan()
		op.recycle()
	case *readOp:
		op.release()
	default:
		panic("cluster: Release called with a value that is not a loan")
	}
}
