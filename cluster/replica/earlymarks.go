package replica

import (
	"slices"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
)

// earlyMarks sends a blank member the lists of blocks to copy before it rejoins (R9). The member must copy
// every bucket in full, and listing a large bucket takes tenths of a second. If the list were part of the
// sync point, the bucket's writes would be blocked for that long. So the head sends the lists first, and
// delays the member's Rejoin until they are sent:
//
//	member -> head    Rejoin
//	head   -> member  for each bucket, a list of all its blocks; the head notes the
//	                  last record that the list covers
//	head              passes the Rejoin to the state machine; each sync point then lists only
//	                  the blocks of later records
//
// Extra blocks in a list are harmless, because the member has no data. If the member disconnects or the
// version changes, the head sends all lists again. A node sends the lists for one link at a time. That limits
// the CPU time that listing takes from hosts, and it keeps the sync points of many links from blocking writes
// at the same moment.
type earlyMarks struct {
	l        *linkMember
	member   placement.Member
	ver      uint64
	msg      link.Msg // the Rejoin
	complete bool

	upTo   map[placement.Bucket]placement.Stamp // last committed record that each bucket's list covers
	bucket placement.Bucket                     // the bucket being sent
	begun  bool                                 // part of that bucket's list has been sent
	marks  []brick.Mark                         // the unsent rest of that list
}

const (
	// earlyMarksPerSecond limits the chunks that a node lists per second for all members together, because
	// the receiving bricks have to store a mark for every chunk.
	earlyMarksPerSecond = 50_000
)

// holdRejoin reports whether a member's Rejoin must wait until its lists are sent. The mutex is held.
func (l *linkMember) holdRejoin(from placement.Member, msg *link.Msg) bool {
	c := l.m.Config()
	if msg.Kind != link.MsgRejoin || msg.Ver != l.ver || !msg.First || !msg.Last || l.closed || l.m.State() != link.Open || !l.m.Head() ||
		!c.Blank.Has(from) || l.m.Joining() || !change.EarlyMarks.In(l.s.view.Load().release) {
		return false
	}
	x := l.earlyMarks
	if x == nil || x.member != from || x.ver != l.ver {
		x = &earlyMarks{l: l, member: from, ver: l.ver, upTo: map[placement.Bucket]placement.Stamp{}}
		l.earlyMarks = x
		l.afterUnlock = append(l.afterUnlock, func() { l.s.earlyMarks.add(x) })
	}
	x.msg = *msg
	x.msg.List = slices.Clone(msg.List)
	return !x.complete
}

// earlyMarksQueue holds the links for which this node has lists to send, and serves them in order.
type earlyMarksQueue struct {
	mu      sync.Mutex
	waiting []*earlyMarks // if not empty, the method next is running or scheduled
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
	x := q.waiting[0]
	q.mu.Unlock()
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
	l, s := x.l, x.l.s
	l.lock()
	over = l.closed
	l.unlockAndRun()
	if over { // the member's brick may be closed, too
		return 0, true
	}
	if !x.begun && len(x.marks) == 0 && !x.list() {
		l.lock()
		if l.earlyMarks == x && !l.closed && l.ver == x.ver {
			x.complete = true
			l.step(&link.Event{Kind: link.EventMessage, Member: x.member, Msg: &x.msg})
		}
		l.unlockAndRun()
		return 0, true
	}
	n := min(len(x.marks), marksMax)
	pause = s.earlyMarksRate.take(s.now(), n)
	l.lock()
	defer l.unlockAndRun()
	over = l.earlyMarks != x || l.closed || l.ver != x.ver
	if !over && pause == 0 {
		l.body = appendMarks(l.body[:0], x.marks[:n])
		m := &l.msg
		*m = wire.Message{Kind: wire.LinkControl, Link: l.id, Ver: x.ver, Bucket: x.bucket, Code: codeEarlyMarks, Data: m.Data[:0], Body: l.body}
		if !x.begun {
			m.Index = 1
		}
		if l.sendTo(x.member, m) {
			x.marks = x.marks[n:]
			x.begun = len(x.marks) > 0
			if !x.begun {
				x.bucket++
			}
		} else { // the connection is congested; give another link a turn
			s.c.Clock.AfterFunc(10*time.Millisecond, func() { s.earlyMarks.add(x) })
			over = true
		}
	}
	return pause, over
}

// list lists the blocks of the next bucket that has any data. It returns false if there is none.
func (x *earlyMarks) list() bool {
	l := x.l
	for mine := l.s.bucketsOf(l.id); x.bucket < placement.Buckets; x.bucket++ {
		if !mine(x.bucket) {
			continue
		}
		ends := l.store.History(l.id, x.bucket).Ends
		if len(ends) == 0 {
			continue
		}
		marks, _, err := l.allBlocks(x.bucket, true, nil)
		if err != nil {
			continue // the sync point will list this bucket
		}
		x.marks = marks
		l.lock()
		x.upTo[x.bucket] = ends[len(ends)-1]
		l.unlockAndRun()
		return true
	}
	return false
}

// since returns the blocks of the records that were committed after the lists were made. It returns false if
// the member has not received all lists, or if the store's history has forgotten some of the records. The
// mutex is held.
func (x *earlyMarks) since(e *link.Effect) (marks []brick.Mark, ok bool) {
	if x == nil || !x.complete || x.member != e.Member || x.ver != e.Ver {
		return nil, false
	}
	l := x.l
	ok = l.store.history.since(l.id.GMap, e.Bucket, x.upTo[e.Bucket], e.Stamp, func(p *committedRecord) {
		marks = append(marks, brick.Mark{Key: p.key, Bucket: p.bucket, Mask: p.mask})
	})
	return marks, ok
}

// receiveEarlyMarks stores a list that the head has sent to this blank member. With the first part of a
// bucket's list, it also marks all of this member's own blocks of the bucket as missing.
func (l *linkMember) receiveEarlyMarks(from placement.Member, m *wire.Message) {
	marks, ok := parseMarks(m, 0)
	if !ok {
		return
	}
	if m.Index == 1 && len(l.store.History(l.id, m.Bucket).Ends) > 0 { // without history the bucket is empty
		own, err := l.ownBlocks(m.Bucket, nil)
		if err != nil {
			l.runLocked(func() { l.fail(err) })
			return
		}
		marks = append(marks, own...)
	}
	l.lock()
	if l.acceptsHandover(from, m) && l.m.Config().Blank.Has(l.self) {
		l.addMissing(m.Bucket, marks)
	}
	l.unlockAndRun()
}
