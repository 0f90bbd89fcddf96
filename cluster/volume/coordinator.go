package volume

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// Replica is the coordinator's interface to this node's link members. *replica.Server implements it.
type Replica interface {
	Do(*replica.Op)
	Cancel(id placement.OpID, key placement.Key, done func(status wire.Status, head placement.NodeID))
	Mapped(links *placement.Positions, key placement.Key, since placement.Epoch, last placement.Chunk, most int, done mappedFunc)
	Flush(done func(error))
	Prefetch(first placement.Key, chunks int)
}

// Brick is the coordinator's interface to this node's bricks.
type Brick interface {
	// Failed returns the error of the brick that stores a link, or nil if that brick has not failed.
	Failed(placement.LinkID) error
	// Missing returns why the brick that stores a link could not be opened, or nil if it is open or opening.
	Missing(placement.LinkID) error
	// AwaitRoom returns nil unless the brick that stores a link is far behind with its cached writes. The result then works
	// like brick.Backlog.AwaitRoom.
	AwaitRoom(placement.LinkID) func(done func())
	Usage(placement.Family, placement.Epoch) int64 // bytes in use by one epoch, or by the whole family if the epoch is 0
}

// Sender sends messages to other nodes.
type Sender interface {
	// Send returns false if the message was not sent and never will be. It neither blocks nor calls back, and
	// takes its own references to the data. It must refuse a message that is overdue on the coordinator's clock (R13).
	Send(to placement.NodeID, m *wire.Message) bool
}

// Coordinator is the state that the volumes of a node share. It tracks the ops in flight and the health of
// the nodes, and chooses the node for each op. Its methods are safe for concurrent use.
type Coordinator struct {
	// Leased, if set, reports whether the node holds a lease at this moment. SetLapsed may come later, if the process
	// was paused. Leased must be set before the first command.
	Leased func() bool
	// Waits, if set, records where commands spend their time. It must be set before the first command.
	Waits *waits.Ledger

	self  placement.NodeID
	pool  *slab.Pool
	clock times.Clock
	times times.Source
	net   Sender // nil in a single-node cluster

	localNode   atomic.Pointer[localNode]
	lapsed      atomic.Bool // the lease has ended, so all commands fail
	incarnation atomic.Uint32
	number      atomic.Uint64 // number of the last op ID

	outstanding atomic.Int64 // number of ops in flight or waiting
	watching    atomic.Bool  // hedgeLate is scheduled
	ticking     atomic.Bool
	tick        atomic.Uint32 // counts the calls of onTick, for waits.Sampler
	shards      [flightShards]flightShard

	mu      sync.Mutex
	waiting opList
	timer   times.Timer
	timerAt time.Duration
	closed  bool

	orphans  orphans
	copies   copyTable
	counts   counters
	messages sync.Pool
	calls    pendingCalls
	flushers flushers
	volumes  volumes
}

// localNode is this node's own storage, once it is open.
type localNode struct {
	Replica
	Brick
}

const flightShards = 16

// flightShard holds a subset of the ops in flight, selected by the number in their ID. The ops are divided in
// this way to reduce lock contention. It has nothing to do with the shards of parity disks.
type flightShard struct {
	mu            sync.Mutex
	by            map[uint64]*chunkOp
	reads, writes opList // reads holds only the reads whose latency is measured, which may be hedged; writes holds all other ops
	_             [8]byte
}

func (s *flightShard) list(p *chunkOp) *opList {
	if p.sent != 0 {
		return &s.reads
	}
	return &s.writes
}

// opList is a queue of ops.
type opList struct{ first, last *chunkOp }

func (l *opList) push(p *chunkOp) {
	p.prev, p.next = l.last, nil
	if l.last == nil {
		l.first = p
	} else {
		l.last.next = p
	}
	l.last = p
}

func (l *opList) remove(p *chunkOp) {
	if p.prev == nil {
		l.first = p.next
	} else {
		p.prev.next = p.next
	}
	if p.next == nil {
		l.last = p.prev
	} else {
		p.next.prev = p.prev
	}
	p.prev, p.next = nil, nil
}

// New returns the coordinator of node self. Its commands wait until Start is called. net is nil if there are
// no other nodes.
func New(self placement.NodeID, pool *slab.Pool, clock times.Clock, t times.Source, net Sender) *Coordinator {
	c := &Coordinator{self: self, pool: pool, clock: clock, times: t, net: net}
	c.messages.New = func() any { return new(wire.Message) }
	c.volumes.open = map[meta.ID]*Volume{}
	c.volumes.now.Store(&routedState{State: &meta.State{}})
	for i := range c.shards {
		c.shards[i].by = map[uint64]*chunkOp{}
	}
	return c
}

