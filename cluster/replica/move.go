package replica

import (
	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// prepareMove makes the task's record a move of its chunk, which each member performs on its own map
// (docs/internals/protocol.md, Merging). If the record is ready, prepareMove sets op.Bad to all blocks. If the
// blocks must be copied instead, op.Bad stays empty.
//
// A move carries no data, but like any record it makes the blocks obsolete on a member that is out of sync. That
// member may have the only good copy of a block, which the move would then hide. A move is therefore allowed only
// while every member is in sync and complete.
//
// A chunk with seals is not moved either; the merge uses MoveSeals for it. The records of MoveSeals list
// their seals, so a tally that is running at the same time sees them (see WatchSeals).
func (t *task) prepareMove() wire.Status {
	l, r := t.l, t.rec
	l.lock()
	st := l.mayServe(t.s.now(), true)
	complete := l.m.Config().InSync == l.slots() && l.filling == 0
	t.watch = l.watch(r.Key.Family)
	l.unlockAndRun()
	switch {
	case st != wire.OK || !complete:
		return st
	case t.op.mask() != placement.Full:
		return wire.Invalid
	case l.store.Stats().PendingMoves >= brick.MovesMax:
		return wire.NoSpace
	}
	var child brick.Sums
	if err := l.store.Sums(t.childKey(), &child); err != nil {
		return t.s.statusOf(err)
	}
	if r.Mask = child.Valid | child.Zero; r.Mask != 0 && child.Missing|child.Seals.Mask == 0 {
		r.Kind, r.Child, t.op.Bad = brick.Move, t.childKey().Node, placement.Full
	}
	return wire.OK
}

// isMove reports whether the task has the record of a move. t may be nil.
func (t *task) isMove() bool { return t != nil && t.rec.Kind == brick.Move }

// childGone reports whether the child epoch, which a move empties, has been dropped from the cluster state. If so,
// the move must not be repeated on a member that has lost the move's record, because that member may since have
// freed the child's blocks.
func (v *view) childGone(move *brick.Record) bool {
	if v.state == nil {
		return false
	}
	f := v.state.Family(move.Key.Family)
	return f != nil && move.Child < f.NextEpoch && !f.Keeps(move.Child)
}

// hideIfMerged handles a move that this member receives while the link opens. If the child epoch has already
// been dropped, the move finds no blocks to transfer, and would leave outdated data in the parent.
// hideIfMerged therefore records the parent's blocks as missing.
//
// This happens only if the sender has an older cluster state than this node. Otherwise sendRange sends a list
// of blocks instead of the move. The mutex is held.
func (l *linkMember) hideIfMerged(r *brick.Record) {
	if l.s.view.Load().childGone(r) {
		l.addMissing(r.Bucket, changedBy(r)[:1])
	}
}
