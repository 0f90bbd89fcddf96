package replica

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
)

// earlyMarks sends a member the lists of blocks to copy before it rejoins (R9). That is done for a blank member, which must copy
// every bucket in full, and for one that has missed writes to more than a page of chunks. Such lists can take minutes. If they
// were part of the sync points, writes would be blocked for that long. So the head sends the lists first, and delays the
// member's Rejoin until they are sent:
//
//	head              notes the last record of each bucket
//	head   -> member  the link's chunks or the member's marks, page by page, in one pass; each page also has the
//	                  blocks of the records that were committed since the previous one
//	member -> head    after a full page: it has room for more, and a blank one begins to copy (see earlyCopy)
//	head              passes the Rejoin to the state machine; each sync point then lists only
//	                  the blocks of the few records after the last page
//
// Extra blocks in a list are harmless, because the member copies them again. If the member disconnects or the
// version changes, the head sends all lists again. A node sends one page at a time, and its links take turns after
// each full page. That limits the CPU time that listing takes from hosts, lets all new members begin to copy, and keeps the
// sync points of many small links from blocking writes at the same moment.
type earlyMarks struct {
	l      *linkMember
	member placement.Member
	ver    uint64
	blank  bool

	// These are guarded by the member's mutex.
	msg             link.Msg // the Rejoin
	complete        bool     // the lists are sent, and the link is not in the queue
	asked, answered uint64   // numbers of the last question for room, and of the last answer

	// Only the queue uses these while complete is false.
	upTo   map[placement.Bucket]placement.Stamp // for each bucket, the last record that catchUp has seen; nil if the pass must begin
	source markSource
	recent []brick.Mark    // the blocks of records since the pass began that are in no page yet
	parts  [][]brick.Mark  // the unsent messages of the page, each for one bucket
	begun  brick.BucketSet // the buckets for which a message has been sent
	last   bool            // the page is the last one
}

const (
	// earlyMarksPerSecond limits the chunks that a node lists per second for all members together.
	earlyMarksPerSecond = 50_000

	// pendingMarksMax is the number of marks awaiting destage at which a brick has no room for more. They take memory,
	// and space in the journal that hosts need.
	pendingMarksMax = 1 << 17

	// roomPause is the time after a question for room until the link returns to the queue.
	roomPause = 20 * time.Millisecond

	// recentMax limits earlyMarks.recent to 32 MiB. Beyond it, the pass starts over.
	recentMax = 1 << 20
)

// earlyPage is the number of chunks in a page. Tests change it.
var earlyPage = 1 << 13

// holdRejoin reports whether a member's Rejoin must wait until its lists are sent. The mutex is held.
func (l *linkMember) holdRejoin(from placement.Member, msg *link.Msg) bool {
	c := l.m.Config()
	if msg.Kind != link.MsgRejoin || msg.Ver != l.ver || !msg.First || !msg.Last || l.closed || l.m.State() != link.Open || !l.m.Head() ||
		c.InSync.Has(from) || l.m.Joining() || !l.listsEarly(from) {
		return false
	}
	x := l.earlyMarks
	if x == nil || x.member != from || x.ver != l.ver {
		x = &earlyMarks{l: l, member: from, ver: l.ver, blank: c.Blank.Has(from), complete: true}
		l.earlyMarks = x
	}
	if x.complete { // a further attempt needs only the records since the last page
		x.complete, x.last = false, false
		l.afterUnlock = append(l.afterUnlock, func() { l.s.earlyMarks.add(x) })
	}
	x.msg = *msg
	x.msg.List = slices.Clone(msg.List)
	return true
}

// listsEarly reports whether a member out of sync gets early marks. The mutex is held.
func (l *linkMember) listsEarly(m placement.Member) bool {
	release := l.s.view.Load().release
	if l.m.Config().Blank.Has(m) {
		return change.EarlyMarks.In(release)
	}
	return change.PacedMarks.In(release) && l.store.MarkCount(l.id, m) > int64(earlyPage)
}

