package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// earlyCopy is the member's side of earlyMarks. The member stores the marks. If it is blank and they fill more than a page, it copies
// the marked blocks while the head is still listing. Such a copy stays current because the head marks a block again after each write,
// and backfill drops a reply that it requested before the block's last mark. The member's mutex guards all fields.
type earlyCopy struct {
	heard   brick.BucketSet // the buckets for which marks have arrived
	begun   bool            // backfill may run
	spoiled bool            // the head has started over since, so the copied blocks may be outdated

	// parked holds the marks of chunks that have a record in doubt here, until the sync point decides that record. The brick could not
	// destage such a mark, and so could not trim its journal for as long as the head is listing.
	parked map[placement.Bucket][]brick.Mark

	hiding *hiding // nil unless the head has asked for it
}

// copiesEarly reports whether this member copies blocks although it is blank. The mutex is held.
func (l *linkMember) copiesEarly() bool {
	return l.early.begun && !l.early.spoiled && l.m.Config().Blank.Has(l.self)
}

// startsOver reports whether the member must not join with the data that it has. It then proposes a new version in which it is blank, and which
// discards the data in small pieces. Marking the data as missing instead would need a scan in the connection's reader. The mutex is held.
func (l *linkMember) startsOver() bool {
	var p Proposal
	switch {
	case l.diverged != nil:
		p = *l.diverged
	case l.early.spoiled && l.m.Config().Blank.Has(l.self): // an accepted loss can put a blank member in sync
		p = Proposal{Kind: Reopen, Link: l.id, Member: l.self, By: l.self, Ver: l.ver}
	default:
		return false
	}
	l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(p) })
	return true
}

// receiveEarlyMarks stores a list that the head has sent to this member. With the first part of a
// bucket's list, a blank member also marks all of its own blocks of the bucket as missing.
func (l *linkMember) receiveEarlyMarks(from placement.Member, m *wire.Message) {
	marks, ok := parseMarks(m, 0)
	first := m.Index == 1
	l.lock()
	if ok = ok && l.acceptsHandover(from, m); ok {
		l.early.spoiled = l.early.spoiled || first && l.early.begun && l.early.heard.Has(m.Bucket)
		l.early.heard.Add(m.Bucket)
		ok = !l.startsOver()
	}
	l.unlockAndRun()
	if !ok {
		return
	}
	var own []brick.Mark
	var err error
	if first && len(l.store.History(l.id, m.Bucket).Ends) > 0 { // otherwise the bucket is empty, or the member starts over
		own, err = l.ownBlocks(m.Bucket, nil)
	}
	l.lock()
	defer l.unlockAndRun()
	if err != nil {
		l.fail(err) // before the next message, so that no sync point is accepted
	} else if l.acceptsHandover(from, m) {
		l.addMissing(m.Bucket, slices.DeleteFunc(append(marks, own...), l.parkMark))
	}
}

// parkMark adds a mark to earlyCopy.parked if it must wait, and reports whether it has done so. The mutex is held.
func (l *linkMember) parkMark(m brick.Mark) bool {
	if !l.inDoubt(m.Key, placement.Full) {
		return false
	}
	l.early.park(m)
	return true
}

func (x *earlyCopy) park(m brick.Mark) {
	if x.parked == nil {
		x.parked = map[placement.Bucket][]brick.Mark{}
	}
	x.parked[m.Bucket] = mergeMarks(append(x.parked[m.Bucket], m))
}

// hasRoom reports whether this member's brick can take more marks. The mutex is not held.
func (l *linkMember) hasRoom() bool { return l.store.Stats().PendingMissing < pendingMarksMax }

// answerRoom tells the head if this member's brick can take more marks. The question shows that the link is large, so copying begins.
func (l *linkMember) answerRoom(from placement.Member, m *wire.Message) {
	room := l.hasRoom()
	l.lock()
	defer l.unlockAndRun()
	if !l.acceptsHandover(from, m) || l.startsOver() {
		return
	}
	if l.body = l.body[:0]; room {
		l.sendEarly(from, codeHasRoom, 0, m.Index)
	}
	l.early.begun = true
	l.backfill.wake()
}
