package volume

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// A read goes to its usual copy, unless another copy in sync is expected to answer in less than half the time. The usual copy is
// this node's own, because a read from another node costs several times as much CPU time. For the other links it lies on as
// few nodes as possible, so that more messages share a system call, and a block is cached only once.
//
// The estimate for a node is the average latency of its reads, scaled by the ratio of its present queue to the queues that those
// reads found. It therefore holds for any size of read, and for a drive that serves many reads concurrently. The queue is the
// number of ops that this coordinator has outstanding there, plus the length that the node last reported.
//
// This node's copy is used regardless of the estimates while its reads take less than promptTime. Sequential reads on hard
// disks ignore the estimates too (stream.go).
//
// When a node fails, the nodes that shared chunks with it must serve those chunks alone, and their queues
// grow. Reads of their other chunks then go to other copies, so the extra load spreads over the cluster.
const (
	remoteCost  = 50 * time.Microsecond // how much faster a remote copy must be to win over a local one
	usualFactor = 2                     // how many times faster a copy must be to win over the usual one
	promptTime  = 2 * time.Millisecond
	probeEvery  = 50                    // at most one in this many reads goes to the copy with the worst estimate, to measure it again
	probePause  = 20 * time.Millisecond // minimum time between two such reads
	slowFactor  = 4                     // a copy this many times slower than the best gets no reads for avoidTime
	slowMin     = 20 * time.Millisecond
	avoidTime   = time.Second
	lateAtFirst = 10 * time.Millisecond
	opUnit      = 256 // the length of a queue of one op; the lengths are averaged as integers
)

// copyTable tracks the reachability and read latency of the nodes that hold copies.
type copyTable struct {
	nodes     atomic.Pointer[[]*copyState] // indexed by NodeID
	reads     atomic.Uint64                // reads that had a choice of copies
	followers atomic.Uint64                // reads that went to the copy that was chosen for the first read of their run
	paid      atomic.Uint64                // number of those reads that have been used up to pay for hedges
	probed    atomic.Int64                 // time of the last probe, in nanoseconds
}

// copyState is the copyTable entry of one node. Times are in nanoseconds.
type copyState struct {
	up          atomic.Bool
	down        atomic.Int64  // time at which the connection was lost; 0 if it never was
	live        atomic.Int64  // time since which the leader has reported a lease for the node; 0 if it has none
	outstanding atomic.Int32  // this node's reads in flight there
	queue       atomic.Uint32 // queue length that the node last reported
	service     atomic.Int64  // moving average of the read latency
	found       atomic.Int64  // moving average of the length of the queue that those reads found
	p99         atomic.Int64  // approximate 99th percentile
	p995        atomic.Int64  // 99.5th percentile; see lateAfter
	answered    atomic.Int64  // time of the last reply that was measured
	avoidUntil  atomic.Int64  // the node gets no reads before this time
}

// nodesMax limits the node IDs in the table. IDs in a real cluster are small.
const nodesMax = 1 << 16

// grow adds entries for the given nodes. Calls must not overlap.
func (t *copyTable) grow(ids []placement.NodeID) {
	var list []*copyState
	if old := t.nodes.Load(); old != nil {
		list = append(list, *old...)
	}
	for _, id := range ids {
		for int(id) >= len(list) && id < nodesMax {
			list = append(list, new(copyState))
		}
	}
	t.nodes.Store(&list)
}

// of returns a node's entry, or nil.
func (t *copyTable) of(id placement.NodeID) *copyState {
	list := t.nodes.Load()
	if list == nil || int(id) >= len(*list) {
		return nil
	}
	return (*list)[id]
}

// setUp records whether there is a connection to a node.
func (t *copyTable) setUp(id placement.NodeID, up bool, now time.Duration) {
	if s := t.of(id); s != nil {
		if s.up.Swap(up) && !up {
			s.down.Store(int64(now))
		}
		if !up {
			s.queue.Store(0)
		}
	}
}

func (t *copyTable) setLive(ids []placement.NodeID, now time.Duration) {
	if list := t.nodes.Load(); list != nil {
		for id, s := range *list {
			if live := slices.Contains(ids, placement.NodeID(id)); !live {
				s.live.Store(0)
			} else if s.live.Load() == 0 {
				s.live.Store(int64(now))
			}
		}
	}
}

