package replica

import (
	"cmp"
	"iter"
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
// every bucket in full, for one that must copy some (see wholeBuckets), and if any member out of sync has marks for more than a page
// of chunks. The marks of other members are handed over in the same way. Such lists can take minutes, and as part of the sync points
// they would block writes. So the head sends the lists first, and delays the member's Rejoin until they are sent:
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
	whole  []link.Effect // rejoinRequest.unknown of the first request

	// These are guarded by the member's mutex.
	rejoin          rejoinRequest // the latest one
	complete        bool          // the lists are sent, and the link is not in the queue
	asked, answered uint64        // numbers of the last question for room, and of the last answer
	hidden          uint64        // the pass for which the member has hidden its own chunks

	// Only the queue uses these while complete is false.
	pass   uint64                               // numbers the passes of this node
	toHide *allChunks                           // what the member must hide by itself, or nil
	upTo   map[placement.Bucket]placement.Stamp // for each bucket, the last record that catchUp has seen; nil if the pass must begin
	lists  []earlyList                          // the member's own comes first
	listed int                                  // the number of lists whose source has ended
	recent []brick.Mark                         // the blocks of records since the pass began that are in no page yet
	parts  []earlyPart                          // the unsent messages of the page
	begun  brick.BucketSet                      // the buckets for which a message has been sent
	rest   time.Duration                        // the pause that the page requires
	last   bool                                 // the page is the last one
}

// earlyList is the list of the blocks that one member lacks.
type earlyList struct {
	of placement.Member
	markSource
}

// earlyPart is a message with marks of one bucket.
type earlyPart struct {
	of     placement.Member
	marks  []brick.Mark
	recent bool // the rate limit does not apply, or the pass might never catch up with the hosts
}

const (
	// earlyMarksPerSecond limits the chunks that a node lists per second for all members together.
	earlyMarksPerSecond = 50_000

	// markRest is the pause of a link for each chunk that it has listed. It keeps the marks of one link from taking all the time of the
	// member's brick, and still lists about 1 GB of data a second.
	markRest = 50 * time.Microsecond

	// pendingMarksMax is the number of marks awaiting destage at which a brick has no room for more. They take memory,
	// and space in the journal that hosts need.
	pendingMarksMax = 1 << 15

	// roomPause is the time after a question for room until the link returns to the queue.
	roomPause = 20 * time.Millisecond

	// recentMax limits earlyMarks.recent to 32 MiB. Beyond it, the pass starts over.
	recentMax = 1 << 20
)

// earlyPage is the number of chunks in a page. Tests change it.
var earlyPage = 1 << 13

// receiveRejoin collects the parts of a member's Rejoin, and then passes them on unless they must wait. The mutex is held.
func (l *linkMember) receiveRejoin(from placement.Member, part link.Msg) {
	parts := l.rejoins[from]
	if part.First {
		parts = nil
	} else if len(parts) == 0 || len(parts) > placement.Buckets/link.ListMax || parts[0].Ver != part.Ver || parts[0].Session != part.Session {
		return
	}
	part.List = slices.Clone(part.List)
	if parts = append(parts, part); !part.Last {
		l.rejoins[from] = parts
		return
	}
	if l.rejoins[from] = nil; !l.holdRejoin(from, parts) {
		l.passRejoin(from, parts)
	}
}

// passRejoin passes a Rejoin to the state machine. The mutex is held.
func (l *linkMember) passRejoin(from placement.Member, parts []link.Msg) {
	for i := range parts {
		l.step(&link.Event{Kind: link.EventMessage, Member: from, Msg: &parts[i]})
	}
}

// holdRejoin reports whether a member's Rejoin must wait until its lists are sent. The mutex is held.
func (l *linkMember) holdRejoin(from placement.Member, parts []link.Msg) bool {
	c, x := l.m.Config(), l.earlyMarks[from]
	if parts[0].Ver != l.ver || l.closed || l.m.State() != link.Open || !l.m.Head() || c.InSync.Has(from) || l.m.Joining() {
		return false
	}
	if x != nil && !x.complete && slices.EqualFunc(parts, x.rejoin.parts, func(a, b link.Msg) bool { return slices.Equal(a.List, b.List) }) {
		x.rejoin.parts = parts // what was known about the waiting request still holds
		return true
	}
	r := l.newRejoinRequest(from, parts)
	if x == nil && len(r.unknown) == 0 && !l.listsEarly(from) {
		return false
	}
	if x == nil || slices.ContainsFunc(r.unknown, x.omits) {
		x = &earlyMarks{l: l, member: from, ver: l.ver, blank: c.Blank.Has(from), whole: r.unknown, complete: true}
		l.earlyMarks[from] = x
	}
	if x.rejoin = r; x.complete { // a further attempt needs only the records since the last page
		x.complete, x.last = false, false
		l.afterUnlock = append(l.afterUnlock, func() { l.s.earlyMarks.add(x) })
	}
	return true
}

