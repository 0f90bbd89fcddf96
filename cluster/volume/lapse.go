package volume

import (
	"sync"
	"sync/atomic"

	"petal/cluster/wire"
	"petal/placement"
)

// When the lease ends (R5), the other nodes may continue without this node, so this node must not answer any
// command. Its sessions are closed. Commands in flight must not delay the closing, so each fails immediately with
// an error that leaves its outcome unknown. Their ops are handled as follows:
//
//   - A read, or a write that no node has received, is dropped.
//   - A write that may still take effect becomes an orphan. It stays in the coordinator's lists without a
//     command until it is canceled (R12) or too old to take effect (R13).
//
// The lease may return within moments, and initiators then resend their unanswered commands. An orphan must
// not overwrite those later writes. So this node sends no other write to an orphan's chunk until the orphan's
// outcome is final, which normally happens when the head answers the cancellation.

// errLapsed is the error of commands that are in flight when the lease ends.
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

// remove unregisters an orphan and reports whether no orphans are left in any chunk.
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

// SetLapsed records whether this node has lost its lease. Without a lease, new commands fail. Call AbortAll
// to fail the commands in flight.
func (c *Coordinator) SetLapsed(lapsed bool) { c.lapsed.Store(lapsed) }

// Lapsed returns the value last passed to SetLapsed.
func (c *Coordinator) Lapsed() bool { return c.lapsed.Load() }

// AbortAll fails every command in flight. Call it after SetLapsed(true). It may be called repeatedly: code
// that adds an op to a list calls it again if the lease has ended in the meantime.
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
			c.unwait(p)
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
		p.notifyOrphaned()
	}
	for _, q := range c.calls.remove(func(*pendingCall) bool { return true }) {
		q.done(nil, false, wire.NoLease)
	}
}

// abort fails the command of an op that is in no list. The caller gives up ownership of the op.
func (c *Coordinator) abort(p *chunkOp) {
	if !p.writes() || !p.inDoubt {
		p.end(errLapsed)
		return
	}
	p.orphanize()
	c.wait(p)
	p.notifyOrphaned()
}

// orphanize makes the op an orphan. The op is not freed before notifyOrphaned is called.
func (p *chunkOp) orphanize() {
	p.orphan, p.cancelling, p.relocated, p.cancelErr, p.hint = true, true, false, errLapsed, 0
	p.v.c.orphans.add(p)
}

// notifyOrphaned detaches the op from its command and fails the command.
func (p *chunkOp) notifyOrphaned() {
	p.unlock()
	p.owner.opDone(p, errLapsed, true)
	p.unref()
}

// Close fails all remaining ops. The connections and the replica must be closed first.
func (c *Coordinator) Close() {
	c.lapsed.Store(true)
	c.AbortAll()
	var over []*chunkOp
	c.mu.Lock()
	c.closed = true
	for p := c.waiting.first; p != nil; p = c.waiting.first {
		c.unwait(p)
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
