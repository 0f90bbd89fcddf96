package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// network carries messages between processes as package peer does. Each pair of processes has a data
// connection and a best-effort channel for raft messages. The data connection carries three classes of
// messages, each in the order that wire.Class promises, and is up or down for all of them together.
//
//	         dial              both greeted                  partition, death, timeout
//	closed --------> dialling --------------> up at both ----------------------> closed, at different times at each end
//
// From the moment that one end closes, the messages in flight to that end are lost. No message of an old
// connection arrives on a new one.
type network struct {
	distance time.Duration // added to the delay of every message

	e     *engine
	rng   *rand.Rand
	edges map[[2]placement.NodeID]*edge // of each ordered pair
	ends  []*endpoint                   // of the running processes, sorted by node
	conns map[[2]placement.NodeID]*conn // of each pair, lower node first

	// finds, if set, reports whether a process knows the address of another.
	finds func(a, b *endpoint) bool

	see func(to *machine, m *wire.Message) // if set, called for each message that arrives

	width int     // number of separately ordered connections in each class that is divided by link
	scale float64 // factor applied to timeouts
	stats struct{ sent, delivered, lost, downs uint64 }
}

// edge is the path from one machine to another.
type edge struct {
	cut     bool // messages are held until the partition or the connection ends
	cutRaft bool // raft messages are dropped
	slow    time.Duration
	lossy   float64 // fraction of raft messages that are lost
}

// conn is a data connection. Side 0 belongs to the lower node.
type conn struct {
	ends   [2]*endpoint
	up     [2]bool
	closed [2]bool
	ways   [2]way // from side 0, from side 1
	fate   uint64 // counts the timeouts that were scheduled; only the latest one can close the connection

	overfull bool // a queue has overflowed, so both sides are about to close
}

// way is one direction of a connection.
type way struct {
	last [wire.Classes][widthMax]time.Duration // when the latest message of a connection arrives
	held []func()                              // messages held by a partition
}

const (
	widthMax    = 4
	queueBytes  = 128 << 20 // for all classes together; package peer allows this much for one
	dialEvery   = 20 * time.Millisecond
	noticeLeast = 150 * time.Millisecond // minimum timeout of a silent connection; noticeMost is the maximum
	noticeMost  = 2200 * time.Millisecond
)

func newNetwork(e *engine, scale float64) *network {
	return &network{
		e: e, scale: scale, width: 1 + e.rng("connections").IntN(widthMax), rng: e.rng("network"),
		edges: map[[2]placement.NodeID]*edge{}, conns: map[[2]placement.NodeID]*conn{},
	}
}

// scaled picks a random timeout at the run's time scale.
func (n *network) scaled(least, most time.Duration) time.Duration {
	return time.Duration(float64(between(n.rng, least, most)) * n.scale)
}

func (n *network) edge(a, b placement.NodeID) *edge {
	k := [2]placement.NodeID{a, b}
	if n.edges[k] == nil {
		n.edges[k] = &edge{}
	}
	return n.edges[k]
}

// endpoint is one process's transport.
type endpoint struct {
	n           *network
	m           *machine
	life        *life
	self        placement.NodeID
	incarnation uint64
	pool        *slab.Pool
	handler     handler
	peers       []placement.NodeID
	queued      map[placement.NodeID]int64
	raftLast    map[placement.NodeID]time.Duration
	closed      bool
	sent, bytes uint64
}

// handler mirrors cluster.Handler.
type handler interface {
	Receive(from placement.NodeID, incarnation uint64, m *wire.Message)
	Up(peer placement.NodeID, incarnation uint64)
	Down(peer placement.NodeID)
}

func (n *network) attach(m *machine, l *life, self placement.NodeID, pool *slab.Pool, h handler) *endpoint {
	p := &endpoint{n: n, m: m, life: l, self: self, pool: pool, handler: h,
		queued: map[placement.NodeID]int64{}, raftLast: map[placement.NodeID]time.Duration{}}
	n.ends = slices.DeleteFunc(n.ends, func(o *endpoint) bool { return o.self == self })
	n.ends = append(n.ends, p)
	slices.SortFunc(n.ends, func(a, b *endpoint) int { return int(a.self) - int(b.self) })
	return p
}

