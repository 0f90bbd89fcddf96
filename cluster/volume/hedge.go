package volume

import (
	"errors"
	"sync/atomic"
	"time"

	"petal/cluster/replica"
	"petal/placement"
)

// Hedged reads: a read that takes longer than nearly all reads of another copy do is
// sent to that copy too, and the command takes the first good answer. Both servers
// answer only what they may (R4, R5), so neither answer is stale. Fifty reads pay for
// one hedge, and a few can be saved up, so that the load does not grow when all copies
// are slow.
//
//	first  ----------- asked ----------------- late ......... answer, too late
//	second                    '--- asked ----------- answer: the command's
const (
	lateMin          = 2 * time.Millisecond // no read is late before that
	hedgeIntervalMin = time.Millisecond     // between two searches for late reads
	hedgeCost        = 50                   // reads that pay for one hedge
	hedgesSavedMax   = 16                   // paid for and not made
)

// errHedged ends the op of a hedge that is decided.
var errHedged = errors.New("cluster: another copy is asked")

// hedge is a read that was sent to two copies, as two ops.
type hedge struct {
	decided       atomic.Bool // the command has its answer: a good one, or the first op's final error
	owner         *readOp
	first, second uint64 // numbers of the ops' ids
}

// watchForLate schedules hedgeLate, unless it is scheduled.
func (c *Coordinator) watchForLate() {
	if !c.watching.Load() && c.watching.CompareAndSwap(false, true) {
		c.clock.AfterFunc(c.copies.hedgeInterval(), c.hedgeLate)
	}
}

// hedgeInterval is how long to wait between two searches for late reads: a quarter of
// the time after which the fastest copy's reads are late.
func (t *copyTable) hedgeInterval() time.Duration {
	least := lateAtFirst
	if list := t.servers.Load(); list != nil {
		for _, s := range *list {
			least = min(least, s.lateAfter())
		}
	}
	return max(hedgeIntervalMin, least/4)
}

// hedgeLate hedges the reads that are late.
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

// secondOp returns the second op of a read, nil if it is not late or gets none. The
// shard of p is locked.
func (c *Coordinator) secondOp(p *chunkOp, now time.Duration) *chunkOp {
	r := p.route()
	if p.sent == 0 || p.hedge != nil || p.cancelling || r.InSync.Len() < 2 {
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
	second.Key, second.VVer, second.ID = p.Key, p.VVer, c.opID()
	second.began, second.slot, second.second, second.hint = p.began, p.slot, true, to
	h := &hedge{owner: owner, first: p.ID.Number, second: second.ID.Number}
	p.hedge, second.hedge = h, h
	return second
}

// payHedge takes the price of a hedge; it reports whether there was enough.
func (t *copyTable) payHedge() bool {
	reads := t.reads.Load()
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

// opEnded handles the end of one of the two ops. It reports whether the caller has to
// tell the command. detached: this node's replica still has the op.
func (h *hedge) opEnded(p *chunkOp, err error, detached bool) (tell bool) {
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

// dropLoser drops the other op of a hedge that is decided, if it is in flight. Else
// whoever holds it finds out by itself.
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
	case p.atReplica: // it ends when the member has
		p.unref()
	default:
		c.copies.end(p, c, true) // so long it took at least
		p.free()
	}
}

// replacePart puts an op that has ended in the place of another of the same span.
func (op *readOp) replacePart(p *chunkOp) {
	op.ops[p.slot], op.errs[p.slot] = p, nil
	op.partDone()
}
