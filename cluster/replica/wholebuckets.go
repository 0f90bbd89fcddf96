package replica

import (
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
)

// If a head does not know what a returning member has missed in a bucket, the member must copy the whole bucket (R9). Listing a large
// bucket takes longer than a join may pause, so such buckets are part of earlyMarks:
//
//	head              reads these buckets (see bucketCheck)
//	head   -> member  after the member's marks: all chunks that the head has in these buckets
//	head   -> member  asks repeatedly whether the member has hidden the rest of them
//	member            for each question, marks a page of its own chunks as missing, because a chunk
//	                  that was zeroed has left nothing on the head
//	member -> head    answers after the last page

// hidePause is the time between two of these questions, and between two looks at the check.
const hidePause = 100 * time.Millisecond

// rejoinRequest is a member's Rejoin, and what the head knew about the member when it arrived. That stays true while the request waits, because
// all later records name the member as excluded.
type rejoinRequest struct {
	parts    []link.Msg
	unmarked map[placement.Bucket][]brick.Mark // the results of unmarkedBlocks for the buckets in which they are known
	unknown  []link.Effect                     // the sync points of the other buckets, in order
}

// newRejoinRequest examines the parts of a member's Rejoin. The mutex is held.
func (l *linkMember) newRejoinRequest(member placement.Member, parts []link.Msg) rejoinRequest {
	r := rejoinRequest{parts: parts, unmarked: map[placement.Bucket][]brick.Mark{}}
	if !change.PacedMarks.In(l.s.view.Load().release) {
		return r
	}
	for _, e := range l.m.SyncPointsFor(member, parts) {
		if marks, known := l.unmarkedBlocks(&e); known {
			r.unmarked[e.Bucket] = marks
		} else {
			r.unknown = append(r.unknown, e)
		}
	}
	return r
}

// wholeBuckets lists the marks of a member, and then all chunks of some buckets.
type wholeBuckets struct {
	markSource
	marked bool // the member's marks have ended
	chunks *allChunks
}

func (x *wholeBuckets) next(dst []brick.Mark) (marks []brick.Mark, more bool, err error) {
	if x.marked {
		return x.chunks.next(dst)
	}
	marks, more, err = x.markSource.next(dst)
	x.marked = !more
	return marks, true, err
}

// chunksToHide returns the list of the buckets of some sync points. It omits a bucket that has too many chunks to spare, or in which the
// member cannot rejoin yet. It may wait for the drive.
func (l *linkMember) chunksToHide(points []link.Effect) (*allChunks, error) {
	chunks, buffer := &allChunks{l: l}, make([]brick.Mark, 0, marksMax)
	for _, e := range points {
		needed, err := l.neededFrom(e.Member, e.Bucket, buffer)
		if err != nil {
			return nil, err
		}
		if len(chunks.spared)+len(needed) < marksMax && (!e.All || l.findCommon(&e)) {
			chunks.spared = append(chunks.spared, needed...)
			chunks.buckets.Add(e.Bucket)
		}
	}
	chunks.spared = mergeMarks(chunks.spared)
	return chunks, nil
}

// neededFrom returns the chunks of a bucket of which a member may have the only good copy: those with blocks that are missing here, and
// those of its missed moves. A list of marksMax or more may be incomplete. The list is appended to dst, which has room for marksMax.
func (l *linkMember) neededFrom(member placement.Member, b placement.Bucket, dst []brick.Mark) (chunks []brick.Mark, err error) {
	moves, err := l.missedMoves(member, b)
	if err == nil {
		chunks, err = l.store.MissingInBucket(l.id, brick.Mark{Bucket: b}, dst)
	}
	for _, x := range moves {
		chunks = append(chunks, changedBy(&brick.Record{Key: x.key, Child: x.child, Bucket: b, Mask: x.mask})...)
	}
	return chunks, err
}

