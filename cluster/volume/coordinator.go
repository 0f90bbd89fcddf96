package volume

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/replica"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Replica is this node's own part of the links, as the coordinator uses it.
type Replica interface {
	Do(*replica.Op)
	Cancel(id placement.OpID, key placement.Key, done func(status wire.Status, head placement.NodeID))
	Mapped(links *placement.Positions, key placement.Key, since placement.Epoch, last placement.Chunk, most int, done func(found []replica.MappedChunk, more bool, status wire.Status))
	Flush(done func(error))
	Prefetch(placement.Key)
}

// Brick is what the coordinator needs to know about this node's disks.
type Brick interface {
	// Failed returns why the disk has failed on which this node has a link, nil if it has not.
	Failed(placement.LinkID) error
	// Missing returns why that disk could not be opened, nil if it was or is on its way.
	Missing(placement.LinkID) error
	Usage(placement.Family, placement.Epoch) int64 // of the whole family, if the node is 0
}

// Sender sends messages to other servers.
type Sender interface {
	// Send reports false if the message has not left and never will. It neither
	// blocks nor calls back, and keeps references to the data.
	Send(to placement.NodeID, m *wire.Message) bool
}

// Coordinator is what the volumes of a node share: the ops under way, the choice of the
// server that each is sent to, and what is known about the servers. Methods are safe
// for concurrent use.
type Coordinator struct {
	self  placement.NodeID
	pool  *slab.Pool
	clock times.Clock
	times times.Times
	net   Sender // nil: this node is alone

	localNode   atomic.Pointer[localNode]
	lapsed      atomic.Bool // the lease has ended: every command ends, too
	incarnation atomic.Uint32
	number      atomic.Uint64 // of the last op id

	flying   atomic.Int64 // ops in lists
	watching atomic.Bool  // hedgeLate is scheduled
	ticking  atomic.Bool
	tick     atomic.Uint32 // counts ticks while there are any, from 1
	shards   [flightShards]flightShard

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
	volumes  volumes
}

// localNode is this node's own storage, once it is open.
type localNode struct {
	Replica
	Brick
}

const flightShards = 16

// flightShard has a part of the ops that are with a server, by their id's number.
type flightShard struct {
	mu            sync.Mutex
	by            map[uint64]*chunkOp
	reads, writes opList // reads of a chunk that has one copy are among the writes
	_             [8]byte
}

// list returns the list that an op belongs to.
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

// New returns the coordinator of server self. Its commands wait until Start. net is
// nil if there are no other servers.
func New(self placement.NodeID, pool *slab.Pool, clock times.Clock, t times.Times, net Sender) *Coordinator {
	c := &Coordinator{self: self, pool: pool, clock: clock, times: t, net: net}
	c.messages.New = func() any { return new(wire.Message) }
	c.volumes.open = map[meta.ID]*Volume{}
	c.volumes.now.Store(&agreed{State: &meta.State{}})
	c.tick.Store(1)
	for i := range c.shards {
		c.shards[i].by = map[uint64]*chunkOp{}
	}
	return c
}

// SetLocal sets the node's own storage, before Start. A witness has none.
func (c *Coordinator) SetLocal(r Replica, b Brick) { c.localNode.Store(&localNode{r, b}) }

// Start sets the incarnation of this process. From then on the coordinator sends commands.
func (c *Coordinator) Start(incarnation uint64) {
	c.incarnation.Store(uint32(incarnation))
	c.Wake()
}

// localReplica is this node's own member of links, nil if it has none (yet).
func (c *Coordinator) localReplica() Replica {
	if h := c.localNode.Load(); h != nil {
		return h.Replica
	}
	return nil
}

// flush makes durable what this node has acknowledged before it was durable.
func (c *Coordinator) flush(done func(error)) {
	if m := c.localReplica(); m != nil {
		m.Flush(done)
		return
	}
	done(nil)
}

// opID returns a new identity for an op. The incarnation is filled in when the op is
// sent.
func (c *Coordinator) opID() placement.OpID {
	return placement.OpID{Coordinator: uint32(c.self), Number: c.number.Add(1)}
}

func (c *Coordinator) shard(number uint64) *flightShard { return &c.shards[number%flightShards] }

// send begins an attempt, or ends the op if the volume's state forbids one. The caller
// owned the op and must not touch it afterwards.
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

// sendLocal has this node's own replica carry the op out. Done may come before Do
// returns, as when all is cached; such an op is never tracked. Else it is tracked here,
// and whichever comes second, the end of this function or Done, handles the result.
func (c *Coordinator) sendLocal(p *chunkOp, r *route) {
	m := c.localReplica()
	if m == nil {
		c.wait(p)
		return
	}
	p.node, p.atReplica, p.Age, p.wasInDoubt = c.self, true, 0, p.inDoubt
	p.Op.Local = !p.writes() && !p.wide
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
	if !p.writes() && !r.singleCopy() {
		p.sent = c.clock.Now()
	}
	c.track(p)
	if p.attemptHalves.Add(1) == 2 {
		c.localAttemptEnded(p)
	}
}