func (p *endpoint) setPeers(peers []placement.NodeID) {
	p.peers = slices.Clone(peers)
	slices.Sort(p.peers)
	for _, o := range p.n.ends {
		if c := p.n.conns[pair(p.self, o.self)]; c != nil && !slices.Contains(p.peers, o.self) {
			p.n.teardown(c, 0, time.Millisecond)
		}
		p.n.dial(p, o)
	}
}

// SetIncarnation lets the data connections come up.
func (p *endpoint) SetIncarnation(incarnation uint64) {
	p.incarnation = incarnation
	for _, o := range p.n.ends {
		p.n.dial(p, o)
	}
}

func (p *endpoint) Close() error {
	p.n.detach(p, 0, time.Millisecond)
	return nil
}

// detach closes an endpoint. Its peers notice after a delay between least and most.
func (n *network) detach(p *endpoint, least, most time.Duration) {
	p.closed = true
	n.ends = slices.DeleteFunc(n.ends, func(o *endpoint) bool { return o == p })
	for _, o := range slices.Clone(n.ends) {
		if c := n.conns[pair(p.self, o.self)]; c != nil && slices.Contains(c.ends[:], p) {
			side := c.side(p)
			c.closed[side] = true
			n.closeSide(c, 1-side, between(n.rng, least, most))
		}
	}
}

func pair(a, b placement.NodeID) [2]placement.NodeID {
	return [2]placement.NodeID{min(a, b), max(a, b)}
}

func (c *conn) side(p *endpoint) int {
	if c.ends[0] == p {
		return 0
	}
	return 1
}

// dial connects two processes, and keeps trying for as long as both are running and list each other as peers.
func (n *network) dial(a, b *endpoint) {
	if a == b || !n.wanted(a, b) || n.conns[pair(a.self, b.self)] != nil {
		return
	}
	if a.self > b.self {
		a, b = b, a
	}
	c := &conn{ends: [2]*endpoint{a, b}}
	n.conns[pair(a.self, b.self)] = c
	n.greet(c)
}

func (n *network) wanted(a, b *endpoint) bool {
	return !a.closed && !b.closed && !a.life.over && !b.life.over && a.incarnation != 0 && b.incarnation != 0 &&
		slices.Contains(a.peers, b.self) && slices.Contains(b.peers, a.self) && n.routed(a, b)
}

// routed reports whether one of two processes can dial the other.
func (n *network) routed(a, b *endpoint) bool {
	return n.finds == nil || n.finds(a, b) || n.finds(b, a)
}

// greet tries to bring a connection up.
func (n *network) greet(c *conn) {
	n.e.after(between(n.rng, dialEvery/2, dialEvery*2), nil, nil, func() {
		a, b := c.ends[0], c.ends[1]
		if !n.wanted(a, b) {
			// One process has died. Its successor may already have tried to dial, and been blocked by this
			// connection.
			n.forget(c)
			return
		}
		if n.edge(a.self, b.self).cut || n.edge(b.self, a.self).cut || a.m.paused() || b.m.paused() {
			n.greet(c)
			return
		}
		for side := range 2 {
			n.e.after(between(n.rng, 0, 2*time.Millisecond), c.ends[side].m, c.ends[side].life, func() { n.open(c, side) })
		}
	})
}

// open notifies one side that the connection is up, and delivers what the other side has already sent.
func (n *network) open(c *conn, side int) {
	if c.closed[side] || c.closed[1-side] {
		n.closeSide(c, side, 0)
		return
	}
	c.up[side] = true
	p, o := c.ends[side], c.ends[1-side]
	if n.e.tracing() {
		n.e.tracef("net: %d is connected with %d of incarnation %d", p.self, o.self, o.incarnation)
	}
	p.handler.Up(o.self, o.incarnation)
	n.release(c, 1-side)
	p.m.kick()
}

// release delivers the held messages that the given side has sent. It does nothing if the other side is not up yet,
// or if a partition still blocks that direction.
func (n *network) release(c *conn, side int) {
	to := 1 - side
	if !c.up[to] || n.edge(c.ends[side].self, c.ends[to].self).cut {
		return
	}
	held := c.ways[side].held
	c.ways[side].held = nil
	for _, f := range held {
		f()
	}
}

// teardown closes both sides, each after a random delay.
func (n *network) teardown(c *conn, least, most time.Duration) {
	for side := range 2 {
		n.closeSide(c, side, between(n.rng, least, most))
	}
}

