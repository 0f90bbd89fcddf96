package volume

import (
	"sync"
	"sync/atomic"

	"petal/cluster/wire"
	"petal/placement"
)

// When the lease ends (R5), others may go on without this node, so it must not answer
// any command. Its sessions end, and commands in flight must not delay that: each ends
// at once, with an error that leaves its outcome open. What happens to its ops:
//
//	a read, or a write that no server has got   ends
//	a write that may take effect                becomes an orphan: it stays in the
//	                                            coordinator's lists without a command
//	                                            until it is cancelled (R12) or too
//	                                            old to take effect (R13)
//
// The lease may be back in a moment, and the initiators send again what was not
// answered. An orphan must not overwrite what was written after it. So no other write
// of this node goes to its chunk before its outcome is final, which the head's answer
// to the cancellation is.

// errLapsed ends the commands that are in flight when the lease ends.
var errLapsed error = &unreachableError{statusError(wire.NoLease)}

// orphans counts the orphans of each chunk.
type orphans struct {
	n  atomic.Int32
	mu sync.Mutex
	by map[orphanKey]int
}

type orphanKey struct {
	family placement.Family
	chunk  placement.Chunk
}

func (o *orphans) add(p *chunkOp) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.by == nil {
		o.by = map[orphanKey]int{}
	}
	o.by[orphanKey{p.Key.Family, p.Key.Chunk}]++
	o.n.Add(1)
}

// remove reports whether that was the last one of all.
func (o *orphans) remove(p *chunkOp) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	k := orphanKey{p.Key.Family, p.Key.Chunk}
	if o.by[k]--; o.by[k] == 0 {
		delete(o.by, k)
	}
	return o.n.Add(-1) == 0
}

// blocks reports whether an op has to wait for an orphan of its chunk.
func (o *orphans) blocks(p *chunkOp) bool {
	if o.n.Load() == 0 || !p.writes() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.by[orphanKey{p.Key.Family, p.Key.Chunk}] > 0
}

// SetLapsed says whether the lease has ended. While it has, new commands fail; those in
// flight end with AbortAll.
func (c *Coordinator) SetLapsed(lapsed bool) { c.lapsed.Store(lapsed) }

// Lapsed reports what SetLapsed was told last.
func (c *Coordinator) Lapsed() bool { return c.lapsed.Load() }

// AbortAll ends every command in flight, after SetLapsed(true). It may be called again,
// as by whoever puts an op into a list and then finds that the lease has ended.
func (c *Coordinator) AbortAll() {
	var kept []*chunkOp
	var cancels []cancelRequest
	over := c.claimAll(func(p *chunkOp) bool {
		if p.orphan || !p.writes() {
			return !p.orphan
		}
		if !p.atReplica && !p.cancelling {
			cancels = append(cancels, p.cancelRequest())
		}
		p.orphanize()
		kept = append(kept, p)
		return false
	})
	c.mu.Lock()
	for p := c.waiting.first; p != nil; {
		next := p.next
		switch {
		case p.orphan:
		case p.writes() && p.inDoubt:
			p.orphanize()
			kept = append(kept, p)
		default:
			c.waiting.remove(p)
			p.place = unlisted
			c.flying.Add(-1)
			over = append(over, p)
		}
		p = next
	}
	c.mu.Unlock()
	for _, x := range cancels {
		c.cancelAt(x)
	}
	for _, p := range over {
		if p.atReplica {
			p.detach(errLapsed)
			continue
		}
		c.copies.end(p, c, false)
		p.end(errLapsed)
	}
	for _, p := range kept {
		p.tellOrphaned()
	}
	for _, q := range c.calls.remove(func(*pendingCall) bool { return true }) {
		q.done(nil, false, wire.NoLease)
	}
}

// abort ends the command of an op that is in no list. The caller owned the op.
func (c *Coordinator) abort(p *chunkOp) {
	if !p.writes() || !p.inDoubt {
		p.end(errLapsed)
		return
	}
	p.orphanize()
	c.wait(p)
	p.tellOrphaned()
}

// orphanize makes the op an orphan. It is not freed before tellOrphaned.
func (p *chunkOp) orphanize() {
	p.orphan, p.cancelling, p.anew, p.cancelErr, p.hint = true, true, false, errLapsed, 0
	p.v.c.orphans.add(p)
}

// tellOrphaned tells the command that it has ended without the op.
func (p *chunkOp) tellOrphaned() {
	p.unlock()
	p.owner.opDone(p, errLapsed, true)
	p.unref()
}

// Close ends all that is left, after the connections and the replica are closed.
func (c *Coordinator) Close() {
	c.lapsed.Store(true)
	c.AbortAll()
	var over []*chunkOp
	c.mu.Lock()
	c.closed = true
	for p := c.waiting.first; p != nil; p = c.waiting.first {
		c.waiting.remove(p)
		p.place = unlisted
		c.flying.Add(-1)
		over = append(over, p)
	}
	if c.timer != nil {
		c.timer.Stop()
	}
	c.mu.Unlock()
	over = append(over, c.claimAll(func(p *chunkOp) bool { return !p.atReplica })...)
	for _, p := range over {
		p.end(errLapsed)
	}
}
