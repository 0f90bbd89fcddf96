package replica

import (
	"slices"
	"sync"

	"petal/cluster/cache"
	"petal/cluster/wire"
)

// loopback carries messages between two members of a link on the same node, while the link moves from one
// brick to another. Like a connection, it copies messages when they are sent and delivers them later, in
// order, with no member's mutex held. It never loses a message, so the two members always see each other as
// up.
type loopback struct {
	mu         sync.Mutex // locked after a member's mutex
	list       []wire.Message
	delivering bool // a delivery is running or scheduled
	closed     bool
}

// send queues a copy of a message, whose Pair must identify the two members.
func (x *loopback) send(s *Server, m *wire.Message) {
	queued := *m
	queued.Body, queued.Data = slices.Clone(m.Body), nil
	if n := m.DataLength(); n > 0 {
		// Copy the data. The caller may reuse the memory of a write that it believes has failed, although
		// this message can still make the write take effect.
		buf := s.c.Pool.Get(n)
		copyBlocks(buf.Bytes(), m.Data)
		queued.Data = cache.Refs{{Buf: buf, Len: n}}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed {
		queued.Data.Release()
		return
	}
	x.list = append(x.list, queued)
	if !x.delivering {
		x.delivering = true
		s.c.Clock.AfterFunc(0, s.deliverLoopback)
	}
}

// take returns the queued messages. If there are none, it marks the delivery as finished.
func (x *loopback) take() []wire.Message {
	x.mu.Lock()
	defer x.mu.Unlock()
	list := x.list
	x.list = nil
	x.delivering = len(list) > 0
	return list
}

// deliverLoopback delivers the queued messages and schedules another delivery for later ones.
func (s *Server) deliverLoopback() {
	list := s.loopback.take()
	for i := range list {
		m := &list[i]
		if l, who := s.addressee(s.c.Self, m); l != nil {
			l.receive(who, m)
		}
		m.Data.Release()
	}
	if len(list) > 0 {
		s.c.Clock.AfterFunc(0, s.deliverLoopback)
	}
}

// close releases the memory of messages that will not be delivered.
func (x *loopback) close() {
	x.mu.Lock()
	x.closed = true
	x.mu.Unlock()
	for _, m := range x.take() {
		m.Data.Release()
	}
}
