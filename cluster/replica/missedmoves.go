package replica

import (
	"maps"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/times"
	"petal/placement"
)

// A move does not read its blocks. If a member fails while one is in flight, that member may have the only good copy of a
// block, which its sync point would declare obsolete. The head therefore reads such chunks first, and repairs them from the
// rejoining member. See docs/internals/protocol.md, Why a move needs complete members.
//
// The survivors record a missed move as a second pair of marks, under a family that holds no chunks. These notes are
// durable, are handed over and are dropped like all marks, and come last in the list of their bucket.

// missedMove is a move that was in flight when a member fell out of sync.
type missedMove struct {
	key   placement.Key // in the parent
	child placement.Epoch
	mask  placement.Mask
}

// notesOf returns the notes for a member that may have missed a record. Only a move has any.
func (v *view) notesOf(r *brick.Record) (notes []brick.Mark) {
	if r.Kind == brick.Move && change.MissedMoves.In(v.release) {
		notes = changedBy(r)
	}
	for i := range notes {
		notes[i].Key.Family = r.Key.Family.Seals()
	}
	return notes
}

// noteReceivedMove stores the notes for a move that has arrived while the link opens, and already names absent members. They
// precede the move in the journal. The mutex is held.
func (l *linkMember) noteReceivedMove(r *brick.Record) {
	if r.Excluded != 0 {
		l.store.AddMarks(l.id, r.Excluded, l.s.view.Load().notesOf(r), l.ver, func(error) {}) // an error fails the move too
	}
}

// notesMove reports whether a mark is the note of a missed move, and names no missing blocks.
func notesMove(m brick.Mark) bool { return m.Key.Family > placement.MaxFamily }

// missedMoves returns the moves of a bucket that a member has missed, unless their merges have ended. It may block on the drive.
func (l *linkMember) missedMoves(of placement.Member, bucket placement.Bucket) (moves []missedMove, err error) {
	notes, err := l.marksSince(0, placement.Key{Family: placement.MaxFamily + 1}, of, bucket, nil)
	for i := 1; i < len(notes); i++ {
		child, parent := notes[i-1].Key, notes[i].Key
		x := missedMove{parent, child.Node, notes[i].Mask}
		x.key.Family = parent.Family.Disks()
		if child.Family == parent.Family && child.Chunk == parent.Chunk && l.s.view.Load().merging(x.key, x.child) {
			moves = append(moves, x)
		}
	}
	return moves, err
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

// MissedMoves can be the argument "since" of Mapped, for a merge that empties its child. Mapped then lists the blocks of the moves that
// an absent member has missed. It needs change.MissedMoves.
const MissedMoves placement.Epoch = 1 << 30

// listMissedMoves is Mapped with MissedMoves, for the links on this brick.
func (b *ledBrick) listMissedMoves(d *diskView, from placement.Key, last placement.Chunk) (list []MappedChunk, _ error) {
	found := map[placement.Chunk]placement.Mask{}
	for bucket := range placement.Bucket(placement.Buckets) {
		l := d.member(bucket)
		if l == nil || !b.buckets.Has(bucket) {
			continue
		}
		l.lock()
		absent := l.slots() &^ (l.m.Config().InSync | l.m.Config().Blank)
		l.unlockAndRun()
		for ; absent != 0; absent = absent.Without(absent.First()) {
			moves, err := l.missedMoves(absent.First(), bucket)
			if err != nil {
				return nil, err
			}
			for _, x := range moves {
				if x.key.Family == from.Family && x.key.Node == d.into && from.Chunk <= x.key.Chunk && x.key.Chunk <= last {
					found[x.key.Chunk] |= x.mask
				}
			}
		}
	}
	for _, c := range slices.Sorted(maps.Keys(found)) {
		list = append(list, MappedChunk{c, found[c]})
	}
	return list, nil
}

// verifyMissedMoves verifies the missed moves in the bucket of a sync point, and then calls done. It does not call done if a bad block
// may be repaired by a later attempt; the join then times out. The worker calls both functions.
func (l *linkMember) verifyMissedMoves(e *link.Effect, done func()) {
	if e.Blank { // the member has no copy that could repair anything
		done()
		return
	}
	moves, err := l.missedMoves(e.Member, e.Bucket)
	if err != nil {
		return // the brick has failed, which stops this member
	}
	for _, x := range moves {
		then := done
		done = func() { l.verifyMove(x, e, then) }
	}
	done()
}

// verifyMove reads the blocks of a move, and repairs the bad ones from the other members, including the one that is rejoining.
func (l *linkMember) verifyMove(x missedMove, e *link.Effect, done func()) {
	r := &repair{l: l, key: x.key, child: x.child, ver: e.Ver}
	r.done = func() {
		l.runLocked(func() {
			if r.current() && (r.bad == 0 || !r.interrupted || l.givesUp(x)) {
				l.worker.add(done)
			}
		})
	}
	op := rawRead(x.key)
	op.Done = func(*brick.ReadOp) {
		bad, err := op.Bad()
		if op.Bufs.Release(); err != nil {
			return // the brick has failed, which stops this member
		}
		r.bad = bad & x.mask
		l.runLocked(func() { r.start(l.sources().With(e.Member)) })
	}
	l.store.Read(op)
}

// failingRepair is the history of the interrupted repairs of a missed move.
type failingRepair struct {
	times.Outage
	last time.Duration // of the latest attempt
}

// givesUp records that the repair of a move was interrupted, and reports whether that has gone on for Times.GiveUp. The time starts
// over after a pause in the attempts, because the member has then been away. The mutex is held.
func (l *linkMember) givesUp(x missedMove) bool {
	f, now, t := l.failingRepairs[x.key], l.s.now(), l.s.c.Times.Current()
	if now-f.last > t.GiveUp()/4 {
		f = failingRepair{}
	}
	f.last = now
	passing := f.Passing(true, now, t)
	if l.failingRepairs == nil {
		l.failingRepairs = map[placement.Key]failingRepair{}
	}
	if l.failingRepairs[x.key] = f; !passing {
		l.s.c.Log.Error("some damaged blocks are given up, because the returning copy stays unreadable too", "link", l.id, "chunk", x.key.Chunk)
	}
	return !passing
}
