package replica

import (
	"slices"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// earlyMarks tells a blank member what there is to copy before it rejoins (R9). The member has to
// copy all of each bucket, and to list that takes tenths of a second where a bucket has much. If
// the list were part of the sync point, the writes of the bucket would wait for it. So the member's
// Rejoin waits instead:
//
//	member -> head    Rejoin
//	head   -> member  bucket by bucket: a list of all that is here; the head remembers up to
//	                  which record each list goes
//	head              gives the Rejoin to the machine, which sets the sync points: what is
//	                  left to list are the blocks of the records since then
//
// A list that names too much does no harm, because the member has nothing. If the member has been
// away meanwhile, or there is a new version, it gets all lists again. A node sends the lists of
// one link after another: they take CPU that hosts need, and so the sync points of its links do not
// all come at a time either.
type earlyMarks struct {
	l        *linkMember
	member   placement.Member
	ver      uint64
	msg      link.Msg // the Rejoin
	complete bool

	upTo   map[placement.Bucket]placement.Stamp // the list has all that was committed up to there
	bucket placement.Bucket                     // being listed
	begun  bool                                 // a part of its list has been sent
	marks  []brick.Mark                         // the rest of its list
}

const (
	// earlyMarksPerSecond is how many chunks a node lists in a second, for all members together: each
	// member's brick has to write every one down.
	earlyMarksPerSecond = 50_000
)

// holdRejoin reports whether a member's Rejoin has to wait for its lists. The mutex is held.
func (l *linkMember) holdRejoin(from placement.Member, msg *link.Msg) bool {
	c := l.m.Config()
	if msg.Kind != link.MsgRejoin || msg.Ver != l.ver || !msg.First || !msg.Last || l.closed || l.m.State() != link.Open || !l.m.Head() ||
		!c.Blank.Has(from) || l.m.Joining() || !meta.EarlyMarks.In(l.s.view.Load().release) {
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

// earlyMarksQueue has the links for which a node has lists to send. It works on the first one.
type earlyMarksQueue struct {
	mu      sync.Mutex
	waiting []*earlyMarks // if not empty, next is running or scheduled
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

// sendNext sends the next part of the lists. When all are sent, it gives the Rejoin to the machine.
// It returns when to continue, or that this link is finished. The mutex is not held, because the map
// has to be read.
func (x *earlyMarks) sendNext() (pause time.Duration, over bool) {
	l, s := x.l, x.l.s
	l.lock()
	over = l.closed
	l.unlockAndRun()
	if over { // its brick may be closed, too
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
		} else { // the connection has no room: another link may continue
			s.c.Clock.AfterFunc(10*time.Millisecond, func() { s.earlyMarks.add(x) })
			over = true
		}
	}
	return pause, over
}

// list finds the next bucket with any data, and lists its blocks. It returns false if there is
// none.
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
			continue // it will be listed with the sync point
		}
		x.marks = marks
		l.lock()
		x.upTo[x.bucket] = ends[len(ends)-1]
		l.unlockAndRun()
		return true
	}
	return false
}

// since returns the blocks of the records that came after a member's lists. It returns false if the
// member has not got all lists, or if some of the records are forgotten. The mutex is held.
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

// learnEarlyMarks takes the list that a head sends to a blank member. With the first part of a
// bucket's list, all that the member has of the bucket counts as missing, too.
func (l *linkMember) learnEarlyMarks(from placement.Member, m *wire.Message) {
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
	if l.mayLearn(from, m) && l.m.Config().Blank.Has(l.self) {
		l.addMissing(m.Bucket, marks)
	}
	l.unlockAndRun()
}