// appendSpared appends the blocks of spared chunks to marks, except those that are still missing here. It may wait for the drive.
func (l *linkMember) appendSpared(marks, spared []brick.Mark) ([]brick.Mark, error) {
	for _, m := range spared {
		var sums brick.Sums
		if err := l.store.Sums(m.Key, &sums); err != nil {
			return nil, err
		}
		if m.Mask = placement.Full &^ sums.Missing; m.Mask != 0 {
			marks = append(marks, m)
		}
	}
	return marks, nil
}

// askHidden is sendNext after the lists, until the member has hidden its own chunks. The mutex is held.
func (x *earlyMarks) askHidden() (pause time.Duration, over bool) {
	l := x.l
	l.body = appendMarks(append(l.body[:0], x.toHide.buckets[:]...), x.toHide.spared)
	l.sendEarly(x.member, codeAskHidden, 0, x.pass)
	x.last = false // further pages carry the hosts' writes meanwhile
	return x.yield(hidePause)
}

// receiveHidden handles the member's answer to askHidden.
func (l *linkMember) receiveHidden(from placement.Member, m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if x := l.earlyMarks[from]; x != nil && x.ver == m.Ver {
		x.hidden = m.Index
	}
}

// hiding is a member's pass over its own chunks. The member's mutex guards it, but the worker owns chunks while busy is set.
type hiding struct {
	pass       uint64 // the head's earlyMarks.pass
	chunks     allChunks
	listed     int // the number of chunks in the previous page
	busy, done bool
}

// answerHidden handles the message from askHidden.
func (l *linkMember) answerHidden(from placement.Member, m *wire.Message) {
	room := l.hasRoom()
	l.lock()
	defer l.unlockAndRun()
	if !l.acceptsHandover(from, m) {
		return
	}
	if x := l.early.hiding; x == nil || x.pass != m.Index {
		l.beginHiding(m)
	}
	switch x := l.early.hiding; {
	case x == nil || x.busy || !room:
	case x.done:
		l.body = l.body[:0]
		l.sendEarly(from, codeHidden, 0, x.pass)
	case l.s.earlyMarksRate.take(l.s.now(), x.listed) == 0:
		x.busy = true
		l.worker.add(func() { l.hidePage(x) })
	}
}

// beginHiding starts the pass for which a message asks. The mutex is held.
func (l *linkMember) beginHiding(m *wire.Message) {
	x := l.parseHiding(m)
	if l.early.hiding = x; x == nil {
		return
	}
	for _, chunk := range l.tailChunks() {
		if x.chunks.buckets.Has(chunk.Bucket) && !x.chunks.spares(chunk.Key) {
			l.early.park(chunk)
		}
	}
}

// parseHiding returns the pass for which a message asks, or nil if the message is invalid.
func (l *linkMember) parseHiding(m *wire.Message) *hiding {
	x := &hiding{pass: m.Index, chunks: allChunks{l: l, hides: true}}
	c := &x.chunks
	n := copy(c.buckets[:], m.Body)
	err := wire.ParseMarks(m.Body[n:], func(mark wire.Mark) bool {
		c.spared = append(c.spared, brick.Mark{Key: mark.Key})
		return len(c.spared) <= marksMax
	})
	if n < len(c.buckets) || err != nil || len(c.spared) > marksMax {
		return nil
	}
	for b, mine := placement.Bucket(0), l.s.bucketsOf(l.id); b < placement.Buckets; b++ {
		if c.buckets.Has(b) && !mine(b) {
			return nil
		}
	}
	return x
}

// hidePage marks the next page of this member's chunks as missing. The worker calls it.
func (l *linkMember) hidePage(x *hiding) {
	marks, more, err := x.chunks.next(nil)
	l.lock()
	defer l.unlockAndRun()
	switch {
	case l.closed || l.early.hiding != x:
	case err != nil:
		l.fail(err)
	default:
		x.listed, x.busy, x.done = len(marks), false, !more
		for part := range byBucket(slices.DeleteFunc(marks, func(m brick.Mark) bool { return m.Mask == 0 || l.parkMark(m) })) {
			l.addMissing(part[0].Bucket, part)
		}
	}
}
