package volume

import (
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// A read goes to the copy in sync that will probably answer first. The estimate is the
// number of reads that wait there (this node's own, and the queue that the server
// reported last) times its average service time. So when a server fails, its neighbour,
// which now serves both their chunks alone, gets fewer of the reads that others can
// serve, and the load spreads over all.
const (
	remoteCost  = 50 * time.Microsecond // how much better a remote copy must be than a local one
	probeEvery  = 50                    // one in so many reads goes to the copy that seems worst, to measure it
	slowFactor  = 4                     // a copy this much slower than the best one gets no reads for avoidTime
	slowMin     = 20 * time.Millisecond
	avoidTime   = time.Second
	lateAtFirst = 10 * time.Millisecond
)

// copyTable has what is known about the servers that hold copies.
type copyTable struct {
	servers atomic.Pointer[[]*copyState] // by server id
	reads   atomic.Uint64                // that had a choice of copies
	paid    atomic.Uint64                // of these, have paid for hedges
}

// copyState is what is known about one server. Times are nanoseconds.
type copyState struct {
	up          atomic.Bool
	down        atomic.Int64  // when up has ended; 0: it never was
	live        atomic.Int64  // since when it has had a lease, as the leader said; 0: it has none
	outstanding atomic.Int32  // reads of this node that it has
	queue       atomic.Uint32 // as it reported last
	service     atomic.Int64  // of a read, a moving average
	p99         atomic.Int64  // p99, roughly
	p995        atomic.Int64  // p99.5: see lateness
	avoidUntil  atomic.Int64  // until then
}

// nodesMax bounds the server ids in the table. Those of a real cluster are small.
const nodesMax = 1 << 16

// grow makes room for the servers of a state. One call at a time.
func (t *copyTable) grow(ids []placement.NodeID) {
	var list []*copyState
	if old := t.servers.Load(); old != nil {
		list = append(list, *old...)
	}
	for _, id := range ids {
		for int(id) >= len(list) && id < nodesMax {
			list = append(list, new(copyState))
		}
	}
	t.servers.Store(&list)
}

// of returns what is known about a server, or nil.
func (t *copyTable) of(id placement.NodeID) *copyState {
	list := t.servers.Load()
	if list == nil || int(id) >= len(*list) {
		return nil
	}
	return (*list)[id]
}

// setUp says whether there is a connection to a server.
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

// setLive says which servers have a lease.
func (t *copyTable) setLive(ids []placement.NodeID, now time.Duration) {
	if list := t.servers.Load(); list != nil {
		for id, s := range *list {
			if live := slices.Contains(ids, placement.NodeID(id)); !live {
				s.live.Store(0)
			} else if s.live.Load() == 0 {
				s.live.Store(int64(now))
			}
		}
	}
}

// SetLive says which servers have a lease, according to the leader.
func (c *Coordinator) SetLive(ids []placement.NodeID) { c.copies.setLive(ids, c.clock.Now()) }

// Isolated reports whether a server has had a lease and been out of this node's reach for
// so long that it can't be dead.
func (c *Coordinator) Isolated(id placement.NodeID) bool {
	s := c.copies.of(id)
	return s != nil && s.isolated(c.clock.Now(), c.isolatedAfter())
}

// isolated reports whether a server has had a lease and been out of this node's reach for
// longer than patience.
func (s *copyState) isolated(now, patience time.Duration) bool {
	live := s.live.Load()
	return live != 0 && !s.up.Load() && now-time.Duration(max(live, s.down.Load())) > patience
}

// setQueue records the length of the queue that a server reports.
func (t *copyTable) setQueue(id placement.NodeID, l wire.Load) {
	if s := t.of(id); s != nil {
		s.queue.Store(l.Queue)
	}
}

// begin and end count and time a read's attempt. A local read that is served from the
// cache ends at once and is not timed.
func (t *copyTable) begin(p *chunkOp) {
	if p.writes() || p.cancelling {
		return
	}
	if s := t.of(p.node); s != nil {
		s.outstanding.Add(1)
	}
	if p.node != p.v.c.self {
		p.sent = p.v.c.clock.Now()
	}
}

func (t *copyTable) end(p *chunkOp, c *Coordinator, ok bool) {
	if p.writes() || p.cancelling {
		return
	}
	s := t.of(p.node)
	if s == nil {
		return
	}
	s.outstanding.Add(-1)
	if p.node == c.self {
		s.queue.Store(p.Load.Queue)
	}
	if p.sent == 0 {
		return
	}
	took := int64(c.clock.Now() - p.sent)
	p.sent = 0
	if ok {
		s.addSample(took)
	}
}

// addSample updates the averages with a read's time. Much better times count more: a
// server that was slow gets so few reads that it would stay out of favour for long.
// Concurrent calls may lose a sample.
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

// lateAfter is how long all but one in 200 reads take; lateAtFirst before any has been
// measured.
func (s *copyState) lateAfter() time.Duration {
	if late := s.p995.Load(); late != 0 {
		return time.Duration(late)
	}
	return lateAtFirst
}

// stepQuantile moves an estimate of the 99.5th percentile by one sample: up by a lot if
// the sample is above it, else down by a little. It rests where one in 200 is above.
func stepQuantile(old, ns int64) int64 {
	if ns > old {
		return old + old/16
	}
	return max(old-old/(16*199), 1)
}

// estimate is how long a new read would take there, in nanoseconds.
func (s *copyState) estimate() int64 {
	return (int64(s.outstanding.Load()) + int64(s.queue.Load()) + 1) * s.service.Load()
}

// choose returns the server that a read goes to.
func (c *Coordinator) choose(p *chunkOp, r *route) placement.NodeID {
	t := &c.copies
	n := t.reads.Add(1)
	if r.InSync.Len() == 1 {
		return r.nodes[r.InSync.First()]
	}
	probe := n%probeEvery == 0
	now := time.Duration(0)
	best, least := placement.NodeID(0), int64(0)
	holder := r.holder(p.span.chunk)
	for i, id := range r.nodes {
		s := t.of(id)
		if !r.InSync.Has(placement.Member(i)) || s == nil || id == p.avoid || id != c.self && !s.up.Load() {
			continue
		}
		e := s.estimate()
		if id != c.self {
			e += int64(remoteCost)
			if h := t.of(holder); holder != 0 && holder != id && h != nil { // most of a parity disk is sealed, and it would ask that one in turn
				e += h.estimate() + int64(remoteCost)
			}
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
	if best == 0 { // all have been tried: begin again
		p.avoid = 0
		return r.head()
	}
	c.avoidSlow(r, best)
	return best
}

// avoidSlow sends no reads for a while to copies that take far longer than the best.
func (c *Coordinator) avoidSlow(r *route, best placement.NodeID) {
	fastest := c.copies.of(best)
	for i, id := range r.nodes {
		s := c.copies.of(id)
		if id == best || s == nil || !r.InSync.Has(placement.Member(i)) || s.avoidUntil.Load() != 0 {
			continue
		}
		if took := s.service.Load(); took > slowFactor*fastest.p99.Load() && took > int64(slowMin) {
			s.avoidUntil.Store(int64(c.clock.Now() + avoidTime))
		}
	}
}