// closeSide notifies a side after d that the connection is lost. When both sides are closed, they dial again.
func (n *network) closeSide(c *conn, side int, d time.Duration) {
	p := c.ends[side]
	n.e.after(d, p.m, nil, func() {
		if !c.closed[side] {
			c.closed[side] = true
			n.stats.downs++
			if c.up[side] && !p.closed && !p.life.over {
				if n.e.tracing() {
					n.e.tracef("net: %d lost its connection with %d", p.self, c.ends[1-side].self)
				}
				p.handler.Down(c.ends[1-side].self)
				p.m.kick()
			}
		}
		if c.closed[0] && c.closed[1] {
			n.forget(c)
		}
	})
}

// forget removes a connection that has ended, and lets its two nodes dial again. It does nothing if they already
// have a newer connection.
func (n *network) forget(c *conn) {
	k := pair(c.ends[0].self, c.ends[1].self)
	if n.conns[k] != c {
		return
	}
	delete(n.conns, k)
	var found [2]*endpoint
	for _, p := range n.ends {
		for i := range k {
			if p.self == k[i] {
				found[i] = p
			}
		}
	}
	if found[0] != nil && found[1] != nil {
		n.dial(found[0], found[1])
	}
}

// Send never calls a handler directly; all its effects happen in later events.
func (p *endpoint) Send(to placement.NodeID, m *wire.Message) bool {
	if p.life.over || p.closed || m.Overdue(p.m.clock.now()) {
		return false
	}
	if m.Kind.Class() == wire.ClassRaft {
		return p.sendRaft(to, m)
	}
	c := p.n.conns[pair(p.self, to)]
	if to == p.self || c == nil || !slices.Contains(c.ends[:], p) { // the connection may be that of this node's previous process
		return false
	}
	side := c.side(p)
	if !c.up[side] || c.closed[side] || c.overfull {
		return false
	}
	if p.queued[to] > queueBytes { // as in package peer, a connection that drops a message ends
		c.overfull = true
		p.n.teardown(c, 0, time.Millisecond)
		return false
	}
	frame, sent := p.encode(to, m), p.n.e.now
	p.queued[to] += int64(len(frame))
	p.n.carry(c, side, m, frame, sent)
	return true
}

func (p *endpoint) encode(to placement.NodeID, m *wire.Message) []byte {
	m.Sent = p.m.clock.now().Truncate(time.Microsecond)
	frame, err := m.AppendFrame(nil)
	if err != nil {
		panic(fmt.Sprintf("sim: node %d sends an invalid message: %v\n%s", p.self, err, messageText(m)))
	}
	p.n.stats.sent++
	p.sent++
	p.bytes += uint64(len(frame))
	if p.n.e.tracing() {
		p.n.e.tracef("%d > %d %v", p.self, to, messageText(m))
	}
	return frame
}

func (n *network) delay(from, to placement.NodeID) time.Duration {
	d := between(n.rng, 40*time.Microsecond, 250*time.Microsecond)
	if n.rng.IntN(50) == 0 {
		d *= 20
	}
	if slow := n.edge(from, to).slow; slow > 0 {
		d += between(n.rng, slow/2, 2*slow)
	}
	return d + n.distance
}

// carry sends a frame to the other side, behind the earlier frames of its connection.
func (n *network) carry(c *conn, side int, m *wire.Message, frame []byte, sent time.Duration) {
	from, to := c.ends[side], c.ends[1-side]
	class, index := m.Kind.Class(), 0
	if class.ByLink() {
		index = m.Connection(n.width)
	}
	last := &c.ways[side].last[class][index]
	at := max(*last, n.e.now+n.delay(from.self, to.self)+n.transit(from.m, to.m, len(frame), false))
	*last = at
	n.e.after(at-n.e.now, to.m, nil, func() { n.arrive(c, side, frame, sent) })
}

func (n *network) arrive(c *conn, side int, frame []byte, sent time.Duration) {
	from, to := c.ends[side], c.ends[1-side]
	switch {
	case c.closed[1-side] || to.closed || to.life.over:
		from.queued[to.self] -= int64(len(frame))
		n.stats.lost++
	case !c.up[1-side] || n.edge(from.self, to.self).cut || len(c.ways[side].held) > 0:
		c.ways[side].held = append(c.ways[side].held, func() { n.arrive(c, side, frame, sent) })
	default:
		from.queued[to.self] -= int64(len(frame))
		n.deliver(from, to, frame, sent, from.incarnation)
	}
}

