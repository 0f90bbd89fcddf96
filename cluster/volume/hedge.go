package volume

import (
	"errors"
	"sync/atomic"
	"time"

	"petal/cluster/replica"
	"petal/placement"
)

// This file implements hedged reads. A read is late if it has waited for longer than the 99.5th percentile of
// another copy's read latency. A late read is sent to that copy too, and the command uses the first good reply.
// Both nodes obey R4 and R5, so neither reply is stale. Hedges are limited to one per hedgeCost reads, with a small
// burst allowance, so that they add little load when all copies are slow.
//
//	first  ----------- sent ------------------ late ......... reply, ignored
//	second                    '--- sent ------------ reply, used
const (
	lateMin          = 2 * time.Millisecond // minimum age of a late read
	hedgeIntervalMin = time.Millisecond     // minimum interval between two scans for late reads
	hedgeCost        = 50                   // one hedge is allowed for this many reads
	hedgesSavedMax   = 16                   // maximum number of unused hedges that accumulate
)

// errHedged stops the losing op of a hedge.
var errHedged = errors.New("cluster: the read was sent to another copy")

// hedge is a read that was sent to two copies, as two ops.
type hedge struct {
	decided       atomic.Bool // the command has its result: a good reply, or the first op's final error
	owner         *readOp
	first, second uint64 // numbers of the two ops' IDs
}

// watchForLate schedules hedgeLate unless it is already scheduled.
func (c *Coordinator) watchForLate() {
	if !c.watching.Load() && c.watching.CompareAndSwap(false, true) {
		c.clock.AfterFunc(c.copies.hedgeInterval(), c.hedgeLate)
	}
}

// hedgeInterval returns the interval between two scans for late reads, which is a quarter of the fastest
// copy's lateAfter.
func (t *copyTable) hedgeInterval() time.Duration {
	least := lateAtFirst
	if list := t.nodes.Load(); list != nil {
		for _, s := range *list {
			least = min(least, s.lateAfter())
		}
	}
	return max(hedgeIntervalMin, least/4)
}

func (c *Coordinator) hedgeLate() {
	now, any := c.clock.Now(), false
	var seconds []*chunkOp
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		for p := s.reads.first; p != nil; p = p.next {
			any = true
			if second := c.secondOp(p, now); second != nil {
				seconds = append(seconds, second)
			}
		}
		s.mu.Unlock()
	}
	for _, p := range seconds {
		c.counts.hedges.Add(1)
		to := p.hint
		p.ID.Incarnation, p.hint = c.incarnation.Load(), 0
		r := p.route()
		p.Ver = r.Ver
		if to == c.self {
			c.sendLocal(p, r)
		} else {
			c.sendRemote(p, r, to)
		}
	}
	c.watching.Store(false)
	if any {
		c.watchForLate()
	}
}

// secondOp returns a second op for a late read. It returns nil if the read is not late or cannot be hedged.
// The lock of p's shard is held.
func (c *Coordinator) secondOp(p *chunkOp, now time.Duration) *chunkOp {
	r := p.route()
	if p.sent == 0 || p.hedge != nil || p.cancelling || r.InSync.Len() < 2 || p.streamFrom != 0 && now-p.sent < lateInStream {
		return nil
	}
	var to placement.NodeID
	for i, id := range r.nodes {
		s := c.copies.of(id)
		if id == p.node || !r.InSync.Has(placement.Member(i)) || s == nil || id != c.self && !s.up.Load() || time.Duration(s.avoidUntil.Load()) > now {
			continue
		}
		if now-p.sent >= max(s.lateAfter(), lateMin) {
			to = id
			break
		}
	}
	if to == 0 || !c.copies.payHedge() {
		return nil
	}
	owner := p.owner.(*readOp)
	second := p.v.newChunkOp(owner, replica.Read, p.span)
	second.padding, second.Timed = p.padding, p.Timed
	second.Key, second.VVer, second.ID = p.Key, p.VVer, c.opID()
	second.sendBy, second.slot, second.second, second.hint = p.sendBy, p.slot, true, to
	h := &hedge{owner: owner, first: p.ID.Number, second: second.ID.Number}
	p.hedge, second.hedge = h, h
	return second
}

// payHedge deducts one hedge from the budget, and reports whether the budget allowed it.
func (t *copyTable) payHedge() bool {
	reads := t.reads.Load() + t.followers.Load()
	for {
		paid := t.paid.Load()
		from := paid
		if reads > hedgesSavedMax*hedgeCost {
			from = max(from, reads-hedgesSavedMax*hedgeCost)
		}
		if reads < from+hedgeCost {
			return false
		}
		if t.paid.CompareAndSwap(paid, from+hedgeCost) {
			return true
		}
	}
}

// opEnded handles the completion of one of the two ops, and reports whether the caller must notify the
// command. If detached is true, this node's replica is still using the op.
func (h *hedge) opEnded(p *chunkOp, err error, detached bool) (notify bool) {
	c, second := p.v.c, p.second
	if second && err != nil || !h.decided.CompareAndSwap(false, true) {
		if detached {
			p.unref()
		} else {
			p.free()
		}
		return false
	}
	if !second {
		p.hedge = nil
		c.dropLoser(h.second)
		return true
	}
	c.counts.hedgeWins.Add(1)
	owner := h.owner
	p.hedge, p.second = nil, false
	c.dropLoser(h.first)
	owner.replacePart(p)
	return false
}

// dropLoser drops the losing op of a decided hedge if it is in flight. Otherwise another goroutine is
// handling that op, and drops it when it notices that the hedge is decided.
func (c *Coordinator) dropLoser(number uint64) {
	s := c.shard(number)
	s.mu.Lock()
	p := s.by[number]
	if p != nil {
		c.untrack(s, p)
	}
	s.mu.Unlock()
	switch {
	case p == nil:
	case p.atReplica: // it is freed when the replica finishes
		p.unref()
	default:
		c.copies.end(p, c, true) // record the time so far as a sample, although it is only a lower bound on the latency
		p.free()
	}
}

// replacePart replaces an op of the read with a completed op for the same span.
func (op *readOp) replacePart(p *chunkOp) {
	op.ops[p.slot], op.errs[p.slot] = p, nil
	op.partDone(p)
}
