package replica

import (
	"slices"
	"sync"

	"petal/cluster/cache"
	"petal/cluster/wire"
)

// loopback carries messages between two members of a link on this same node, while the link moves
// from one of its bricks to another. It acts as a connection between them: messages are copied when
// they are sent, and delivered later, in order, by a caller that holds no lock of a member. No
// message gets lost as long as the process runs, so each of the two members always counts as up to
// the other.
type loopback struct {
	mu         sync.Mutex // taken after a member's
	list       []wire.Message
	delivering bool // a delivery is in progress, or will be
	closed     bool // the node is closed
}

// send takes a copy of a message, which names the two members.
func (x *loopback) send(s *Server, m *wire.Message) {
	letter := *m
	letter.Body, letter.Data = slices.Clone(m.Body), nil
	if n := m.DataLength(); n > 0 {
		// Copy the data: after a failure the caller may reuse the memory of a write, and this copy may be the
		// one that takes effect.
		buf := s.c.Pool.Get(n)
		copyBlocks(buf.Bytes(), m.Data)
		letter.Data = cache.Refs{{Buf: buf, Len: n}}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed {
		letter.Data.Release()
		return
	}
	x.list = append(x.list, letter)
	if !x.delivering {
		x.delivering = true
		s.c.Clock.AfterFunc(0, s.deliverLoopback)
	}
}

// take returns the messages to deliver. If there are none, the delivery ends.
func (x *loopback) take() []wire.Message {
	x.mu.Lock()
	defer x.mu.Unlock()
	list := x.list
	x.list = nil
	x.delivering = len(list) > 0
	return list
}

// deliverLoopback delivers the messages that have been sent until now, and has later ones delivered
// after that.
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
