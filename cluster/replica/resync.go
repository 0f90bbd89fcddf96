package replica

import (
	"encoding/binary"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// marksMax is how many marks go into one message and one record of the brick.
const marksMax = 4096

// addMarks makes it durable that members lack a record although the record's own journal entry does
// not say so (R7, R8).
func (l *linkMember) addMarks(r link.Record, members placement.Members) {
	rec := l.tasks[r.Ref-1].rec
	l.store.AddMarks(l.id, members, []brick.Mark{markOf(rec)}, l.ver, func(err error) {
		if err != nil {
			return // the brick has failed; so will the record's link
		}
		l.postEvent(link.Event{Kind: link.EventMarked, Rec: r})
	})
}

func markOf(r *brick.Record) brick.Mark {
	return brick.Mark{Key: r.Key, Bucket: r.Bucket, Mask: r.Mask}
}

// discardTail gives up the records in doubt of a member that was excluded (R9), the last of a
// bucket first, and tells the machine of each. The mutex is held.
func (l *linkMember) discardTail(tail []link.Record) {
	for i := len(tail) - 1; i >= 0; i-- {
		r := tail[i]
		t := l.removeTask(r.Ref)
		l.store.Abandon(t.rec, func(err error) {
			l.runLocked(func() {
				t.result = wire.NotReady // the others may have committed it
				l.finished.push(t)
				if err == nil {
					l.step(&link.Event{Kind: link.EventDiscarded, Rec: r})
				}
			})
		})
	}
}

// sendSyncPoint sends a member the sync point of a bucket, with what the member lacks of it (R9):
// the blocks that are marked for it, and those of the records that it had and has lost. It sends a
// list of everything if what the member has is unknown and the marks may be incomplete, or if the
// member's data are invalid. No record of the bucket is in flight, and none is admitted until
// the machine hears that the sync point is sent.
func (l *linkMember) sendSyncPoint(e link.Effect) {
	var marks []brick.Mark
	known := !e.All
	if till, ok := l.lastUnmarked(&e); e.All && ok {
		known, e.Till = true, till
	}
	if known && e.Prev.Before(e.Till) {
		known = l.store.history.since(l.id.GMap, e.Bucket, e.Prev, e.Till, func(p *committedRecord) {
			marks = append(marks, brick.Mark{Key: p.key, Bucket: p.bucket, Mask: p.mask})
		})
	}
	how := scopeMarked
	switch {
	case l.m.Config().Blank.Has(e.Member):
		if how = scopeAll; l.earlyMarks != nil {
			if since, ok := l.earlyMarks.since(&e); ok {
				marks, how = since, scopeRecent
			}
		}
	case !known:
		how = scopeHeld
	}
	// First it becomes durable that all these records are committed here. Otherwise
	// they could be taken for a tail after a crash, and be given up in favour of the
	// very member that has to get them.
	l.store.AddMissing(l.id, e.Bucket, nil, e.Stamp, func(err error) {
		if err == nil {
			l.runLocked(func() { l.afterUnlock = append(l.afterUnlock, func() { l.finishSyncPoint(&e, marks, how) }) })
		}
	})
}

// copyScope is how much a sync point tells a member to copy. Each value includes the ones before.
type copyScope uint8

const (
	scopeRecent copyScope = iota // the blocks of the records that sendSyncPoint has found
	scopeMarked                  // the blocks that are marked for the member
	scopeHeld                    // all blocks that are here, because it is not known what the member has lost
	scopeAll                     // also the blocks that are missing here, because the member's data are invalid (R14)
)

// finishSyncPoint completes the marks of a sync point and sends them. The mutex is not held,
// because the map may have to be read.
func (l *linkMember) finishSyncPoint(e *link.Effect, marks []brick.Mark, how copyScope) {
	var keep []brick.Mark
	var err error
	if how != scopeRecent {
		marks, err = l.marksOf(e.Member, e.Bucket, marks)
	}
	if err == nil && how > scopeMarked {
		marks, keep, err = l.allBlocks(e.Bucket, how == scopeAll, marks)
	}
	if err == nil && e.All && (how == scopeMarked || how == scopeHeld) && !l.findCommon(e) {
		l.s.c.Log.Warn("a member cannot rejoin yet because the records that it shares with the head are unknown", "link", l.id, "bucket", e.Bucket, "member", e.Member)
		return // the join will be given up
	}
	if err != nil {
		return
	}
	l.recordJoin(e.Ver, func() {
		if l.handOver(e) && l.sendKeep(e, keep) && l.sendMarks(e, marks, how > scopeMarked) {
			l.postEvent(link.Event{Kind: link.EventSyncPointSent, Member: e.Member, Bucket: e.Bucket, Session: e.Session})
		}
	})
}

// marksOf appends the marks that the brick has of a bucket for a member.
func (l *linkMember) marksOf(to placement.Member, bucket placement.Bucket, marks []brick.Mark) ([]brick.Mark, error) {
	var from placement.Key
	dst := make([]brick.Mark, 0, 256)
	for {
		got, err := l.store.Marks(l.id, to, bucket, from, dst[:0])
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

// allBlocks appends all blocks of the chunks of a bucket that this node has anything of. With
// missing they include the blocks that are missing here. Otherwise it returns those in keep, except
// for blocks that are already in marks: the member has to keep what it has of them.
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

// ownBlocks returns all that this node has of a bucket, except for the blocks that it has to
// keep. The head that sends a list may have nothing left of these chunks that would name them.
func (l *linkMember) ownBlocks(bucket placement.Bucket, keep []brick.Mark) (marks []brick.Mark, err error) {
	kept := map[placement.Key]placement.Mask{}
	for _, m := range keep {
		kept[m.Key] |= m.Mask
	}
	all, _, err := l.allBlocks(bucket, true, nil)
	for _, m := range all {
		if m.Mask &^= kept[m.Key]; m.Mask != 0 {
			marks = append(marks, m)
		}
	}
	return marks, err
}

// belongs reports whether a family's chunks are spread by the link's gmap.
func (s *Server) belongs(f placement.Family, id placement.LinkID) bool {
	return s.view.Load().part(f).families[f].in(id.GMap)
}

// sendMarks sends a sync point in as many parts as it needs. With whole, all that the member has of
// the bucket counts as marked.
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

// sendOps tells a member that rejoins which operations of a bucket have taken effect recently. If
// it is head when one of them is sent again, it recognizes the operation (R12). The mutex is held.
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

// learnOps takes what sendOps sent.
func (l *linkMember) learnOps(m *wire.Message) {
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

// receiveSyncPoint takes a part of the list of what this node lacks of a bucket.
func (l *linkMember) receiveSyncPoint(from placement.Member, m *wire.Message) {
	var msg link.Msg
	marks, ok := parseMarks(m, 0)
	if !ok {
		return
	}
	if m.Code&codeWhole != 0 {
		l.lock()
		keep := l.keepBlocks[m.Bucket]
		ok := l.mayLearn(from, m)
		l.unlockAndRun()
		own, err := l.ownBlocks(m.Bucket, keep)
		if !ok || err != nil {
			return // the sender will have to begin again
		}
		marks = append(marks, own...)
	}
	l.lock()
	l.parse(m, &msg)
	l.syncPointMarks = marks
	l.step(&link.Event{Kind: link.EventMessage, Member: from, Msg: &msg})
	l.syncPointMarks = nil
	l.unlockAndRun()
}

// storeSyncPoint records the marks of the current message as missing blocks.
func (l *linkMember) storeSyncPoint(e *link.Effect) { l.addMissing(e.Bucket, l.syncPointMarks) }

// addMissing records that blocks of a bucket are missing here. The mutex is held.
func (l *linkMember) addMissing(bucket placement.Bucket, marks []brick.Mark) {
	l.backfill.left = notListed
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

// commitSyncPoint makes the stamp of a sync point the bucket's last one, together with the missing
// blocks that came before: every record up to it is here, or its blocks are known to be missing.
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

// reportSyncPoints notifies the machine of finished sync points. They may have left a member in sync with missing
// blocks (R10, R11). The cluster state must record that first; otherwise this member could be kept in
// preference to the one that has the blocks, and they would be lost. So the member proposes Rejoined for
// itself, and no member serves the link until raft commits it. The mutex is held.
func (l *linkMember) reportSyncPoints() {
	if len(l.backfill.syncPoints) == 0 {
		return
	}
	if l.m.Config().InSync.Has(l.self) && !l.filling.Has(l.self) && l.store.MissingCount(l.id) > 0 {
		p := Proposal{Kind: Rejoined, Link: l.id, Member: l.self, By: l.self, Ver: l.ver}
		l.afterUnlock = append(l.afterUnlock, func() { l.s.c.Propose(p) })
		if !l.backfill.reportTimer { // the proposal may get lost
			l.backfill.reportTimer = true
			l.s.c.Clock.AfterFunc(l.s.c.Times.Renewal, func() {
				l.lock()
				if l.backfill.reportTimer = false; !l.closed {
					l.reportSyncPoints()
				}
				l.unlockAndRun()
			})
		}
		return
	}
	sealed := l.backfill.syncPoints
	l.backfill.syncPoints = nil
	for _, bucket := range sealed {
		l.step(&link.Event{Kind: link.EventSyncPointStored, Bucket: bucket})
	}
}

// dropMarks removes the marks for a member that are void.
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
	l.store.DropMarks(l.id, e.Member, e.Ver, done)
}

// bucketsOf returns a function that reports whether a bucket belongs to a link.
func (s *Server) bucketsOf(id placement.LinkID) func(placement.Bucket) bool {
	g := s.view.Load().gmaps[id.GMap]
	return func(b placement.Bucket) bool { return g != nil && g.LinkOf(b) == id }
}

// familiesOf returns the families whose chunks a link has a part of.
func (s *Server) familiesOf(id placement.LinkID) (out []placement.Family) {
	for _, p := range s.view.Load().parts {
		for f, g := range p.families {
			if g.in(id.GMap) {
				out = append(out, f)
			}
		}
	}
	slices.Sort(out)
	return out
}
