package volume

import (
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// The delay before an op is resent starts at retryMin and doubles up to retryMax. A new cluster state or a
// new connection ends the delay early.
const (
	retryMin = time.Millisecond
	retryMax = 64 * time.Millisecond
)

// wait schedules another attempt, or fails the op if it has timed out. The caller gives up ownership of the
// op.
func (c *Coordinator) wait(p *chunkOp) {
	if p.hedge != nil && (p.second || p.hedge.decided.Load()) {
		p.end(errHedged)
		return
	}
	if c.expire(p) {
		return
	}
	c.counts.retries.Add(1)
	p.due = c.clock.Now() + min(retryMin<<min(p.tries, 10), retryMax)
	p.tries++
	c.count(p)
	orphan := p.orphan
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		c.outstanding.Add(-1)
		p.end(errLapsed)
		return
	}
	p.place = waiting
	c.waiting.push(p)
	c.arm(p.due)
	c.mu.Unlock()
	if !orphan && c.lapsed.Load() {
		c.AbortAll()
	}
}

// unwait removes an op from the waiting list. mu is held, and the caller becomes the op's owner.
func (c *Coordinator) unwait(p *chunkOp) {
	c.waiting.remove(p)
	p.place = unlisted
	c.outstanding.Add(-1)
}

// expire reports whether the op has timed out, and if so fails or cancels it.
func (c *Coordinator) expire(p *chunkOp) bool {
	if p.sendBy == 0 {
		return false
	}
	switch late := c.clock.Now() - p.sendBy; {
	case p.cancelling && late >= c.grace():
		c.counts.expired.Add(1)
		p.end(&unreachableError{statusError(p.Status)})
	case !p.cancelling && late >= 0:
		p.sendBy += late // the grace begins with the cancellation
		c.abandon(p, c.expiryError(p))
	default:
		return false
	}
	return true
}

// expiryError returns the error for an op that has timed out. This is normally ErrBusy, which makes the
// initiator retry on this node. It is errIsolated if the nodes with the data are up and only this node cannot
// reach them.
func (c *Coordinator) expiryError(p *chunkOp) error {
	r := p.route()
	could := []placement.NodeID{r.head()}
	if !p.writes() {
		could = could[:0]
		for i, id := range r.nodes {
			if r.InSync.Has(placement.Member(i)) {
				could = append(could, id)
			}
		}
	}
	err := ErrBusy
	for _, id := range could {
		s := c.copies.of(id)
		switch {
		case id == c.self || s == nil || s.up.Load():
			return ErrBusy
		case s.isolated(c.clock.Now(), c.isolatedAfter()):
			err = errIsolated
		}
	}
	return err
}

// isolatedAfter returns how long a node must be unreachable, while it keeps its lease, before it is
// considered isolated from this node. A dead node would have lost its lease within that time.
func (c *Coordinator) isolatedAfter() time.Duration {
	t := c.times.Current()
	return t.Lease + t.Renewal
}

// grace returns how long an expired op waits for its cancellation. No head admits the op after that (R13), even if
// its clock is 2 % slower.
func (c *Coordinator) grace() time.Duration { return c.times.Longest().Admission * 51 / 50 }

// abandon fails an op with err. If the op may have taken effect, it is canceled first.
func (c *Coordinator) abandon(p *chunkOp, err error) {
	if !p.inDoubt {
		p.end(err)
		return
	}
	p.cancelling, p.cancelErr, p.hint = true, err, 0
	c.send(p)
}

// sendCancel asks the head to cancel the op or to confirm that it took effect (R12).
func (c *Coordinator) sendCancel(p *chunkOp, to placement.NodeID) {
	c.counts.cancels.Add(1)
	p.node, p.atReplica = to, false
	id, link, key := p.ID, p.route().link, p.Key
	m := c.localReplica()
	if to == c.self && m == nil || to != c.self && c.net == nil {
		c.wait(p)
		return
	}
	c.track(p)
	if to == c.self {
		m.Cancel(id, key, func(status wire.Status, head placement.NodeID) { c.cancelEnd(to, id, status, head) })
		return
	}
	if !c.net.Send(to, &wire.Message{Kind: wire.Cancel, Op: id, Link: link, Key: key}) {
		c.sendFailed(id, to)
	}
}

// cancelEnd handles the reply to sendCancel.
func (c *Coordinator) cancelEnd(from placement.NodeID, id placement.OpID, status wire.Status, head placement.NodeID) {
	p := c.claim(id, from)
	if p == nil {
		return
	}
	switch status {
	case wire.OK:
		p.Status = wire.OK
		p.end(nil)
	case wire.Canceled:
		c.canceled(p)
	default:
		p.Status, p.hint = status, head
		c.wait(p)
	}
}

// canceled handles an op that has had no effect and never will. It fails the op or, if the disk has switched
// to its copy, sends it to the new location.
func (c *Coordinator) canceled(p *chunkOp) {
	if !p.relocated {
		p.end(p.cancelErr)
		return
	}
	p.cancelling, p.relocated, p.inDoubt, p.Again, p.hint = false, false, false, false, 0
	p.ID, p.Key = c.opID(), p.v.state.Load().key(p.span.chunk)
	if !c.expire(p) {
		c.send(p)
	}
}