// replicaDone is Op.Done of a local attempt.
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

// sendRemote has another server carry the op out.
func (c *Coordinator) sendRemote(p *chunkOp, r *route, to placement.NodeID) {
	if c.net == nil {
		c.wait(p)
		return
	}
	c.counts.remote.Add(1)
	m := c.messages.Get().(*wire.Message)
	m.Kind, m.Op, m.Ver, m.VVer, m.Link, m.Key = kindOf[p.Kind], p.ID, r.Ver, p.VVer, r.link, p.Key
	m.From, m.To = p.From, p.To
	if p.Again {
		m.Code = replica.CodeAgain
	}
	switch p.Kind {
	case replica.Read:
		if !p.wide {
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
		p.inDoubt = true // until a server says that it had no effect
	}
	p.node, p.atReplica, p.Lazy = to, false, false
	c.copies.begin(p)
	id := p.ID
	p.Again = true
	c.track(p) // the answer may come before Send returns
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
	replica.Erase: wire.Erase, replica.MoveSeals: wire.MoveSeals, replica.Lose: wire.Lose,
}

// track puts an op that a server has into its shard. Whoever removes it owns it.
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

// untrack removes an op from its shard, which is locked. The caller owns it then.
func (c *Coordinator) untrack(s *flightShard, p *chunkOp) {
	delete(s.by, p.ID.Number)
	s.list(p).remove(p)
	p.place = unlisted
	c.flying.Add(-1)
}

// count counts an op that goes into a list, and keeps the ticks going.
func (c *Coordinator) count(p *chunkOp) {
	c.flying.Add(1)
	if p.began == 0 {
		p.began = c.tick.Load()
	}
	if !c.ticking.Load() && c.ticking.CompareAndSwap(false, true) {
		c.clock.AfterFunc(c.times.Command/ageTicks, c.onTick)
	}
}

// A command's age is counted in ticks, which is cheaper than reading the clock for each
// op. An op that is ageMax ticks old is at least Command*14/16 old and less than Command.
const (
	ageTicks = 16
	ageMax   = ageTicks - 1
)

// claim removes and returns the op that server has under this id, nil if it has none.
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

// sendFailed handles an attempt whose message has not left and never will.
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

// Receive gets a Reply, CancelReply or MappedReply. Its data are lent until it
// returns, unless they are retained.
func (c *Coordinator) Receive(from placement.NodeID, m *wire.Message) {
	switch m.Kind {
	case wire.Reply:
		c.receiveReply(from, m)
	case wire.CancelReply:
		c.cancelEnd(from, m.Op, m.Status, m.Head)
	case wire.MappedReply:
		c.receiveMapped(from, m)
	}
}

// receiveReply handles another server's answer to an attempt.
func (c *Coordinator) receiveReply(from placement.NodeID, m *wire.Message) {
	c.copies.setQueue(from, m.Load)
	p := c.claim(m.Op, from)
	if p == nil {
		return // too late, or to an attempt that counts no more
	}
	p.Status, p.Bad, p.At, p.Head, p.VerHere, p.VVerHere = m.Status, m.Bad, m.From, m.Head, m.Ver, m.VVer
	if p.Kind == replica.Read && p.Status == wire.OK && !p.takeBlocks(m) {
		p.Status = wire.Damaged
	}
	c.attemptEnded(p)
}

// takeBlocks takes the blocks of a read from its answer. It reports false if they
// are not what was asked for, or damaged.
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

// attemptEnded ends the op, or sends it again, by its Status. The caller owned the op.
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
		p.inDoubt = p.wasInDoubt // this attempt had no effect, except as said below
	}
	switch p.Status {
	case wire.Redirect, wire.MissingHere:
		c.counts.redirects.Add(1)
		if p.hint = p.Head; p.hint == p.node {
			p.hint = 0
			if !p.writes() && !p.wide { // the head itself lacks blocks: it is to fetch them, or to say that nobody has them
				p.hint, p.wide = p.node, true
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
		if err := c.diskFailed(p); err != nil {
			p.end(&unreachableError{err})
			return
		}
	}
	c.wait(p)
}

// diskFailed returns why this node's brick has failed, if that has the only copy of the
// op's chunk: then no retry can help.
func (c *Coordinator) diskFailed(p *chunkOp) error {
	h, r := c.localNode.Load(), p.route()
	if p.node != c.self || h == nil || !r.singleCopy() {
		return nil
	}
	return h.Failed(r.link)
}

// missing reports whether the op's chunk lies only on a disk of this node that could not be
// opened.
func (c *Coordinator) missing(p *chunkOp) bool {
	h, r := c.localNode.Load(), p.route()
	return p.node == c.self && h != nil && r.singleCopy() && h.Missing(r.link) != nil
}

// redirectsMax is how many redirects an op follows at once. Beyond, it waits a little
// each time.
const redirectsMax = 3