// omits reports whether the bucket of a sync point is not among those that are listed in full. The mutex is held.
func (x *earlyMarks) omits(e link.Effect) bool {
	_, found := slices.BinarySearchFunc(x.whole, e, func(a, b link.Effect) int { return cmp.Compare(a.Bucket, b.Bucket) })
	return !found || x.complete && !x.toHide.buckets.Has(e.Bucket)
}

// listsEarly reports whether a member out of sync gets early marks. The mutex is held.
func (l *linkMember) listsEarly(m placement.Member) bool {
	return l.m.Config().Blank.Has(m) && change.EarlyMarks.In(l.s.view.Load().release) || l.longAbsent() != 0
}

// longAbsent returns the members out of sync whose marks are sent in pages. The mutex is held.
func (l *linkMember) longAbsent() (some placement.Members) {
	for out := l.slots() &^ l.m.Config().InSync; out != 0 && change.PacedMarks.In(l.s.view.Load().release); out = out.Without(out.First()) {
		if l.store.MarkCount(l.id, out.First()) > int64(earlyPage) {
			some = some.With(out.First())
		}
	}
	return some
}

// earlyMarksQueue holds the links for which this node has lists to send, and serves them in order.
type earlyMarksQueue struct {
	mu      sync.Mutex
	waiting []*earlyMarks // if not empty, the method next is running or scheduled

	caughtUpAt time.Duration // used only by next
	passes     uint64        // likewise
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
	case l.earlyMarks[x.member] != x || l.closed || l.ver != x.ver: // the member's brick may be closed, too
		return 0, true
	case x.upTo == nil && !l.mayHide(x.member, x.whole...):
		return x.yield(hidePause)
	case len(x.parts) > 0:
		return x.sendPart()
	case x.last && x.toHide != nil && x.hidden != x.pass:
		return x.askHidden()
	case x.last && x.upTo != nil && len(x.recent) == 0: // a link that has waited may have caught up again
		x.complete = true
		l.passRejoin(x.member, x.rejoin.parts)
		return 0, true
	case x.answered < x.asked:
		return x.askRoom()
	}
	others := l.longAbsent().Without(x.member)
	l.unlockAndRun()
	n, err := x.nextPage(others)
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
	l, part, bucket := x.l, x.parts[0], x.parts[0].marks[0].Bucket
	marks := slices.DeleteFunc(slices.Clone(part.marks), func(m brick.Mark) bool { return m.Mask == 0 })
	if !part.recent {
		if pause = l.s.earlyMarksRate.take(l.s.now(), len(marks)); pause > 0 {
			return pause, false
		}
	}
	code, first := uint8(codeEarlyMarks), uint64(0)
	if l.body = l.body[:0]; part.of != x.member {
		code, l.body = codeMarks, append(l.body, byte(placement.Members(0).With(part.of)))
	} else if x.blank && !x.begun.Has(bucket) {
		first = 1
	}
	if l.body = appendMarks(l.body, marks); !l.sendEarly(x.member, code, bucket, first) { // the connection is congested
		return x.yield(10 * time.Millisecond)
	}
	if x.parts = x.parts[1:]; first == 1 {
		x.begun.Add(bucket)
	}
	return 0, false
}

