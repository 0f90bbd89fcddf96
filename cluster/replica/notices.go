package replica

import (
	"sync"
	"time"

	"petal/cluster/link"
)

// noticeDelay is the time within which the head announces commits to the other members (R4).
const noticeDelay = time.Millisecond

// notices lists the members that have commits to announce. A node has about a hundred links, and each has
// little to announce. They therefore share one timer, so that their messages are sent together.
type notices struct {
	mu      sync.Mutex
	members []*linkMember // if not empty, the timer is running
	spare   []*linkMember
}

// queueNotice schedules a tick of the member's state machine within noticeDelay. The mutex is held.
func (l *linkMember) queueNotice() {
	if l.noticeQueued {
		return
	}
	l.noticeQueued = true
	n := &l.s.notices
	n.mu.Lock()
	n.members = append(n.members, l)
	first := len(n.members) == 1
	n.mu.Unlock()
	if first {
		l.s.c.Clock.AfterFunc(noticeDelay, l.s.sendNotices)
	}
}

func (s *Server) sendNotices() {
	n := &s.notices
	n.mu.Lock()
	members := n.members
	n.members, n.spare = n.spare, nil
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