// earlyMarksQueue holds the links for which this node has lists to send, and serves them in order.
type earlyMarksQueue struct {
	mu      sync.Mutex
	waiting []*earlyMarks // if not empty, the method next is running or scheduled

	caughtUpAt time.Duration // used only by next
}

func (q *earlyMarksQueue) add(x *earlyMarks) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting = append(q.waiting, x); len(q.waiting) == 1 {
		x.l.s.c.Clock.AfterFunc(0, q.next)
	}
}

// next sends the next part for the first link.
func (q *earlyMarksQueue) next() {
	q.mu.Lock()
	x, others := q.waiting[0], q.waiting[1:]
	q.mu.Unlock()
	if now := x.l.s.now(); now-q.caughtUpAt >= time.Second { // otherwise the history would forget the records of an interrupted pass
		q.caughtUpAt = now
		for _, o := range others {
			o.catchUp()
		}
	}
	pause, over := x.sendNext()
	q.mu.Lock()
	defer q.mu.Unlock()
	if over {
		q.waiting = q.waiting[1:]
	}
	if len(q.waiting) > 0 {
		x.l.s.c.Clock.AfterFunc(pause, q.next)
	}
}

// sendNext sends the next part of the lists, or passes the Rejoin to the state machine after the last part.
// It returns the delay before the next call. The result "over" is true if the link should leave the queue. The
// caller must not hold the mutex, because sendNext reads the brick's map.
func (x *earlyMarks) sendNext() (pause time.Duration, over bool) {
	l := x.l
	l.lock()
	defer l.unlockAndRun()
	switch {
	case l.earlyMarks != x || l.closed || l.ver != x.ver: // the member's brick may be closed, too
		return 0, true
	case len(x.parts) > 0:
		return x.sendPart()
	case x.last && x.upTo != nil && len(x.recent) == 0: // a link that has waited may have caught up again
		x.complete = true
		l.step(&link.Event{Kind: link.EventMessage, Member: x.member, Msg: &x.msg})
		return 0, true
	case x.answered < x.asked:
		return x.askRoom()
	}
	l.unlockAndRun()
	n, err := x.nextPage()
	l.lock()
	if err != nil {
		l.s.c.Log.Warn("cannot list the data for a new copy; trying again", "link", l.id, "error", err)
		x.upTo = nil
		return x.yield(l.s.c.Times.Current().Complain)
	}
	if n >= earlyPage && change.PacedMarks.In(l.s.view.Load().release) {
		x.asked++
	}
	return 0, false
}

// sendPart is sendNext for the next message of a page. The mutex is held.
func (x *earlyMarks) sendPart() (pause time.Duration, over bool) {
	l, bucket := x.l, x.parts[0][0].Bucket
	marks := slices.DeleteFunc(slices.Clone(x.parts[0]), func(m brick.Mark) bool { return m.Mask == 0 })
	if pause = l.s.earlyMarksRate.take(l.s.now(), len(marks)); pause > 0 {
		return pause, false
	}
	first := uint64(1)
	if x.begun.Has(bucket) || !x.blank {
		first = 0
	}
	l.body = appendMarks(l.body[:0], marks)
	if !l.sendEarly(x.member, codeEarlyMarks, bucket, first) { // the connection is congested
		return x.yield(10 * time.Millisecond)
	}
	x.begun.Add(bucket)
	x.parts = x.parts[1:]
	return 0, false
}

// askRoom is sendNext while the member has not confirmed that it has room. The mutex is held.
func (x *earlyMarks) askRoom() (pause time.Duration, over bool) {
	l := x.l
	x.catchUp()
	l.body = l.body[:0]
	l.sendEarly(x.member, codeAskRoom, 0, x.asked)
	return x.yield(roomPause)
}

// yield returns the result of sendNext that gives the other links a turn. The link returns to the queue after a delay.
func (x *earlyMarks) yield(delay time.Duration) (pause time.Duration, over bool) {
	x.l.s.c.Clock.AfterFunc(delay, func() { x.l.s.earlyMarks.add(x) })
	return 0, true
}