// arm sets the timer to the time "due", unless the timer is already set to an earlier time. mu is held.
func (c *Coordinator) arm(due time.Duration) {
	if c.timer != nil {
		if c.timerAt <= due {
			return
		}
		c.timer.Stop()
	}
	c.timerAt = due
	c.timer = c.clock.AfterFunc(max(0, due-c.clock.Now()), c.onTimer)
}

// onTimer resends the waiting ops that are due.
func (c *Coordinator) onTimer() {
	now := c.clock.Now()
	c.mu.Lock()
	c.timer = nil
	c.mu.Unlock()
	c.resend(func(p *chunkOp) bool { return p.due <= now })
}

// Wake resends all waiting ops. Call it after any change that may let them succeed.
func (c *Coordinator) Wake() { c.resend(func(*chunkOp) bool { return true }) }

// resend sends the selected waiting ops.
func (c *Coordinator) resend(which func(*chunkOp) bool) {
	c.mu.Lock()
	var ready opList
	for p := c.waiting.first; p != nil; {
		next := p.next
		if which(p) {
			c.unwait(p)
			ready.push(p)
		} else {
			c.arm(p.due)
		}
		p = next
	}
	c.mu.Unlock()
	for p := ready.first; p != nil; p = ready.first {
		ready.remove(p)
		if !c.expire(p) {
			c.send(p)
		}
	}
}

// Down reports that the connection to a node is lost. The ops in flight there may or may not take effect, and
// are resent.
func (c *Coordinator) Down(peer placement.NodeID) {
	c.copies.setUp(peer, false, c.clock.Now())
	for _, p := range c.claimAll(func(p *chunkOp) bool { return p.node == peer && !p.atReplica }) {
		c.copies.end(p, c, false)
		p.Status, p.avoid = wire.NotReady, peer
		c.wait(p)
	}
	c.calls.down(peer)
}

// Up reports a new connection to a node.
func (c *Coordinator) Up(peer placement.NodeID) {
	c.copies.setUp(peer, true, c.clock.Now())
	c.Wake()
}

// claimAll removes and returns the selected ops in flight.
func (c *Coordinator) claimAll(which func(*chunkOp) bool) []*chunkOp {
	var out []*chunkOp
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		for _, l := range []*opList{&s.reads, &s.writes} {
			for p := l.first; p != nil; {
				next := p.next
				if which(p) {
					c.untrack(s, p)
					out = append(out, p)
				}
				p = next
			}
		}
		s.mu.Unlock()
	}
	return out
}

// onTick advances the tick and handles the ops that have timed out.
func (c *Coordinator) onTick() {
	c.tick.Add(1)
	now := c.clock.Now()
	c.sweep(now)
	c.resend(func(p *chunkOp) bool { return now >= p.sendBy })
	c.ticking.Store(false)
	if c.outstanding.Load() > 0 {
		c.keepTicking()
	}
}

// cancelRequest holds the parameters for canceling an op that stays in flight.
type cancelRequest struct {
	id    placement.OpID
	to    placement.NodeID
	link  placement.LinkID
	key   placement.Key
	local bool
}

func (p *chunkOp) cancelRequest() cancelRequest {
	return cancelRequest{p.ID, p.node, p.route().link, p.Key, p.atReplica}
}

// cancelAt asks a node to cancel an op. The op stays in flight, so the node may reply to both the op and the
// cancellation. The first reply decides the outcome.
func (c *Coordinator) cancelAt(x cancelRequest) {
	c.counts.cancels.Add(1)
	if x.local {
		c.localReplica().Cancel(x.id, x.key, func(wire.Status, placement.NodeID) {}) // the result arrives through the op's Done
	} else if !c.net.Send(x.to, &wire.Message{Kind: wire.Cancel, Op: x.id, Link: x.link, Key: x.key}) {
		c.sendFailed(x.id, x.to)
	}
}

// sweep fails the ops that have been in flight for too long. A write is canceled first; if the cancellation
// is not answered either, the write's outcome remains unknown. An op that this node's replica is still using
// is detached.
func (c *Coordinator) sweep(now time.Duration) {
	var cancels []cancelRequest
	old := c.claimAll(func(p *chunkOp) bool {
		switch {
		case now < p.sendBy:
			return false
		case !p.writes():
			return true
		case !p.cancelling:
			p.cancelling, p.cancelErr, p.sendBy = true, ErrBusy, now
			cancels = append(cancels, p.cancelRequest())
			return false
		}
		return now >= p.sendBy+c.grace()
	})
	for _, x := range cancels {
		c.cancelAt(x)
	}
	for _, p := range old {
		c.counts.expired.Add(1)
		err := error(ErrBusy)
		if p.writes() {
			err = &unreachableError{statusError(wire.NotReady)}
		}
		if p.atReplica {
			p.detach(err)
			continue
		}
		c.copies.end(p, c, false)
		p.end(err)
	}
}