func (n *network) deliver(from, to *endpoint, frame []byte, sent time.Duration, incarnation uint64) {
	var m wire.Message
	size, err := m.DecodeFrame(frame, to.pool)
	if err != nil || size != len(frame) {
		panic(fmt.Sprintf("sim: node %d sent an undecodable frame: %v", from.self, err))
	}
	under := n.e.now - sent
	m.Age = under + under/32 + 500*time.Microsecond
	n.stats.delivered++
	n.e.mixDigest(uint64(m.Kind) | uint64(to.self)<<8 | uint64(size)<<32)
	if n.e.tracing() {
		n.e.tracef("%d < %d %v", to.self, from.self, messageText(&m))
	}
	if n.see != nil {
		n.see(to.m, &m)
	}
	to.handler.Receive(from.self, incarnation, &m)
	m.Data.Release()
	to.m.kick()
}

// sendRaft sends a message of the raft class. These arrive in order, but any of them may be lost silently.
func (p *endpoint) sendRaft(to placement.NodeID, m *wire.Message) bool {
	n := p.n
	if !slices.Contains(p.peers, to) {
		return false
	}
	frame, sent, incarnation := p.encode(to, m), n.e.now, p.incarnation
	edge := n.edge(p.self, to)
	if edge.cutRaft || n.rng.Float64() < edge.lossy {
		n.stats.lost++
		return true
	}
	at := max(p.raftLast[to], n.e.now+n.delay(p.self, to))
	var goal *endpoint
	for _, o := range n.ends {
		if o.self == to {
			goal = o
		}
	}
	if p.raftLast[to] = at; goal == nil || !n.routed(p, goal) {
		n.stats.lost++
		return false
	}
	if len(frame) > smallPacket && (p.m.port.blocks || goal.m.port.blocks) {
		n.stats.lost++
		return true
	}
	if added := n.transit(p.m, goal.m, len(frame), true); added > 0 {
		at = max(at, n.e.now+added)
		p.raftLast[to] = at
	}
	n.e.after(at-n.e.now, goal.m, goal.life, func() {
		if goal.closed || n.edge(p.self, to).cutRaft {
			n.stats.lost++
			return
		}
		n.deliver(p, goal, frame, sent, incarnation)
	})
	return true
}

// cut partitions the edge from a to b, optionally for the raft class too. The data connection times out
// unless the partition heals first.
func (n *network) cut(a, b placement.NodeID, raftToo bool) {
	edge := n.edge(a, b)
	edge.cut, edge.cutRaft = true, edge.cutRaft || raftToo
	if c := n.conns[pair(a, b)]; c != nil {
		c.fate++
		fate := c.fate
		n.e.after(n.scaled(noticeLeast, noticeMost), nil, nil, func() {
			if c.fate == fate && (n.edge(a, b).cut || n.edge(b, a).cut) {
				n.teardown(c, 0, time.Duration(float64(noticeMost)*n.scale))
			}
		})
	}
}

// heal ends all faults of an edge, and delivers the messages that it held.
func (n *network) heal(a, b placement.NodeID) {
	edge := n.edge(a, b)
	*edge = edge0
	if c := n.conns[pair(a, b)]; c != nil {
		side := 0
		if c.ends[0].self != a {
			side = 1
		}
		n.release(c, side)
	}
}

var edge0 edge

// reset drops the connection of a pair, with all messages in flight.
func (n *network) reset(a, b placement.NodeID) {
	if c := n.conns[pair(a, b)]; c != nil {
		n.teardown(c, 0, 30*time.Millisecond)
	}
}

// silent lets the connections to a paused machine time out, unless it resumes first.
func (n *network) silent(m *machine, until time.Duration) {
	for _, o := range n.ends {
		c := n.conns[pair(m.id, o.self)]
		if o.self == m.id || c == nil {
			continue
		}
		c.fate++
		fate := c.fate
		n.e.after(n.scaled(noticeLeast, noticeMost), nil, nil, func() {
			if c.fate == fate && n.e.now < until {
				n.teardown(c, 0, time.Duration(float64(noticeMost)*n.scale))
			}
		})
	}
}