// SetLocal sets the node's own storage. It must be called before Start, except on a witness, which has no
// storage.
func (c *Coordinator) SetLocal(r Replica, b Brick) { c.localNode.Store(&localNode{r, b}) }

// Start sets the incarnation of this process. From then on the coordinator sends commands.
func (c *Coordinator) Start(incarnation uint64) {
	c.incarnation.Store(uint32(incarnation))
	c.Wake()
}

// localReplica returns this node's Replica, or nil if there is none yet.
func (c *Coordinator) localReplica() Replica {
	if h := c.localNode.Load(); h != nil {
		return h.Replica
	}
	return nil
}

// opID returns a new op ID. The incarnation is filled in when the op is sent.
func (c *Coordinator) opID() placement.OpID {
	return placement.OpID{Coordinator: uint32(c.self), Number: c.number.Add(1)}
}

func (c *Coordinator) shard(number uint64) *flightShard { return &c.shards[number%flightShards] }

// send starts an attempt, or fails the op if the volume's state forbids it. The caller gives up ownership of
// the op.
func (c *Coordinator) send(p *chunkOp) {
	st := p.v.state.Load()
	if c.lapsed.Load() && !p.orphan {
		c.abort(p)
		return
	}
	if p.hedge != nil && p.hedge.decided.Load() {
		p.end(errHedged)
		return
	}
	if !p.cancelling {
		if err := p.refresh(st); err != nil {
			c.abandon(p, err)
			return
		}
	}
	if p.ID.Incarnation = c.incarnation.Load(); p.ID.Incarnation == 0 || !p.cancelling && c.orphans.blocks(p) {
		c.wait(p)
		return
	}
	if !p.writes() && p.node != 0 { // a repeated read goes its own way, without the rest of its run
		p.Ahead = 0
	}
	r := p.route()
	to := r.head()
	switch {
	case p.hint != 0:
		to, p.hint = p.hint, 0
	case !p.writes() && !r.singleCopy():
		to = c.choose(p, r)
	}
	p.Ver = r.Ver
	switch {
	case p.cancelling:
		c.sendCancel(p, to)
	case to == c.self:
		c.sendLocal(p, r)
	default:
		c.sendRemote(p, r, to)
	}
}

// sendLocal passes the op to this node's replica. If Done is called before Do returns, as for a cached read, the op
// is never tracked. Otherwise sendLocal tracks the op, and the replica may call Done at the same time. The result
// is then handled by sendLocal or by Done, whichever finishes last.
func (c *Coordinator) sendLocal(p *chunkOp, r *route) {
	m := c.localReplica()
	if m == nil {
		c.wait(p)
		return
	}
	p.node, p.atReplica, p.Age, p.wasInDoubt = c.self, true, 0, p.inDoubt
	p.Op.Local = !p.writes() && !p.mayFetch
	if p.Lazy = p.Lazy && r.singleCopy(); p.Lazy {
		p.v.lazy.Store(true)
	}
	c.copies.begin(p)
	p.attemptHalves.Store(0)
	m.Do(&p.Op)
	if p.attemptHalves.Load() == 1 {
		p.atReplica = false
		c.attemptEnded(p)
		return
	}
	if !p.writes() && !r.singleCopy() && !p.Job {
		p.sent = c.clock.Now()
	}
	c.track(p)
	if p.attemptHalves.Add(1) == 2 {
		c.localAttemptEnded(p)
	}
}

// replicaDone is Op.Done for a local attempt.
func (p *chunkOp) replicaDone() {
	if p.attemptHalves.Add(1) == 2 {
		p.v.c.localAttemptEnded(p)
	}
}

// localAttemptEnded handles the result of a local attempt that was tracked.
func (c *Coordinator) localAttemptEnded(p *chunkOp) {
	s := c.shard(p.ID.Number)
	s.mu.Lock()
	detached := p.place == unlisted
	if !detached {
		c.untrack(s, p)
	}
	s.mu.Unlock()
	if detached {
		c.copies.end(p, c, p.Status == wire.OK)
		p.unref()
		return
	}
	p.atReplica = false
	c.attemptEnded(p)
}

