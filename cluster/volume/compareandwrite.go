package volume

import (
	"syscall"

	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// CompareAndWrite compares the bytes at off with the slice "compare" and, if they are equal, replaces them
// with the slice "data". This is atomic with respect to all other writes. The two slices must have the same
// length, and cover whole logical blocks within one 4 KiB block. done receives the offset of the first byte
// that differs, or -1 if the bytes were equal and the write is durable.
func (v *Volume) CompareAndWrite(off uint64, compare, data []byte, done func(miscompare int, err error)) {
	v.CompareAndWriteFor(Unconditional, off, compare, data, done)
}

// CompareAndWriteFor is CompareAndWrite under a claim.
func (v *Volume) CompareAndWriteFor(claim Claim, off uint64, compare, data []byte, done func(miscompare int, err error)) {
	st, n := v.state.Load(), len(compare)
	err := v.checkClaim(st, claim, off, uint64(n))
	if err == nil && (n == 0 || n != len(data) || off%placement.BlockSize+uint64(n) > placement.BlockSize) {
		err = syscall.EINVAL
	}
	if err == nil && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil {
		done(-1, err)
		return
	}
	op := v.newWriteOp(off, n)
	op.compareDone = done
	p := v.newChunkOp(op, replica.CompareAndWrite, spanAt(off, uint64(n)))
	p.slot = 0
	p.Buf = v.c.pool.Get(2 * n)
	copy(p.Buf.Bytes(), compare)
	copy(p.Buf.Bytes()[n:], data)
	op.ops = append(op.ops, p)
	op.start(st, claim, false)
}

func (op *writeOp) endCompare(err error) {
	p := op.ops[0]
	switch {
	case err != nil:
		op.compareDone(-1, err)
	case p.Status == wire.Miscompare:
		op.compareDone(int(p.At-p.From), nil)
	default:
		op.compareDone(-1, nil)
	}
}