// askRoom is sendNext while the member has not confirmed that it has room. The mutex is held.
func (x *earlyMarks) askRoom() (pause time.Duration, over bool) {
	l := x.l
	x.catchUp()
	l.body = l.body[:0]
	l.sendEarly(x.member, codeAskRoom, 0, x.asked)
	rest := x.rest
	x.rest = 0
	return x.yield(roomPause + rest)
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

// nextPage prepares the messages of the next page, and returns the number of its marks. If the pass begins, it includes the
// marks of the members in the argument.
func (x *earlyMarks) nextPage(others placement.Members) (n int, err error) {
	var marks []brick.Mark
	if x.catchUp(); x.upTo == nil {
		if marks, err = x.beginPass(others); err != nil {
			return 0, err
		}
	}
	recent := mergeMarks(x.recent)
	if x.listed < len(x.lists) {
		list, more := x.lists[x.listed], false
		if marks, more, err = list.next(marks); err != nil {
			return 0, err
		}
		if x.addParts(list.of, marks, false); !more {
			x.listed++
		}
	}
	for _, list := range x.lists {
		x.addParts(list.of, recent, true)
	}
	x.rest = time.Duration(len(marks)) * markRest
	x.recent, x.last = nil, x.listed == len(x.lists) && len(recent) < earlyPage
	return len(marks) + len(recent), nil
}

// mergeMarks sorts marks by key, and leaves one for each key.
func mergeMarks(marks []brick.Mark) (merged []brick.Mark) {
	slices.SortFunc(marks, func(a, b brick.Mark) int { return placement.CompareKeys(a.Key, b.Key) })
	for _, m := range marks {
		if last := len(merged) - 1; last >= 0 && merged[last].Key == m.Key {
			merged[last].Mask |= m.Mask
		} else {
			merged = append(merged, m)
		}
	}
	return merged
}

// addParts adds the marks of a member to the page.
func (x *earlyMarks) addParts(of placement.Member, marks []brick.Mark, recent bool) {
	for part := range byBucket(marks) {
		x.parts = append(x.parts, earlyPart{of, part, recent})
	}
}

// byBucket sorts marks by bucket, and yields them in parts that have one bucket and at most marksMax marks.
func byBucket(marks []brick.Mark) iter.Seq[[]brick.Mark] {
	slices.SortStableFunc(marks, func(a, b brick.Mark) int { return cmp.Compare(a.Bucket, b.Bucket) })
	return func(yield func([]brick.Mark) bool) {
		for len(marks) > 0 {
			k := 1
			for k < min(len(marks), marksMax) && marks[k].Bucket == marks[0].Bucket {
				k++
			}
			if !yield(marks[:k]) {
				return
			}
			marks = marks[k:]
		}
	}
}

// beginPass starts the pass over the link. For a blank member it returns an empty mark for each bucket that was ever written. The member
// must get a message for such a bucket even if it is empty now, or it would keep the blocks that it received in an earlier attempt.
func (x *earlyMarks) beginPass(others placement.Members) (marks []brick.Mark, err error) {
	l, all := x.l, &allChunks{l: x.l}
	l.s.earlyMarks.passes++
	x.pass, x.toHide = l.s.earlyMarks.passes, nil
	x.upTo, x.lists, x.listed, x.recent, x.begun = map[placement.Bucket]placement.Stamp{}, nil, 0, nil, brick.BucketSet{}
	for b, mine := placement.Bucket(0), l.s.bucketsOf(l.id); b < placement.Buckets; b++ {
		if !mine(b) {
			continue
		}
		all.buckets.Add(b)
		if x.upTo[b] = l.store.history.newest(l.id.GMap, b); x.blank && len(l.store.History(l.id, b).Ends) > 0 {
			marks = append(marks, brick.Mark{Bucket: b})
		}
	}
	marksOf := func(m placement.Member) earlyList {
		return earlyList{m, &missedWrites{l: l, member: m, buckets: slices.Sorted(maps.Keys(x.upTo))}}
	}
	own := marksOf(x.member)
	if x.blank {
		own.markSource = all
	} else if len(x.whole) > 0 {
		if x.toHide, err = l.chunksToHide(x.whole); err != nil {
			return nil, err
		}
		own.markSource = &wholeBuckets{markSource: own.markSource, chunks: x.toHide}
	}
	for x.lists = append(x.lists, own); others != 0; others = others.Without(others.First()) {
		x.lists = append(x.lists, marksOf(others.First()))
	}
	return marks, nil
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

// unsent has an entry for each member whose list was sent early. It holds the marks of a bucket that the list lacks.
type unsent map[placement.Member][]brick.Mark

// unsent returns what the lists lack for a sync point, mainly the blocks of the records that were committed after the lists were made. It
// returns nil if the member has not received all lists, or if the store's history has forgotten some of the records. The mutex is held.
func (x *earlyMarks) unsent(e *link.Effect) unsent {
	var recent []brick.Mark
	add := func(p *committedRecord) {
		recent = append(recent, brick.Mark{Key: p.key, Bucket: p.bucket, Mask: p.mask})
	}
	if x == nil || !x.complete || !x.l.store.history.since(x.l.id.GMap, e.Bucket, x.upTo[e.Bucket], e.Stamp, add) {
		return nil
	}
	rest := unsent{}
	for _, list := range x.lists {
		rest[list.of] = append(list.withheld(e.Bucket), recent...)
	}
	return rest
}

// receiveRoom handles the message from answerRoom.
func (l *linkMember) receiveRoom(from placement.Member, m *wire.Message) {
	l.lock()
	defer l.unlockAndRun()
	if x := l.earlyMarks[from]; x != nil && x.ver == m.Ver && m.Index == x.asked {
		x.answered = m.Index
	}
}
