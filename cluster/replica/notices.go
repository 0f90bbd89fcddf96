package replica

import (
	"sync"
	"time"

	"petal/cluster/link"
)

// The head announces a commit to the other members within noticeDelay (R4), unless its next record of the bucket does so
// earlier. The only cost of the delay is that those members redirect reads of the blocks to the head. If a barrier waits
// for the notice, or the record is not an ordinary write, the head sends the notice within urgentNoticeDelay.
const (
	noticeDelay       = 8 * time.Millisecond // leaves time for the message within the 10 ms of R4
	urgentNoticeDelay = time.Millisecond
)

// notices lists the members that have commits to announce. A node has about a hundred links, and each has
// little to announce. They therefore share one timer, so that their messages are sent together.
type notices struct {
	mu      sync.Mutex
	members []*linkMember // if not empty, the timer is running
	spare   []*linkMember
	urgent  bool // a second timer is running, with urgentNoticeDelay
}

// queueNotice schedules a tick of the member's state machine within noticeDelay, or within urgentNoticeDelay
// if l.noticeUrgent is set. The mutex is held.
func (l *linkMember) queueNotice() {
	if l.noticeQueued && !l.noticeUrgent {
		return
	}
	n := &l.s.notices
	n.mu.Lock()
	first, hurry := len(n.members) == 0 && !l.noticeQueued, l.noticeUrgent && !n.urgent
	if !l.noticeQueued {
		n.members = append(n.members, l)
	}
	n.urgent = n.urgent || hurry
	n.mu.Unlock()
	l.noticeQueued, l.noticeUrgent = true, false
	switch {
	case hurry:
		l.s.c.Clock.AfterFunc(urgentNoticeDelay, l.s.sendNotices)
	case first:
		l.s.c.Clock.AfterFunc(noticeDelay, l.s.sendNotices)
	}
}

func (s *Server) sendNotices() {
	n := &s.notices
	n.mu.Lock()
	members := n.members
	n.members, n.spare, n.urgent = n.spare, nil, false
	n.mu.Unlock()
	for _, l := range members {
		l.lock()
		if l.noticeQueued = false; !l.closed {
			l.step(&link.Event{Kind: link.EventTick})
			l.retryDue = true
		}
		l.unlockAndRun()
	}
	clear(members)
	n.mu.Lock()
	n.spare = members[:0]
	n.mu.Unlock()
}