// SetLive records which nodes have a lease, according to the leader.
func (c *Coordinator) SetLive(ids []placement.NodeID) { c.copies.setLive(ids, c.clock.Now()) }

// Isolated reports whether a node is alive but unreachable from this node. That is the case if the node has
// been unreachable for longer than a lease lasts, and still has a lease.
func (c *Coordinator) Isolated(id placement.NodeID) bool {
	s := c.copies.of(id)
	return s != nil && s.isolated(c.clock.Now(), c.isolatedAfter())
}

// isolated reports whether the node is unreachable although it has a lease, and both have been true for longer than
// timeout.
func (s *copyState) isolated(now, timeout time.Duration) bool {
	live := s.live.Load()
	return live != 0 && !s.up.Load() && now-time.Duration(max(live, s.down.Load())) > timeout
}

// setQueue records the queue length that a node reports.
func (t *copyTable) setQueue(id placement.NodeID, l wire.Load) {
	if s := t.of(id); s != nil {
		s.queue.Store(l.Queue)
	}
}

// begin is called before each attempt of a read, and the method "end" after it. They count the outstanding
// reads of each node, and measure the latency. A local read from the cache completes immediately, and counts
// as a read that took no time.
func (t *copyTable) begin(p *chunkOp) {
	if p.writes() || p.cancelling {
		return
	}
	if s := t.of(p.node); s != nil {
		p.counted, p.found = s, s.length()
		s.outstanding.Add(1)
	}
	if p.node != p.v.c.self && !p.Job { // the wait of a job says nothing about the node, and is no reason for a hedge
		p.sent = p.v.c.clock.Now()
	}
}

func (t *copyTable) end(p *chunkOp, c *Coordinator, ok bool) {
	s := p.counted
	if s == nil { // for example, the op is waiting for its next attempt
		return
	}
	p.counted = nil
	s.outstanding.Add(-1)
	if p.node == c.self {
		s.queue.Store(p.Load.Queue)
	}
	if p.sent == 0 {
		if ok && p.node == c.self && !p.Job {
			s.addHit()
		}
		return
	}
	if now := c.clock.Now(); ok {
		s.addSample(int64(now - p.sent))
		s.found.Store((7*s.found.Load() + p.found) / 8)
		s.answered.Store(int64(now))
	}
	p.sent = 0
}

// addSample updates the statistics with a read's latency. Much faster samples get extra weight, because a
// node that was slow receives so few reads that its average would otherwise take long to recover. Concurrent
// calls may lose a sample.
func (s *copyState) addSample(ns int64) {
	old := s.service.Load()
	if ns < old/2 {
		s.service.Store(old / 2)
	} else {
		s.service.Store(old + (ns-old)/8)
	}
	s.p995.Store(stepQuantile(int64(s.lateAfter()), ns))
	high := s.p99.Load()
	if ns > high {
		s.p99.Store(high + (ns-high)/8)
	} else {
		s.p99.Store(high - (high-ns)/800)
	}
}

// addHit lowers the average for a read that was served from this node's cache. Without that, only the misses would
// be measured, and a few of them would send all later reads to other nodes. The percentiles ignore hits, because they
// are compared with reads that are waiting.
func (s *copyState) addHit() {
	if old := s.service.Load(); old >= 8 {
		s.service.Store(old - old/8)
	}
}

// lateAfter returns the 99.5th percentile of the read latency, or lateAtFirst before the first sample.
func (s *copyState) lateAfter() time.Duration {
	if late := s.p995.Load(); late != 0 {
		return time.Duration(late)
	}
	return lateAtFirst
}

// stepQuantile updates an estimate of the 99.5th percentile with one sample: a large step up if the sample is
// above it, otherwise a small step down. The estimate is stable when one sample in 200 is above it.
func stepQuantile(old, ns int64) int64 {
	if ns > old {
		return old + old/16
	}
	return max(old-old/(16*199), 1)
}

// length returns the length of the node's queue, in opUnits.
func (s *copyState) length() int64 {
	return (int64(s.outstanding.Load()) + int64(s.queue.Load())) * opUnit
}

// estimate returns the expected latency of a new read, in nanoseconds. On average, an op of a run also waits for half of the others.
func (s *copyState) estimate(p *chunkOp) int64 {
	return s.service.Load() * (s.length() + opUnit + int64(p.Ahead)*opUnit/2) / (s.found.Load() + opUnit)
}