// sendRemote sends the op to another node.
func (c *Coordinator) sendRemote(p *chunkOp, r *route, to placement.NodeID) {
	if c.net == nil {
		c.wait(p)
		return
	}
	c.counts.remote.Add(1)
	m := c.messages.Get().(*wire.Message)
	m.Kind, m.Op, m.Ver, m.VVer, m.Link, m.Key = kindOf[p.Kind], p.ID, r.Ver, p.VVer, r.link, p.Key
	m.From, m.To, m.SendBy = p.From, p.To, p.sendBy
	if m.Code = replica.AheadCode(p.Ahead); p.Again {
		m.Code |= replica.CodeAgain
	}
	if p.Job && c.volumes.now.Load().Supports(change.JobMessages) {
		m.Flags |= wire.FlagJob
	}
	if p.IfLost {
		m.Flags |= wire.FlagIfLost
	}
	if p.IfAbsent {
		m.Flags |= wire.FlagIfAbsent
	}
	if p.Timed {
		m.Flags, p.timedFrom = m.Flags|wire.FlagTimed, c.clock.Now()
	}
	switch p.Kind {
	case replica.Read:
		if !p.mayFetch {
			m.Flags |= wire.FlagLocal
		}
	case replica.Write:
		m.Sum = p.Sum
		m.Data.Add(p.Buf, int(p.From%placement.BlockSize), int(p.To-p.From))
	case replica.CompareAndWrite:
		m.Data.Add(p.Buf, 0, p.Buf.Len())
		m.SetSums()
	}
	p.wasInDoubt = p.inDoubt
	if p.writes() {
		p.inDoubt = true // until a node reports that the op had no effect
	}
	p.node, p.atReplica, p.Lazy = to, false, false
	c.copies.begin(p)
	id := p.ID
	p.Again = true
	c.track(p) // track the op first, because the reply may arrive before Send returns
	sent := c.net.Send(to, m)
	m.Data.Release()
	data := m.Data
	*m = wire.Message{Data: data}
	c.messages.Put(m)
	if !sent {
		c.sendFailed(id, to)
	}
}

var kindOf = [...]wire.Kind{
	replica.Read: wire.Read, replica.Write: wire.Write, replica.Zero: wire.Zero, replica.CompareAndWrite: wire.CompareAndWrite,
	replica.Erase: wire.Erase, replica.MoveSeals: wire.MoveSeals, replica.Lose: wire.Lose, replica.Move: wire.Move,
}

// track adds an op in flight to its shard. The goroutine that removes it becomes its owner.
func (c *Coordinator) track(p *chunkOp) {
	c.count(p)
	s, orphan := c.shard(p.ID.Number), p.orphan
	s.mu.Lock()
	p.place = inFlight
	s.by[p.ID.Number] = p
	s.list(p).push(p)
	if p.sent != 0 {
		c.watchForLate()
	}
	s.mu.Unlock()
	if !orphan && c.lapsed.Load() {
		c.AbortAll()
	}
}

// untrack removes an op from its shard, whose lock is held. The caller becomes its owner.
func (c *Coordinator) untrack(s *flightShard, p *chunkOp) {
	delete(s.by, p.ID.Number)
	s.list(p).remove(p)
	p.place = unlisted
	c.outstanding.Add(-1)
}

// count increments c.outstanding for an op that is being added to a list, and starts the ticks if necessary.
func (c *Coordinator) count(p *chunkOp) {
	if p.sendBy == 0 {
		p.sendBy = c.clock.Now() + c.ageMax()
	}
	c.outstanding.Add(1)
	c.keepTicking()
}

// keepTicking schedules onTick unless it is scheduled.
func (c *Coordinator) keepTicking() {
	if !c.ticking.Load() && c.ticking.CompareAndSwap(false, true) {
		c.clock.AfterFunc(c.times.Current().Command/commandTicks, c.onTick)
	}
}

// commandTicks is how often the coordinator looks for expired ops during Times.Command.
const commandTicks = 16

// ageMax returns the age at which an op expires. It leaves one tick to notice that within Times.Command. Ages are read from the
// clock and not counted in ticks, because timers fire late on a busy machine.
func (c *Coordinator) ageMax() time.Duration {
	return c.times.Current().Command * (commandTicks - 1) / commandTicks
}

// claim removes and returns the op with this ID if it is in flight at the given node. Otherwise it returns
// nil.
func (c *Coordinator) claim(id placement.OpID, node placement.NodeID) *chunkOp {
	if id.Coordinator != uint32(c.self) || id.Incarnation != c.incarnation.Load() {
		return nil
	}
	s := c.shard(id.Number)
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.by[id.Number]
	if p == nil || p.node != node || p.atReplica {
		return nil
	}
	c.untrack(s, p)
	return p
}

// sendFailed handles an attempt whose message was not sent and never will be.
func (c *Coordinator) sendFailed(id placement.OpID, node placement.NodeID) {
	if p := c.claim(id, node); p != nil {
		c.copies.end(p, c, false)
		if !p.cancelling {
			p.inDoubt = p.wasInDoubt
		}
		p.avoid = node
		c.wait(p)
	}
}

// Receive handles a Reply, CancelReply, MappedReply or FlushReply. The caller may release m's data when Receive
// returns; Receive takes references to the data that it keeps.
func (c *Coordinator) Receive(from placement.NodeID, m *wire.Message) {
	switch m.Kind {
	case wire.Reply:
		c.receiveReply(from, m)
	case wire.CancelReply:
		c.cancelEnd(from, m.Op, m.Status, m.Head)
	case wire.MappedReply:
		c.receiveMapped(from, m)
	case wire.FlushReply:
		c.callEnded(m.Op, from, nil, false, m.Status)
	}
}

