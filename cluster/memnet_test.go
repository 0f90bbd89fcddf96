package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// memNet is a network in memory with the guarantees of package peer. Each message takes memDelay. A
// partitioned edge carries nothing and loses its connection.
type memNet struct {
	mu    sync.Mutex
	ports map[placement.NodeID]*memPort
	cuts  map[[2]placement.NodeID]bool
	lost  func(from, to placement.NodeID, m *wire.Message) bool // selects the messages to drop
	extra atomic.Int64                                          // added to memDelay, in nanoseconds
}

func newMemNet() *memNet {
	return &memNet{ports: map[placement.NodeID]*memPort{}, cuts: map[[2]placement.NodeID]bool{}}
}

// memPort is the Transport of one process.
type memPort struct {
	net         *memNet
	self        placement.NodeID
	clock       times.Clock
	pool        *slab.Pool
	h           Handler
	incarnation uint64
	up          map[placement.NodeID]bool

	mu     sync.Mutex
	more   *sync.Cond
	queue  []arrival
	closed bool
	ended  chan struct{}
}

const memDelay = 100 * time.Microsecond

// arrival is an event that is due at a process.
type arrival struct {
	at time.Time
	do func()
}

// port connects a process to the network.
func (n *memNet) port(self placement.NodeID, clock times.Clock, pool *slab.Pool, h Handler) *memPort {
	p := &memPort{net: n, self: self, clock: clock, pool: pool, h: h, up: map[placement.NodeID]bool{}, ended: make(chan struct{})}
	p.more = sync.NewCond(&p.mu)
	n.mu.Lock()
	n.ports[self] = p
	n.mu.Unlock()
	go p.run()
	return p
}

func (p *memPort) run() {
	defer close(p.ended)
	for {
		p.mu.Lock()
		for len(p.queue) == 0 && !p.closed {
			p.more.Wait()
		}
		if p.closed {
			p.mu.Unlock()
			return
		}
		a := p.queue[0]
		p.queue = p.queue[1:]
		p.mu.Unlock()
		// Wait in virtual time, but never with a timer that has already expired. See virtualClock.AfterFunc.
		if wait := time.Until(a.at); wait > 0 {
			<-time.After(wait)
		}
		a.do()
	}
}

func (p *memPort) post(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, arrival{time.Now().Add(memDelay + time.Duration(p.net.extra.Load())), f})
	p.more.Signal()
}

func edgeOf(a, b placement.NodeID) [2]placement.NodeID {
	return [2]placement.NodeID{min(a, b), max(a, b)}
}

// Send implements Transport.
func (p *memPort) Send(to placement.NodeID, m *wire.Message) bool {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	q := n.ports[to]
	raft := m.Kind.Class() == wire.ClassRaft
	if q == nil || n.ports[p.self] != p || n.cuts[edgeOf(p.self, to)] || !raft && !p.up[to] || m.Overdue(p.clock.Now()) {
		return false
	}
	if n.lost != nil && n.lost(p.self, to, m) {
		return true
	}
	frame, err := m.AppendFrame(nil)
	if err != nil {
		panic(err)
	}
	q.receive(p.self, p.incarnation, frame)
	return true
}

// receive passes a frame to the process after memDelay.
func (p *memPort) receive(from placement.NodeID, incarnation uint64, frame []byte) {
	p.post(func() {
		got := new(wire.Message)
		if _, err := got.DecodeFrame(frame, p.pool); err != nil {
			panic(err)
		}
		p.h.Receive(from, incarnation, got)
		got.Data.Release()
	})
}

// SetPeers implements Transport. The network already knows all nodes.
func (p *memPort) SetPeers([]Peer) {}

// SetIncarnation implements Transport.
func (p *memPort) SetIncarnation(i uint64) {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	p.incarnation = i
	for _, q := range n.ports {
		n.connect(p, q)
	}
}

// connect opens a connection if both ends exist. The caller holds mu.
func (n *memNet) connect(p, q *memPort) {
	if p == q || p.incarnation == 0 || q.incarnation == 0 || n.cuts[edgeOf(p.self, q.self)] || p.up[q.self] {
		return
	}
	p.up[q.self], q.up[p.self] = true, true
	ps, pi, qs, qi := p.self, p.incarnation, q.self, q.incarnation
	p.post(func() { p.h.Up(qs, qi) })
	q.post(func() { q.h.Up(ps, pi) })
}

// disconnect closes a connection. The caller holds mu.
func (n *memNet) disconnect(p, q *memPort) {
	if !p.up[q.self] {
		return
	}
	delete(p.up, q.self)
	delete(q.up, p.self)
	p.post(func() { p.h.Down(q.self) })
	q.post(func() { q.h.Down(p.self) })
}

// lose makes the network drop the messages for which f returns true. nil drops none.
func (n *memNet) lose(f func(from, to placement.NodeID, m *wire.Message) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lost = f
}

// cut partitions two nodes from each other, or reconnects them.
func (n *memNet) cut(a, b placement.NodeID, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[edgeOf(a, b)] = on
	p, q := n.ports[a], n.ports[b]
	switch {
	case p == nil || q == nil:
	case on:
		n.disconnect(p, q)
	default:
		n.connect(p, q)
	}
}

// Close implements Transport. Unsent messages are lost.
func (p *memPort) Close() error {
	n := p.net
	n.mu.Lock()
	if n.ports[p.self] == p {
		delete(n.ports, p.self)
	}
	for _, q := range n.ports {
		n.disconnect(p, q)
	}
	n.mu.Unlock()
	p.mu.Lock()
	p.closed = true
	p.more.Signal()
	p.mu.Unlock()
	<-p.ended
	return nil
}
