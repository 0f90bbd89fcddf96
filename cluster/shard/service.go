package shard

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// Config configures a Service. All fields are required.
type Config struct {
	Self        placement.NodeID
	Incarnation uint64
	Pool        *slab.Pool
	Clock       times.Clock
	Times       times.Source
	Wall        func() time.Time // dates the passes that are stored

	// State returns the cluster state. The state includes this process's start and never moves backwards.
	State func() *meta.State
	// Brick returns the open brick with the given number, or nil.
	Brick func(number uint32) *brick.Brick
	// Send sends a message to another node, as replica.Transport does.
	Send func(to placement.NodeID, m *wire.Message) bool
	// Run calls f in a context that may block on the drive, unless the node is shutting down.
	Run func(f func())
	// Repair is replica.Server.Repair.
	Repair func(link placement.LinkID, brick uint32, key placement.Key, bad placement.Mask, done func())
}

// Service makes calls to the bricks of any node, and answers the calls to this node's bricks. See the package
// comment.
type Service struct {
	c        Config
	holder   holder
	degraded atomic.Uint64

	mu      sync.Mutex
	calls   map[uint64]*call // by number
	last    uint64
	ticking bool
	closed  bool
}

func New(c Config) *Service {
	s := &Service{c: c, calls: map[uint64]*call{}}
	s.holder.init(s)
	return s
}

// DegradedReads returns the number of reads of sealed blocks that needed reconstruction from parity.
func (s *Service) DegradedReads() uint64 { return s.degraded.Load() }

// call is a request awaiting its answer. The goroutine that removes it from Service.calls completes it.
type call struct {
	to    placement.Brick
	since time.Duration
	limit time.Duration
	done  func(status wire.Status, body []byte)

	late      func() // if not nil, called once when the call has taken longer than lateAfter
	lateAfter time.Duration

	got []Blocks // results of a read; done releases them
	n   int      // number of results received

	trace waits.Trace // of a timed read
}

// begin registers a call and stores its ID in m. After Close it fails the call and returns false.
func (s *Service) begin(c *call, m *wire.Message) bool {
	c.since = s.c.Clock.Now()
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		c.done(wire.NotReady, nil)
		return false
	}
	defer s.mu.Unlock()
	s.last++
	s.calls[s.last] = c
	m.Op = placement.OpID{Coordinator: uint32(s.c.Self), Incarnation: uint32(s.c.Incarnation), Number: s.last}
	s.keepTicking()
	return true
}

// request sends one message of a call, and fails the call if the message cannot be sent.
func (s *Service) request(to placement.NodeID, m *wire.Message) bool {
	sent := s.send(to, m)
	if !sent {
		s.answer(to, &wire.Message{Kind: wire.CallDone, Op: m.Op, Status: wire.NotReady})
	}
	return sent
}

var messages = sync.Pool{New: func() any { return new(wire.Message) }}

// recycle clears a sent message and returns it to the pool, keeping the capacity of its slices.
func recycle(m *wire.Message) {
	m.Data.Release()
	*m = wire.Message{Data: m.Data, Body: m.Body[:0]}
	messages.Put(m)
}

// send sends a message to a node, which may be this one.
func (s *Service) send(to placement.NodeID, m *wire.Message) bool {
	if to != s.c.Self {
		return s.c.Send(to, m)
	}
	s.Receive(to, m)
	return true
}

// Receive handles a Call, Put, Got or CallDone. It does not retain m.
func (s *Service) Receive(from placement.NodeID, m *wire.Message) {
	if m.Flags&wire.FlagZero != 0 || from != s.c.Self && !m.Verify() {
		m.Status = wire.Damaged
	}
	switch m.Kind {
	case wire.Call:
		s.holder.call(from, m)
	case wire.Put:
		s.holder.put(from, m)
	default:
		s.answer(from, m)
	}
}

// answer handles a reply, or one part of it.
func (s *Service) answer(from placement.NodeID, m *wire.Message) {
	s.mu.Lock()
	c, status := s.calls[m.Op.Number], m.Status
	if c == nil || c.to.Server != from || m.Op.Incarnation != uint32(s.c.Incarnation) {
		s.mu.Unlock()
		return
	}
	switch {
	case status != wire.OK:
	case (m.Kind == wire.Got) != (len(c.got) > 0) || m.Index != uint64(c.n):
		status = wire.Damaged
	case m.Kind == wire.Got:
		c.got[c.n].Add(m.Mask, m.Data, m.Sum[:])
		c.got[c.n].Bad, c.got[c.n].DriveFailed = m.Bad, m.Code == wire.CodeDriveError
		if c.trace = m.Trace; m.Flags&wire.FlagTimed != 0 && from != s.c.Self {
			c.trace = m.Trace.Via(s.c.Clock.Now() - c.since)
		}
		if c.n++; c.n < len(c.got) {
			s.mu.Unlock()
			return
		}
	}
	delete(s.calls, m.Op.Number)
	s.mu.Unlock()
	c.done(status, m.Body)
}

func (c *call) release() {
	for i := range c.got {
		c.got[i].Release()
	}
}

// keepTicking schedules tick if calls are outstanding. s.mu is held.
func (s *Service) keepTicking() {
	if !s.ticking && len(s.calls) > 0 {
		s.ticking = true
		s.c.Clock.AfterFunc(s.c.Times.Current().Renewal/2, func() { s.c.Run(s.tick) })
	}
}

// tick reports late calls and fails those that have timed out.
//
// A brick on which a host's read has used up half of its time probably hangs. Its node can take a minute to notice
// that, so the later reads get no allowance for the queue of a hard disk.
func (s *Service) tick() {
	now, soonest := s.c.Clock.Now(), s.c.Times.Current().Renewal
	var late []func()
	hangs := map[placement.Brick]bool{}
	s.failCalls(func(c *call) bool {
		age := now - c.since
		if c.lateAfter > 0 && age >= c.limit/2 {
			hangs[c.to] = true
		}
		if c.late != nil && (age >= c.lateAfter || age >= soonest && hangs[c.to]) {
			late, c.late = append(late, c.late), nil
		}
		return age >= c.limit
	})
	for _, f := range late {
		f()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ticking = false
	s.keepTicking()
}

// failCalls fails the selected calls, oldest first.
func (s *Service) failCalls(which func(*call) bool) {
	var over []*call
	s.mu.Lock()
	for _, n := range slices.Sorted(maps.Keys(s.calls)) {
		if which(s.calls[n]) {
			over = append(over, s.calls[n])
			delete(s.calls, n)
		}
	}
	s.mu.Unlock()
	for _, c := range over {
		c.done(wire.NotReady, nil)
	}
}

// Down reports that the connection to a node is lost, along with all messages in flight.
func (s *Service) Down(peer placement.NodeID) {
	s.holder.dropRuns(func(id placement.OpID) bool { return id.Coordinator == uint32(peer) })
	s.failCalls(func(c *call) bool { return c.to.Server == peer })
}

// Close fails all outstanding and future calls. The transport must be closed first.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.holder.dropRuns(func(placement.OpID) bool { return true })
	s.failCalls(func(*call) bool { return true })
}
