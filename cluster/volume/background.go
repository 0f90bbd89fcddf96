package volume

import (
	"syscall"

	"petal/cluster/replica"
	"petal/placement"
)

// The operations of this file are for folds and copies (docs/internals/protocol.md, Folding). Each concerns the blocks that
// n bytes at off touch, which must lie in one chunk. They are durable when done gets no error, and all servers
// must have release 4.

// Erase erases blocks at the child of a fold and frees their space. The parent must have them.
func (v *Volume) Erase(off uint64, n int, done func(error)) {
	v.background(replica.Erase, off, n, func(_ placement.Mask, err error) { done(err) })
}

// MoveSeals gives the parent of a fold the seals that blocks have at the child. done gets the blocks of the chunk
// for which the parent is known to have them. The others have to be copied.
func (v *Volume) MoveSeals(off uint64, n int, done func(moved placement.Mask, err error)) {
	v.background(replica.MoveSeals, off, n, func(_ placement.Mask, err error) {
		if err != nil {
			done(0, err)
			return
		}
		v.background(replica.MoveSeals, off, n, done) // a reply lists only the seals that the parent had already
	})
}

// Lose marks blocks of a fold or a copy as lost. Reading them is a MediumError until they are written.
func (v *Volume) Lose(off uint64, n int, done func(error)) {
	v.background(replica.Lose, off, n, func(_ placement.Mask, err error) { done(err) })
}

func (v *Volume) background(kind replica.OpKind, off uint64, n int, done func(placement.Mask, error)) {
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
	p.slot, op.ops = 0, append(op.ops, p)
	op.done = func(err error) {
		if err != nil { // a server may still have p
			done(0, err)
			return
		}
		done(p.Bad, nil)
	}
	op.start(st, false)
}