func (c *Coordinator) receiveReply(from placement.NodeID, m *wire.Message) {
	c.copies.setQueue(from, m.Load)
	p := c.claim(m.Op, from)
	if p == nil {
		return // the reply is late, or belongs to an obsolete attempt
	}
	p.Cause, p.Load.Held = replica.Cause(m.Code), m.Load.Held
	p.Status, p.Bad, p.At, p.Head, p.VerHere, p.VVerHere = m.Status, m.Bad, m.From, m.Head, m.Ver, m.VVer
	if p.Kind == replica.Read && p.Status == wire.OK && !p.takeBlocks(m) {
		p.Status = wire.Damaged
	} else if p.Timed && m.Flags&wire.FlagTimed != 0 {
		p.Trace, p.transit = m.Trace, max(c.clock.Now()-p.timedFrom-m.Trace.Held, 0)
	}
	c.attemptEnded(p)
}

// takeBlocks takes the blocks of a read from its reply. It returns false if they are damaged or do not match
// the request.
func (p *chunkOp) takeBlocks(m *wire.Message) bool {
	want := p.span.mask()
	if m.From != p.From || m.To != p.To || m.Mask&m.Zeros != 0 || m.Mask|m.Zeros != want || !m.Verify() {
		return false
	}
	ref, off := 0, 0
	for i := range placement.BlocksPerChunk {
		switch bit := placement.Mask(1) << i; {
		case m.Zeros&bit != 0:
			p.Bufs.Add(p.v.c.pool.Zero(), i*placement.BlockSize, placement.BlockSize)
		case m.Mask&bit != 0:
			for n := placement.BlockSize; n > 0; {
				x := m.Data[ref]
				k := min(n, x.Len-off)
				p.Bufs.Add(x.Buf, x.Off+off, k)
				n -= k
				if off += k; off == x.Len {
					ref, off = ref+1, 0
				}
			}
		}
	}
	return true
}

// attemptEnded completes or resends the op, depending on its Status. The caller gives up ownership of the op.
func (c *Coordinator) attemptEnded(p *chunkOp) {
	c.copies.end(p, c, p.Status == wire.OK)
	if p.second && p.Status != wire.OK {
		p.end(statusError(p.Status))
		return
	}
	switch p.Status {
	case wire.OK, wire.Miscompare, wire.NoSpace, wire.Invalid, wire.Medium:
		p.end(p.outcome())
		return
	case wire.Canceled:
		if !p.cancelling {
			p.end(ErrBusy)
			return
		}
		c.canceled(p)
		return
	}
	p.Bufs.Release()
	p.Again, p.avoid = true, p.node
	if !p.cancelling {
		p.inDoubt = p.wasInDoubt // assume that this attempt had no effect; the default case below handles the statuses that leave this open
	}
	switch p.Status {
	case wire.Redirect, wire.MissingHere:
		c.counts.redirects.Add(1)
		if p.hint = p.Head; p.hint == p.node {
			p.hint = 0
			if !p.writes() && !p.mayFetch { // the head itself lacks blocks, so ask it again and allow it to fetch them from other members
				p.hint, p.mayFetch = p.node, true
			}
		}
		if p.hint != 0 && p.tries < redirectsMax {
			p.tries++
			c.send(p)
			return
		}
		if c.missing(p) {
			p.end(p.missingError())
			return
		}
	case wire.OldVVer:
		if p.v.state.Load().vver > p.VVer {
			c.send(p)
			return
		}
	case wire.TooOld, wire.Damaged:
	default:
		p.inDoubt = p.writes()
		if err := c.driveFailed(p); err != nil {
			p.end(&unreachableError{err})
			return
		}
	}
	c.wait(p)
}

// driveFailed returns the error of this node's brick if it has failed and holds the only copy of the op's
// chunk. No retry can succeed in that case.
func (c *Coordinator) driveFailed(p *chunkOp) error {
	h, r := c.localNode.Load(), p.route()
	if p.node != c.self || h == nil || !r.singleCopy() {
		return nil
	}
	return h.Failed(r.link)
}

// missing reports whether the only copy of the op's chunk is on a brick of this node that could not be
// opened.
func (c *Coordinator) missing(p *chunkOp) bool {
	h, r := c.localNode.Load(), p.route()
	return p.node == c.self && h != nil && r.singleCopy() && h.Missing(r.link) != nil
}

// redirectsMax is the number of redirects that an op follows immediately. Later attempts wait briefly.
const redirectsMax = 3
