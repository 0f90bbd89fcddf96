package replica

import (
	"encoding/binary"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// marksMax is the maximum number of marks in one message or journal record.
const marksMax = 4096

// addMarks handles link.EffectMark. The given members lack a record, but the record's journal entry does not list
// them as excluded. addMarks durably marks the record's blocks for these members (R7, R8).
func (l *linkMember) addMarks(r link.Record, members placement.Members) {
	rec := l.tasks[r.Ref-1].rec
	l.store.AddMarks(l.id, members, append(l.s.view.Load().notesOf(rec), changedBy(rec)...), l.ver, func(err error) {
		if err != nil {
			return // the brick has failed, which will stop this member
		}
		l.postEvent(link.Event{Kind: link.EventMarked, Rec: r})
	})
}

// changedBy returns the blocks that a record changes.
func changedBy(r *brick.Record) []brick.Mark {
	marks := []brick.Mark{{Key: r.Key, Bucket: r.Bucket, Mask: r.Mask}}
	if r.Child != 0 {
		marks = append(marks, brick.Mark{Key: r.ChildKey(), Bucket: r.Bucket, Mask: placement.Full})
	}
	return marks
}

// discardTail abandons the records in doubt of a member that was excluded (R9), newest first, and passes
// EventDiscarded to the state machine for each. The mutex is held.
func (l *linkMember) discardTail(tail []link.Record) {
	for i := len(tail) - 1; i >= 0; i-- {
		r := tail[i]
		t := l.removeTask(r.Ref)
		l.store.Abandon(t.rec, func(err error) {
			l.runLocked(func() {
				t.result = wire.NotReady // the other members may have committed it
				l.finished.push(t)
				if err == nil {
					l.step(&link.Event{Kind: link.EventDiscarded, Rec: r})
				}
			})
		})
	}
}

// sendSyncPoint handles link.EffectSendSyncPoint (R9). The sync point normally lists the blocks that are
// marked for the rejoining member, and the blocks of the records that the member once had but has lost. It
// lists the whole bucket if the member is blank. It also does so if the head does not know which records the
// member has, because the marks may then be incomplete. The bucket has no records in flight and admits none
// until the state machine receives EventSyncPointSent.
func (l *linkMember) sendSyncPoint(e link.Effect) {
	l.joinSession = e.Session
	how, early := scopeMarked, l.earlyMarks[e.Member]
	marks, known := l.unmarkedBlocks(&e)
	if !known && early != nil && early.rejoin.parts[0].Session == e.Session {
		marks, known = early.rejoin.unmarked[e.Bucket]
	}
	blank, rest := l.m.Config().Blank.Has(e.Member), early.unsent(&e)
	var spared []brick.Mark
	if !known && rest != nil && early.toHide != nil && early.toHide.buckets.Has(e.Bucket) {
		spared, known = marksIn(e.Bucket, early.toHide.spared), true
	}
	switch {
	case rest != nil && (blank || known):
		marks, how = append(marks, rest[e.Member]...), scopeRecent
	case blank:
		how = scopeAll
	case !known && !l.mayHide(e.Member, e):
		return // the join will time out, and the next attempt waits for the check
	case !known:
		how = scopeHeld
	}
	// First store durably that the records up to e.Stamp are committed here. Otherwise this member could mistake
	// them for a tail after a crash. It would then discard them if the rejoining member, which lacks them, had
	// meanwhile become the head.
	l.storeSyncStamp(&e, func() {
		l.worker.add(func() { l.verifyMissedMoves(&e, func() { l.finishSyncPoint(&e, marks, spared, how, rest) }) })
	})
}

// unmarkedBlocks returns the blocks of a sync point's bucket that the member lacks, but that its marks may omit. The mutex is held.
func (l *linkMember) unmarkedBlocks(e *link.Effect) (marks []brick.Mark, known bool) {
	till, known := l.lastUnmarked(e)
	if !e.All {
		till, known = e.Till, true
	}
	if known && e.Prev.Before(till) {
		known = l.store.history.since(l.id.GMap, e.Bucket, e.Prev, till, func(p *committedRecord) {
			marks = append(marks, brick.Mark{Key: p.key, Bucket: p.bucket, Mask: p.mask})
		})
	}
	return marks, known
}

// stillJoining reports whether the attempt to rejoin that needs a sync point has not ended.
func (l *linkMember) stillJoining(e *link.Effect) bool {
	l.lock()
	defer l.unlockAndRun()
	return !l.closed && l.ver == e.Ver && l.joinSession == e.Session && l.m.Joining()
}

// copyScope selects the blocks that a sync point lists. Each value includes the preceding ones.
type copyScope uint8

const (
	scopeRecent copyScope = iota // the blocks of the records that sendSyncPoint has found
	scopeMarked                  // the blocks that are marked for the member
	scopeHeld                    // all blocks that this member has, because it is unknown which blocks the other member lacks
	scopeAll                     // also the blocks that are missing here, because the other member is blank (R14)
)

// finishSyncPoint collects the remaining marks of a sync point and sends it. The worker calls it.
func (l *linkMember) finishSyncPoint(e *link.Effect, marks, spared []brick.Mark, how copyScope, rest unsent) {
	if !l.stillJoining(e) {
		return
	}
	var keep []brick.Mark
	marks, err := l.appendSpared(marks, spared)
	if err == nil && (len(spared) > 0 || how == scopeHeld) {
		marks, err = l.appendOpeningList(marks, e)
	}
	if err == nil && how != scopeRecent {
		marks, err = l.marksSince(0, placement.Key{}, e.Member, e.Bucket, marks)
	}
	if marks = slices.DeleteFunc(marks, notesMove); err == nil && how > scopeMarked {
		marks, keep, err = l.allBlocks(e.Bucket, how == scopeAll, marks)
	}
	if err == nil && e.All && !l.findCommon(e) {
		l.s.c.Log.Warn("a copy of some data cannot return to service yet, because it is not known which writes it has missed",
			"link", l.id, "bucket", e.Bucket, "member", e.Member)
		return // the join will time out
	}
	if err != nil {
		return
	}
	l.recordJoin(e.Ver, func() {
		l.worker.addNext(func() { // the join would time out if it made no progress while further buckets are listed
			if l.stillJoining(e) && l.handOver(e, rest) && l.sendParts(e, codeKeep, nil, keep) && l.sendMarks(e, marks, how > scopeMarked) {
				l.postEvent(link.Event{Kind: link.EventSyncPointSent, Member: e.Member, Bucket: e.Bucket, Session: e.Session})
			}
		})
	})
}

// marksSince appends the brick's marks for one member and bucket to marks. It omits the chunks that were last marked under a link
// version below ver. It begins after a key, or at the start if the key is zero.
func (l *linkMember) marksSince(ver uint64, from placement.Key, to placement.Member, bucket placement.Bucket, marks []brick.Mark) ([]brick.Mark, error) {
	dst := make([]brick.Mark, 0, 256)
	for {
		got, err := l.store.MarksSince(ver, l.id, to, bucket, from, dst[:0])
		if err != nil {
			return nil, err
		}
		marks = append(marks, got...)
		if len(got) < cap(dst) {
			return marks, nil
		}
		from = got[len(got)-1].Key
	}
}

// allBlocks lists the bucket's chunks that exist on this brick, and appends all blocks of each chunk to
// marks.
//
// If the argument "missing" is false, allBlocks does not append the blocks that are missing here. It returns
// them in "keep", unless marks already listed them. The member that receives the lists must keep its own data
// for the blocks in "keep".
func (l *linkMember) allBlocks(bucket placement.Bucket, missing bool, marks []brick.Mark) (all, keep []brick.Mark, err error) {
	marked := map[placement.Key]placement.Mask{}
	for _, m := range marks {
		marked[m.Key] |= m.Mask
	}
	dst := make([]placement.Key, 0, 256)
	families, err := l.store.Families(nil)
	for _, f := range families {
		if !l.s.belongs(f, l.id) {
			continue
		}
		var from placement.Key
		for {
			got, err := l.store.Keys(f, bucket, from, dst[:0])
			if err != nil {
				return nil, nil, err
			}
			for _, k := range got {
				var sums brick.Sums
				if err := l.store.Sums(k, &sums); err != nil {
					return nil, nil, err
				}
				mask := placement.Full
				if !missing {
					mask &^= sums.Missing
				}
				if rest := placement.Full &^ mask &^ marked[k]; rest != 0 {
					keep = append(keep, brick.Mark{Key: k, Bucket: bucket, Mask: rest})
				}
				if mask != 0 {
					marks = append(marks, brick.Mark{Key: k, Bucket: bucket, Mask: mask})
				}
			}
			if len(got) < cap(dst) {
				break
			}
			from = got[len(got)-1]
		}
	}
	return marks, keep, err
}

// ownBlocks returns all blocks of the bucket's chunks on this brick, except those in keep. A member that
// copies a whole bucket marks these blocks as missing, in addition to the blocks in the head's list. The
// head's list alone is not enough, because it may omit a chunk that was zeroed and has left no trace on the
// head. The mutex is not held.
func (l *linkMember) ownBlocks(bucket placement.Bucket, keep []brick.Mark) (marks []brick.Mark, err error) {
	kept := map[placement.Key]placement.Mask{}
	for _, m := range keep {
		kept[m.Key] |= m.Mask
	}
	l.lock()
	tail := marksIn(bucket, l.tailChunks())
	l.unlockAndRun()
	all, _, err := l.allBlocks(bucket, true, tail)
	for _, m := range all {
		if m.Mask &^= kept[m.Key]; m.Mask != 0 {
			marks = append(marks, m)
		}
	}
	return marks, err
}

// tailChunks returns all blocks of the chunks that have records in doubt here. A sync point may commit such a record, but the brick
// does not list its chunk before that. The mutex is held.
func (l *linkMember) tailChunks() (marks []brick.Mark) {
	for _, t := range l.tasks {
		if t != nil {
			marks = append(marks, changedBy(t.rec)...)
		}
	}
	for i := range marks {
		marks[i].Mask = placement.Full
	}
	return marks
}

// belongs reports whether a family uses the link's gmap.
func (s *Server) belongs(f placement.Family, id placement.LinkID) bool {
	return s.view.Load().family(f).in(id.GMap)
}

// sendMarks sends a sync point in as many parts as it needs. If whole is set, the receiver also treats all
// its own blocks of the bucket as missing.
func (l *linkMember) sendMarks(e *link.Effect, marks []brick.Mark, whole bool) bool {
	l.lock()
	defer l.unlockAndRun()
	msg := link.Msg{Kind: link.MsgSyncPoint, Ver: e.Ver, Bucket: e.Bucket, Stamp: e.Stamp, Prev: e.Common, Session: e.Session}
	l.sendOps(e)
	for first := true; first || len(marks) > 0; first = false {
		n := min(len(marks), marksMax)
		part := marks[:n]
		marks = marks[n:]
		msg.First, msg.Last = first, len(marks) == 0
		m := l.message(&msg)
		if whole && first {
			m.Code |= codeWhole
		}
		l.body = appendMarks(l.body, part)
		m.Body = l.body
		if !l.sendTo(e.Member, m) {
			return false
		}
	}
	return true
}

// sendOps sends a rejoining member the IDs of the bucket's recent operations, so that it recognizes a resent
// operation if it becomes the head (R12). The mutex is held.
func (l *linkMember) sendOps(e *link.Effect) {
	m := &l.msg
	*m = wire.Message{Kind: wire.LinkControl, Link: l.id, Ver: e.Ver, Bucket: e.Bucket, Code: codeOps, Data: m.Data[:0]}
	l.body = l.body[:0]
	l.store.history.recentOps(l.id.GMap, e.Bucket, l.s.now(), func(id placement.OpID) {
		le := binary.LittleEndian
		l.body = le.AppendUint32(le.AppendUint32(l.body, id.Coordinator), id.Incarnation)
		l.body = le.AppendUint64(l.body, id.Number)
	})
	if m.Body = l.body; len(l.body) > 0 {
		l.sendTo(e.Member, m)
	}
}

const opSize = 16

// receiveOps handles the message from sendOps.
func (l *linkMember) receiveOps(m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if m.Ver != l.ver || len(m.Body) > opsMax*opSize {
		return
	}
	le, now := binary.LittleEndian, l.s.now()
	for b := m.Body; len(b) >= opSize; b = b[opSize:] {
		l.store.history.addKnownOp(placement.OpID{Coordinator: le.Uint32(b), Incarnation: le.Uint32(b[4:]), Number: le.Uint64(b[8:])}, now)
	}
}

// receiveSyncPoint handles one part of a sync point.
func (l *linkMember) receiveSyncPoint(from placement.Member, m *wire.Message) {
	var msg link.Msg
	marks, ok := parseMarks(m, 0)
	if !ok {
		return
	}
	if m.Code&codeWhole != 0 {
		l.lock()
		keep := l.keepBlocks[m.Bucket]
		ok := l.acceptsHandover(from, m)
		l.unlockAndRun()
		own, err := l.ownBlocks(m.Bucket, keep)
		if !ok || err != nil {
			return // the sender will have to start over
		}
		marks = append(marks, own...)
	}
	l.lock()
	defer l.unlockAndRun()
	if l.broken || l.startsOver() { // it may lack an earlier list of missing blocks
		return
	}
	l.parse(m, &msg)
	l.syncPointMarks = marks
	l.step(&link.Event{Kind: link.EventMessage, Member: from, Msg: &msg})
	l.syncPointMarks = nil
}

// storeSyncPoint records the marks of the current message as missing blocks, and the bucket's early marks that had to wait.
func (l *linkMember) storeSyncPoint(e *link.Effect) {
	l.storeOpeningList(l.syncPointMarks)
	l.addMissing(e.Bucket, append(l.syncPointMarks, l.early.parked[e.Bucket]...))
	delete(l.early.parked, e.Bucket)
	l.early.hiding = nil // it is complete, or the head has given it up
}

// addMissing records that blocks of a bucket are missing here. The mutex is held.
func (l *linkMember) addMissing(bucket placement.Bucket, marks []brick.Mark) {
	l.backfill.noteMissing(marks)
	for len(marks) > 0 {
		n := min(len(marks), marksMax)
		l.store.AddMissing(l.id, bucket, marks[:n], placement.Stamp{}, func(err error) {
			if err != nil {
				l.runLocked(func() { l.fail(err) })
			}
		})
		marks = marks[n:]
	}
}

// commitSyncPoint stores the stamp of a sync point as the bucket's last stamp, after the missing blocks.
// Every record up to that stamp is then either present or known to be missing.
func (l *linkMember) commitSyncPoint(e *link.Effect) {
	bucket := e.Bucket
	l.store.history.setFloor(l.id.GMap, bucket, e.Stamp)
	l.store.AddMissing(l.id, bucket, nil, e.Stamp, func(err error) {
		if err != nil {
			l.runLocked(func() { l.fail(err) })
			return
		}
		l.runLocked(func() {
			l.backfill.syncPoints = append(l.backfill.syncPoints, bucket)
			l.reportSyncPoints()
		})
	})
}

// reportSyncPoints notifies the state machine of stored sync points. While the link opens, a sync point may
// leave a member in sync with missing blocks (R10, R11). The cluster state must list this member as filling
// before the link serves. Otherwise the member that has the blocks could be excluded in favor of this one,
// and the blocks would be lost. So this member proposes Rejoined for itself, and delays the notification
// until raft has committed the proposal. No member serves the link until then. The mutex is held.
func (l *linkMember) reportSyncPoints() {
	if len(l.backfill.syncPoints) == 0 {
		return
	}
	if l.m.Config().InSync.Has(l.self) && !l.filling.Has(l.self) && l.store.MissingCount(l.id) > 0 {
		p := Proposal{Kind: Rejoined, Link: l.id, Member: l.self, By: l.self, Ver: l.ver}
		l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(p) })
		if !l.backfill.reportTimer { // the proposal may get lost
			l.backfill.reportTimer = true
			l.s.c.Clock.AfterFunc(l.s.c.Times.Current().Renewal, func() {
				l.lock()
				if l.backfill.reportTimer = false; !l.closed {
					l.reportSyncPoints()
				}
				l.unlockAndRun()
			})
		}
		return
	}
	stored := l.backfill.syncPoints
	l.backfill.syncPoints = nil
	for _, bucket := range stored {
		l.step(&link.Event{Kind: link.EventSyncPointStored, Bucket: bucket})
	}
}

func (l *linkMember) dropMarks(e *link.Effect) {
	done := func(err error) {
		if err == nil { // else the brick has failed
			l.postEvent(link.Event{Kind: link.EventDropped})
		}
	}
	if l.store.MarkCount(l.id, e.Member) == 0 {
		done(nil)
		return
	}
	l.failingRepairs = nil
	l.store.DropMarks(l.id, e.Member, e.Ver, done)
}

// bucketsOf returns a function that reports whether a bucket belongs to a link.
func (s *Server) bucketsOf(id placement.LinkID) func(placement.Bucket) bool {
	g := s.view.Load().gmaps[id.GMap]
	return func(b placement.Bucket) bool { return g != nil && g.LinkOf(b) == id }
}

// familiesOf returns the families that use the link's gmap.
func (s *Server) familiesOf(id placement.LinkID) (out []placement.Family) {
	for _, p := range s.view.Load().parts {
		for f, g := range p {
			if g.in(id.GMap) {
				out = append(out, f)
			}
		}
	}
	slices.Sort(out)
	return out
}
