package volume

import (
	"syscall"

	"petal/cluster/replica"
	"petal/placement"
)

// The operations in this file are for merges and disk copies (docs/internals/protocol.md, Merging). The n
// bytes at off must lie in one chunk, and the operation affects every block that they touch. The effect is
// durable when done receives no error. All nodes must run petal 0.3 or later.

// Move moves a chunk from the child epoch to the parent, in the merge whose volume is v (see
// Coordinator.Merge). No data is sent, because each member changes its own map. If moved is false, the head
// has declined, and the caller must copy the blocks. The error is syscall.ENOSPC if too many earlier moves
// are still waiting to be destaged on the head's brick.
func (v *Volume) Move(c placement.Chunk, done func(moved bool, err error)) {
	v.background(replica.Move, uint64(c)*placement.ChunkSize, placement.ChunkSize, func(m placement.Mask, err error) { done(m != 0, err) })
}

// Erase erases blocks in the child epoch of a merge and frees their space. The parent epoch must already have
// them.
func (v *Volume) Erase(off uint64, n int, done func(error)) {
	v.background(replica.Erase, off, n, func(_ placement.Mask, err error) { done(err) })
}

// MoveSeals copies the blocks' seals from the child epoch of a merge to the parent. done receives the blocks
// whose seals the parent is known to have. The caller must copy the data of the other blocks.
func (v *Volume) MoveSeals(off uint64, n int, done func(moved placement.Mask, err error)) {
	v.background(replica.MoveSeals, off, n, func(_ placement.Mask, err error) {
		if err != nil {
			done(0, err)
			return
		}
		// a reply lists only the seals that the parent had before the op, so repeat the op to get the result
		v.background(replica.MoveSeals, off, n, done)
	})
}

// Lose marks blocks of a merge or a copy as lost. Reading them returns a MediumError until they are
// rewritten.
func (v *Volume) Lose(off uint64, n int, done func(error)) {
	v.background(replica.Lose, off, n, func(_ placement.Mask, err error) { done(err) })
}

// WriteIfLost writes the first run of blocks within the range of data that cannot be read, and passes to done the blocks that need
// not be offered again (see replica.Op.IfLost and replica.Op.IfAbsent).
// The check and the write are atomic. off must be a multiple of 4 KiB. All nodes must have change.LastingRepairs.
func (v *Volume) WriteIfLost(off uint64, data []byte, ifAbsent bool, done func(settled placement.Mask, err error)) {
	if off%placement.BlockSize != 0 || len(data) == 0 || spansOf(off, uint64(len(data))) != 1 {
		done(0, syscall.EINVAL)
		return
	}
	vec, loan, err := v.Reserve(off, len(data))
	if err != nil {
		done(0, err)
		return
	}
	copy(vec[0], data)
	p := loan.(*writeOp).ops[0]
	p.IfLost, p.IfAbsent = true, ifAbsent
	v.Write(loan, true, func(err error) {
		if err != nil { // p may still be in use by a node
			done(0, err)
			return
		}
		done(p.Bad, nil)
	})
}

// LoseIfAbsent is like WriteIfLost with ifAbsent, but marks the blocks as lost.
func (v *Volume) LoseIfAbsent(off uint64, n int, done func(settled placement.Mask, err error)) {
	v.backgroundIf(true, replica.Lose, off, n, done)
}

func (v *Volume) background(kind replica.OpKind, off uint64, n int, done func(placement.Mask, error)) {
	v.backgroundIf(false, kind, off, n, done)
}

func (v *Volume) backgroundIf(absent bool, kind replica.OpKind, off uint64, n int, done func(placement.Mask, error)) {
	st := v.state.Load()
	err := v.checkWrite(st, off, uint64(n))
	if err == nil && (n <= 0 || spansOf(off, uint64(n)) != 1) {
		err = syscall.EINVAL
	}
	if err == nil && !v.commands.begin() {
		err = ErrClosed
	}
	if err != nil {
		done(0, err)
		return
	}
	op := v.newWriteOp(off, n)
	p := v.newChunkOp(op, kind, spanAt(off, uint64(n)))
	p.IfLost, p.IfAbsent = absent, absent
	p.slot, op.ops = 0, append(op.ops, p)
	op.done = func(err error) {
		if err != nil { // p may still be in use by a node
			done(0, err)
			return
		}
		done(p.Bad, nil)
	}
	op.start(st, Unconditional, false)
}
