package replica

import (
	"encoding/binary"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
)

// In a link with three copies, a sync point carries more than the blocks that the receiver lacks (R9). It
// also hands over the bucket's history (brick.History) and the marks for the other members that are out of
// sync, so that the receiver can let those members rejoin if it becomes the head. The messages that carry the
// history and the marks precede the sync point, and the receiver writes them to its journal in order of arrival.
// They are therefore durable by the time the sync point is durable. Their bodies are:
//
//	LinkControl, codeHistory   from u64, then ver u64 and seq u64 of each version's last record
//	LinkControl, codeMarks     members u8, then marks as in wire.Missing
//	LinkControl, codeKeep      marks as in wire.Missing: the blocks that the receiver keeps although
//	                           the sync point marks all its blocks as missing

// handOver sends the history and marks that accompany a sync point. The mutex is not held.
func (l *linkMember) handOver(e *link.Effect, rest unsent) bool {
	l.lock()
	out := l.slots() &^ l.m.Config().InSync &^ placement.Members(0).With(e.Member)
	blank := l.m.Config().Blank
	l.unlockAndRun()
	if !l.sendHistory(e, codeHistory) || out&^blank != 0 && !l.sendOpeningList(e) {
		return false
	}
	for ; out != 0; out = out.Without(out.First()) {
		var err error
		marks, early := rest[out.First()]
		if !early {
			marks, err = l.marksSince(0, placement.Key{}, out.First(), e.Bucket, nil)
		}
		if err != nil || !l.sendParts(e, codeMarks, []byte{byte(placement.Members(0).With(out.First()))}, marks) {
			return false
		}
	}
	return true
}

func (l *linkMember) sendHistory(e *link.Effect, code uint8) bool {
	h := l.store.History(l.id, e.Bucket)
	l.lock()
	defer l.unlockAndRun()
	for _, t := range l.tasks {
		// While the link opens, records may be in doubt here. Those that a later version follows were committed when that version opened.
		if t != nil && t.rec.Bucket == e.Bucket && t.rec.Ver < e.Stamp.Ver {
			h.Add(t.rec.Stamp())
		}
	}
	le := binary.LittleEndian
	l.body = le.AppendUint64(l.body[:0], h.From)
	for _, s := range h.Ends {
		l.body = le.AppendUint64(le.AppendUint64(l.body, s.Ver), s.Seq)
	}
	return l.sendControl(e, code)
}

// sendParts sends marks in as many messages as they need. Each body begins with the prefix. The mutex is not held.
func (l *linkMember) sendParts(e *link.Effect, code uint8, prefix []byte, marks []brick.Mark) bool {
	for part := range slices.Chunk(marks, marksMax) {
		l.lock()
		l.body = appendMarks(append(l.body[:0], prefix...), part)
		sent := l.sendControl(e, code)
		l.unlockAndRun()
		if !sent {
			return false
		}
	}
	return true
}

// sendControl sends l.body. The mutex is held.
func (l *linkMember) sendControl(e *link.Effect, code uint8) bool {
	m := &l.msg
	*m = wire.Message{Kind: wire.LinkControl, Link: l.id, Ver: e.Ver, Bucket: e.Bucket, Code: code, Data: m.Data[:0], Body: l.body}
	return l.sendTo(e.Member, m)
}

// acceptsHandover reports whether to accept data that accompanies a sync point. It also accepts a message
// from an earlier attempt to rejoin, as long as the link version is the same. The content of such a message
// is still true, or at worst marks too many blocks. The mutex is held.
func (l *linkMember) acceptsHandover(from placement.Member, m *wire.Message) bool {
	c := l.m.Config()
	if l.closed {
		return false
	}
	switch l.m.State() {
	case link.Leaving, link.Out:
		return m.Ver == l.ver && from == c.Head
	case link.Opening:
		return m.Ver == l.ver && c.InSync.Has(from)
	}
	return false
}

// receiveHistory handles the message from sendHistory.
func (l *linkMember) receiveHistory(from placement.Member, m *wire.Message) {
	const most = 256 // far more than a brick keeps
	if len(m.Body)%16 != 8 || len(m.Body) > 16*most || m.Bucket >= placement.Buckets {
		return
	}
	le := binary.LittleEndian
	h := brick.History{From: le.Uint64(m.Body)}
	for b := m.Body[8:]; len(b) > 0; b = b[16:] {
		s := placement.Stamp{Ver: le.Uint64(b), Seq: le.Uint64(b[8:])}
		if n := len(h.Ends); s.Ver > m.Ver || s.Seq == 0 || s.Ver == 0 || n > 0 && s.Ver <= h.Ends[n-1].Ver {
			return
		}
		h.Ends = append(h.Ends, s)
	}
	l.lock()
	defer l.unlockAndRun()
	if !l.acceptsHandover(from, m) {
		return
	}
	if l.checkDiverged(h, m.Bucket); l.diverged != nil {
		return // joining the histories would hide the difference from the next attempt
	}
	if m.Code == codeCompare {
		if l.compared == nil {
			l.compared = map[placement.Bucket]bool{}
		}
		l.compared[m.Bucket] = true
		return
	}
	delete(l.keepBlocks, m.Bucket) // the history is the first message of a sync point, so any older list is obsolete
	l.store.AddHistory(l.id, m.Bucket, h)
}

