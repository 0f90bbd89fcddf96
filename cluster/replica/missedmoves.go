package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// A move does not read its blocks. If a member fails while one is in flight, that member may have the only good copy of a
// block, which its sync point would declare obsolete. The head therefore reads such chunks first, and repairs them from the
// rejoining member. See docs/internals/protocol.md, Why a move needs complete members.

// missedMove is a move that was in flight when a member fell out of sync.
type missedMove struct {
	key   placement.Key // in the parent
	child placement.Epoch
	mask  placement.Mask
}

// noteMissedMove remembers a move, and forgets those whose merges have ended. The mutex is held.
func (l *linkMember) noteMissedMove(r *brick.Record) {
	v, move := l.s.view.Load(), missedMove{r.Key, r.Child, r.Mask}
	over := func(x missedMove) bool { return x == move || !v.merging(x.key, x.child) }
	l.missedMoves = append(slices.DeleteFunc(l.missedMoves, over), move)
}

// merging reports whether the epoch of a key still has the given child. Until the merge ends, a read of both epochs has the same
// result before and after a move.
func (v *view) merging(parent placement.Key, child placement.Epoch) bool {
	if v.state == nil {
		return false
	}
	f := v.state.Family(parent.Family)
	return f != nil && f.Keeps(child) && f.Epoch(child).Parent == parent.Node
}

// verifyMissedMoves verifies the missed moves in the bucket of a sync point, and then calls done without the mutex.
// The mutex is held.
func (l *linkMember) verifyMissedMoves(e *link.Effect, done func()) {
	for _, x := range l.missedMoves {
		if placement.BucketOf(x.key.Family, x.key.Chunk) == e.Bucket && !e.Blank && l.s.view.Load().merging(x.key, x.child) {
			then := done
			done = func() { l.verifyMove(x, e, then) }
		}
	}
	l.afterUnlock = append(l.afterUnlock, done)
}

// verifyMove reads the blocks of a move, and repairs the bad ones from the member that is rejoining.
func (l *linkMember) verifyMove(x missedMove, e *link.Effect, done func()) {
	op := &brick.ReadOp{Family: x.key.Family, Lineage: []placement.Epoch{x.key.Node}, Chunk: x.key.Chunk, Count: placement.BlocksPerChunk, Raw: true}
	op.Done = func(*brick.ReadOp) {
		bad, _ := op.Bad() // any other error means that the brick has failed, which stops this member
		op.Bufs.Release()
		l.runLocked(func() {
			l.repairs++
			r := &repair{l: l, key: x.key, child: x.child, bad: bad & x.mask, toAsk: placement.Members(0).With(e.Member),
				watch: l.watch(x.key.Family), ver: e.Ver, done: done}
			r.next()
		})
	}
	l.store.Read(op)
}