// sendEarly sends l.body. The mutex is held.
func (l *linkMember) sendEarly(to placement.Member, code uint8, bucket placement.Bucket, index uint64) bool {
	m := &l.msg
	*m = wire.Message{Kind: wire.LinkControl, Link: l.id, Ver: l.ver, Bucket: bucket, Code: code, Index: index, Data: m.Data[:0], Body: l.body}
	return l.sendTo(to, m)
}

// nextPage prepares the messages of the next page, and returns the number of its marks.
func (x *earlyMarks) nextPage() (n int, err error) {
	x.catchUp()
	marks := slices.Clone(x.recent[:min(earlyPage, len(x.recent))])
	if x.recent = x.recent[len(marks):]; x.upTo == nil {
		if marks, err = x.beginPass(); err != nil {
			return 0, err
		}
	}
	marks, more, err := x.source.next(marks)
	if err != nil {
		return 0, err
	}
	n, x.last = len(marks), !more && len(x.recent) == 0
	slices.SortStableFunc(marks, func(a, b brick.Mark) int { return cmp.Compare(a.Bucket, b.Bucket) })
	for len(marks) > 0 {
		k := 1
		for k < min(len(marks), marksMax) && marks[k].Bucket == marks[0].Bucket {
			k++
		}
		x.parts, marks = append(x.parts, marks[:k]), marks[k:]
	}
	return n, nil
}

// beginPass starts the pass over the link. For a blank member it returns an empty mark for each bucket that was ever written. The member
// must get a message for such a bucket even if it is empty now, or it would keep the blocks that it received in an earlier attempt.
func (x *earlyMarks) beginPass() (marks []brick.Mark, err error) {
	l := x.l
	x.upTo, x.recent, x.begun = map[placement.Bucket]placement.Stamp{}, nil, brick.BucketSet{}
	for b, mine := placement.Bucket(0), l.s.bucketsOf(l.id); b < placement.Buckets; b++ {
		if !mine(b) {
			continue
		}
		if x.upTo[b] = l.store.history.newest(l.id.GMap, b); x.blank && len(l.store.History(l.id, b).Ends) > 0 {
			marks = append(marks, brick.Mark{Bucket: b})
		}
	}
	if !x.blank {
		x.source = &missedWrites{l: l, member: x.member, buckets: slices.Sorted(maps.Keys(x.upTo))}
		return nil, nil
	}
	families, err := l.store.Families(nil)
	x.source = &allChunks{l: l, families: slices.DeleteFunc(families, func(f placement.Family) bool { return !l.s.belongs(f, l.id) })}
	return marks, err
}

// catchUp adds the blocks of the newly committed records to x.recent. If the history has forgotten some, the pass must start over.
func (x *earlyMarks) catchUp() {
	for _, b := range slices.Sorted(maps.Keys(x.upTo)) {
		known := x.l.store.history.since(x.l.id.GMap, b, x.upTo[b], placement.Stamp{Ver: math.MaxUint64}, func(p *committedRecord) {
			x.recent, x.upTo[b] = append(x.recent, brick.Mark{Key: p.key, Bucket: b, Mask: p.mask}), p.stamp
		})
		if !known || len(x.recent) > recentMax {
			x.upTo, x.recent = nil, nil
			return
		}
	}
}

// since returns the blocks that the lists lack, mainly those of the records that were committed after the lists were made. It returns false if
// the member has not received all lists, or if the store's history has forgotten some of the records. The
// mutex is held.
func (x *earlyMarks) since(e *link.Effect) (marks []brick.Mark, ok bool) {
	if x == nil || !x.complete || x.member != e.Member || x.ver != e.Ver {
		return nil, false
	}
	l, marks := x.l, x.source.withheld(e.Bucket)
	ok = l.store.history.since(l.id.GMap, e.Bucket, x.upTo[e.Bucket], e.Stamp, func(p *committedRecord) {
		marks = append(marks, brick.Mark{Key: p.key, Bucket: p.bucket, Mask: p.mask})
	})
	return marks, ok
}

// receiveRoom handles the message from answerRoom.
func (l *linkMember) receiveRoom(from placement.Member, m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if x := l.earlyMarks; x != nil && x.member == from && x.ver == m.Ver && m.Index == x.asked {
		x.answered = m.Index
	}
}