// checkDiverged sets l.diverged if this member is returning with committed records that the head's history of a bucket lacks (R14).
// Normally a member in sync has then lost these records without noticing, and has continued alone. The mutex is held.
func (l *linkMember) checkDiverged(head brick.History, b placement.Bucket) {
	if c := l.m.Config(); l.diverged != nil || (c.InSync | c.Blank).Has(l.self) || !change.DivergedCopies.In(l.s.view.Load().release) {
		return
	}
	last, lacks := head.Lacks(l.store.History(l.id, b), l.ver)
	if !lacks {
		return
	}
	// If a later version began to open, this member may have got a list of blocks, which commits records that a third member lacks. Unless the
	// link then opened, these records were never acknowledged, and the listed blocks were still missing when this member fell out of sync.
	unopened := last.Ver < l.store.Super().Links[l.id].Ver && l.leftFilling
	l.diverged = &Proposal{Kind: Diverged, Link: l.id, Member: l.self, By: l.self, Ver: l.ver, Lost: !unopened}
}

// keepMax limits the marks in keepBlocks for one bucket. Each takes 32 bytes.
const keepMax = 1 << 20

// receiveKeep handles a list of blocks that the sender is missing. This member keeps its own data for them, because it cannot copy them.
func (l *linkMember) receiveKeep(from placement.Member, m *wire.Message) {
	marks, ok := parseMarks(m, 0)
	l.lock()
	if ok && l.acceptsHandover(from, m) && len(l.keepBlocks[m.Bucket])+len(marks) <= keepMax {
		if l.keepBlocks == nil {
			l.keepBlocks = map[placement.Bucket][]brick.Mark{}
		}
		l.keepBlocks[m.Bucket] = append(l.keepBlocks[m.Bucket], marks...)
	}
	l.unlockAndRun()
}

// receiveMarks handles the marks that handOver sends for another member.
func (l *linkMember) receiveMarks(from placement.Member, m *wire.Message) {
	marks, ok := parseMarks(m, 1)
	if !ok {
		return
	}
	l.lock()
	who := placement.Members(m.Body[0]) & l.slots()
	who &^= l.m.Config().InSync.With(l.self)
	if who != 0 && l.acceptsHandover(from, m) {
		l.store.AddMarks(l.id, who, marks, l.ver, func(err error) {
			if err != nil {
				l.runLocked(func() { l.fail(err) })
			}
		})
	}
	l.unlockAndRun()
}

func appendMarks(b []byte, marks []brick.Mark) []byte {
	for _, x := range marks {
		b = wire.AppendMark(b, wire.Mark{Key: x.Key, Mask: x.Mask})
	}
	return b
}

// parseMarks decodes the marks that follow the first skip bytes of a message's body. It returns false if they
// are invalid.
func parseMarks(m *wire.Message, skip int) (marks []brick.Mark, ok bool) {
	if len(m.Body) < skip {
		return nil, false
	}
	ok = true
	err := wire.ParseMarks(m.Body[skip:], func(x wire.Mark) bool {
		marks = append(marks, brick.Mark{Key: x.Key, Bucket: m.Bucket, Mask: x.Mask})
		ok = placement.BucketOf(x.Key.Family.Disks(), x.Key.Chunk) == m.Bucket && len(marks) <= marksMax
		return ok
	})
	return marks, ok && err == nil
}

// resendAfter is the minimum interval between two requests of askResend.
const resendAfter = 50 * time.Millisecond

// askResend asks the head to resend the unacknowledged records (R3), after one of them arrived damaged. The
// request is a Summary, because the head of an open link responds to a Summary by resending. Without the
// request, the head would wait in vain for the acknowledgement, and would then ask for this member's
// exclusion.
func (l *linkMember) askResend(from placement.Member) {
	l.lock()
	defer l.unlockAndRun()
	now := l.s.now()
	if l.m.State() != link.Open || l.m.Config().Head != from || l.resendAsked != 0 && now-l.resendAsked < resendAfter {
		return
	}
	l.resendAsked = now
	l.sendTo(from, l.message(&link.Msg{Kind: link.MsgSummary, Ver: l.ver, First: true, Last: true}))
}

// findCommon sets e.Common to the last record that this member shares with the rejoining member. It looks the
// record up in the bucket's history (brick.History), because the state machine does not know which record that
// is.
//
// If the history does not reach back far enough, the rejoining member will discard its whole tail. That is
// unsafe if blocks of the bucket are missing here, because the tail may hold their last copy. findCommon
// returns false in that case. The mutex is not held.
func (l *linkMember) findCommon(e *link.Effect) bool {
	h := l.store.History(l.id, e.Bucket)
	common, ok := h.Common(e.Prev)
	if e.Common = common; ok {
		return true
	}
	lack, err := l.store.Missing(l.id, brick.Mark{Bucket: e.Bucket}, make([]brick.Mark, 0, 1))
	return err == nil && (len(lack) == 0 || lack[0].Bucket != e.Bucket)
}