// answers reports whether the node is idle, or has answered within promptTime. Otherwise its average latency may be outdated.
func (s *copyState) answers(c *Coordinator) bool {
	return s.outstanding.Load() == 0 || c.clock.Now()-time.Duration(s.answered.Load()) < promptTime
}

// usual returns the usual copy of a link for this node's reads, or 0. Mirrors on hard disks have none, because the drives' time is scarcer
// than the processor's. Parity disks have none at other nodes, because the place of the shard matters more.
func (c *Coordinator) usual(all *routes, r *route) placement.NodeID {
	switch g := all.gmap; {
	case all.stream != nil:
		return 0
	case r.inSyncAt(c.self):
		return c.self
	case len(r.data) > 0 || len(r.nodes) < 2:
		return 0
	default:
		return fewestReaders(g.Ring, max(0, slices.Index(g.Ring, cmp.Or(g.Home, c.self))), r)
	}
}

// cost returns the number by which choose compares the copy at a node with the others.
func (c *Coordinator) cost(p *chunkOp, r *route, id, usual placement.NodeID) int64 {
	s := c.copies.of(id)
	e := s.estimate(p)
	if (id == usual || id == c.self) && s.answers(c) {
		average := s.service.Load()
		if id == c.self && average < int64(promptTime) {
			return 0
		}
		if id == usual { // the queue varies within each burst of reads, which is no reason to split the burst
			e = min(e, average)
		}
	}
	if id != c.self {
		e += int64(remoteCost)
		// Most of a parity disk is sealed, so this candidate would probably have to fetch the data from
		// the shard's holder. Add the cost of that request.
		if holder := r.holder(p.span.chunk); holder != 0 && holder != id && c.copies.of(holder) != nil {
			e += c.copies.of(holder).estimate(p) + int64(remoteCost)
		}
	}
	if id == usual {
		e /= usualFactor
	}
	return e
}

// probeDue reports whether the n-th read should measure the copy with the worst estimate.
func (c *Coordinator) probeDue(n uint64) bool {
	if n%probeEvery != 0 {
		return false
	}
	last, now := c.copies.probed.Load(), int64(c.clock.Now())
	return now-last >= int64(probePause) && c.copies.probed.CompareAndSwap(last, now)
}

// choose returns the node to send a read to.
func (c *Coordinator) choose(p *chunkOp, r *route) placement.NodeID {
	t := &c.copies
	n := t.reads.Add(1)
	if r.InSync.Len() == 1 {
		return r.nodes[r.InSync.First()]
	}
	probe := p.streamFrom == 0 && c.probeDue(n)
	now := time.Duration(0)
	best, least := placement.NodeID(0), int64(0)
	usual := c.usual(p.v.state.Load().routes, r)
	for i, id := range r.nodes {
		s := t.of(id)
		if !r.InSync.Has(placement.Member(i)) || s == nil || id == p.avoid || id != c.self && !s.up.Load() {
			continue
		}
		e := c.cost(p, r, id, usual)
		if id == p.streamFrom {
			e = -1
		}
		if until := s.avoidUntil.Load(); until != 0 {
			if now == 0 {
				now = c.clock.Now()
			}
			if time.Duration(until) > now {
				e += int64(time.Hour)
			} else {
				s.avoidUntil.CompareAndSwap(until, 0)
			}
		}
		if probe && e < int64(time.Hour) { // the worst estimate is the one that most needs a new sample
			e = -e
		}
		if best == 0 || e < least {
			best, least = id, e
		}
	}
	if best == 0 { // all copies have been tried; start over
		p.avoid = 0
		return r.head()
	}
	if p.streamFrom != 0 {
		c.avoidSlow(r, best, lateInStream)
	} else {
		c.avoidSlow(r, best, slowMin)
	}
	return best
}

// avoidSlow temporarily stops sending reads to copies that are far slower than the best, and take longer than the time
// that is tolerated.
func (c *Coordinator) avoidSlow(r *route, best placement.NodeID, tolerated time.Duration) {
	fastest := c.copies.of(best)
	for i, id := range r.nodes {
		s := c.copies.of(id)
		if id == best || s == nil || !r.InSync.Has(placement.Member(i)) || s.avoidUntil.Load() != 0 {
			continue
		}
		if took := s.service.Load(); took > slowFactor*fastest.p99.Load() && took > int64(tolerated) {
			s.avoidUntil.Store(int64(c.clock.Now() + avoidTime))
		}
	}
}
