package volume

import (
	"sync"
	"sync/atomic"
	"syscall"

	"petal/cluster/replica"
	"petal/placement"
)

// readOp is a read and, once it has succeeded, the loan of its data. It is
// pooled, with its ops.
type readOp struct {
	v    *Volume
	off  uint64
	n    int
	done func([][]byte, any, error)
	vec  [][]byte
	ops  []*chunkOp // in order of offset; a detached one is nil
	errs []error
	left atomic.Int32 // ops under way, plus one while start runs
	lent atomic.Bool
}

var readOps = sync.Pool{New: func() any { return new(readOp) }}

// Read reads n bytes at off; vec is lent until Release. done is called before
// Read returns if this node has everything in its cache.
func (v *Volume) Read(off uint64, n int, done func(vec [][]byte, loan any, err error)) {
	st := v.state.Load()
	err := v.check(st, off, uint64(n))
	if n <= 0 || n > maxTransfer {
		err = syscall.EINVAL
	}
	if err == nil && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil {
		done(nil, nil, err)
		return
	}
	op := readOps.Get().(*readOp)
	op.v, op.off, op.n, op.done = v, off, n, done
	op.start(st)
	v.prefetch(st, off, n)
	op.partDone()
}

// start begins the ops; the caller calls partDone once when it is through. Whole blocks
// are read, so that their checksums protect them all the way.
func (op *readOp) start(st *volumeState) {
	const bs = placement.BlockSize
	for at, left := op.off, uint64(op.n); left > 0; {
		s := spanAt(at, left)
		at += uint64(s.bytes())
		left -= uint64(s.bytes())
		s.from, s.to = s.from/bs*bs, (s.to+bs-1)/bs*bs
		p := op.v.newChunkOp(op, replica.Read, s)
		p.slot = len(op.ops)
		op.ops = append(op.ops, p)
		op.errs = append(op.errs, nil)
	}
	op.left.Store(int32(len(op.ops)) + 1)
	for _, p := range op.ops {
		p.startUnlocked(st, false)
	}
}

// prefetch reads ahead if off continues a stream, from this node's own brick only.
func (v *Volume) prefetch(st *volumeState, off uint64, n int) {
	h := v.c.localNode.Load()
	from, to := v.ahead.observe(off, n, st.size)
	if from >= to || h == nil {
		return
	}
	for c := from; c < to; c++ {
		if st.linkOf(c).inSyncAt(v.c.self) {
			h.Prefetch(st.key(c))
		}
	}
}

func (op *readOp) opDone(p *chunkOp, err error, detached bool) {
	slot := p.slot // before partDone, which may free p
	op.errs[slot] = err
	if detached {
		op.ops[slot] = nil
	}
	op.partDone()
}

// partDone counts an op as done; the last one ends the read.
func (op *readOp) partDone() {
	if op.left.Add(-1) != 0 {
		return
	}
	v, done := op.v, op.done
	for _, err := range op.errs {
		if err != nil { // the first, in order of offset
			err = clip(err, op.off)
			op.recycle()
			done(nil, nil, err)
			v.commands.end()
			return
		}
	}
	skip, left := int(op.off%placement.BlockSize), op.n
	for _, p := range op.ops {
		for _, ref := range p.Bufs {
			b := ref.Bytes()[skip:]
			b = b[:min(len(b), left)]
			op.vec = append(op.vec, b)
			skip, left = 0, left-len(b)
		}
	}
	op.lent.Store(true)
	done(op.vec, op, nil)
	v.commands.end()
}

// release ends the loan.
func (op *readOp) release() {
	if !op.lent.CompareAndSwap(true, false) {
		panic("cluster: loan given back twice")
	}
	op.recycle()
}

func (op *readOp) recycle() {
	for _, p := range op.ops {
		if p != nil {
			p.free()
		}
	}
	clear(op.vec)
	clear(op.ops)
	clear(op.errs)
	op.vec, op.ops, op.errs = op.vec[:0], op.ops[:0], op.errs[:0]
	op.v, op.done = nil, nil
	readOps.Put(op)
}
