package volume

import (
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// How long an op waits before it is sent again: retryMin, then twice as long each time.
// A new state or connection ends the wait.
const (
	retryMin = time.Millisecond
	retryMax = 64 * time.Millisecond
)

// wait has an op sent again a little later, or ends it if its time is up. The caller
// owned the op.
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
		c.flying.Add(-1)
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

// expire ends an op, or has it cancelled, if its time is up; it reports whether it is.
func (c *Coordinator) expire(p *chunkOp) bool {
	if p.began == 0 {
		return false
	}
	switch age := c.tick.Load() - p.began; {
	case p.cancelling && age >= ageMax+c.grace():
		c.counts.expired.Add(1)
		p.end(&unreachableError{statusError(p.Status)})
	case !p.cancelling && age >= ageMax:
		c.abandon(p, c.expiryError(p))
	default:
		return false
	}
	return true
}

// expiryError is the error of an op whose time is up. It is ErrBusy, after which the
// initiator asks this node again, unless other nodes reach the data and only this one
// does not: then it is errIsolated.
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

// isolatedAfter is for how long a server must have had a lease and been out of reach to
// count as isolated from this one. A dead server loses its lease sooner.
func (c *Coordinator) isolatedAfter() time.Duration { return c.times.Lease + c.times.Renewal }

// grace is how many ticks a cancellation may take.
func (c *Coordinator) grace() uint32 {
	return uint32(c.times.Admission*ageTicks/c.times.Command) + 1
}

// abandon ends an op with err, after cancelling it if it may have taken effect.
func (c *Coordinator) abandon(p *chunkOp, err error) {
	if !p.inDoubt {
		p.end(err)
		return
	}
	p.cancelling, p.cancelErr, p.hint = true, err, 0
	c.send(p)
}

// sendCancel asks the head to cancel the op, or to say that it has been done (R12).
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

// cancelEnd handles the answer to sendCancel.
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

// canceled ends an op that has had no effect and never will, or sends it to where the disk is now.
func (c *Coordinator) canceled(p *chunkOp) {
	if !p.anew {
		p.end(p.cancelErr)
		return
	}
	p.cancelling, p.anew, p.inDoubt, p.Again, p.hint = false, false, false, false, 0
	p.ID, p.Key = c.opID(), p.v.state.Load().key(p.span.chunk)
	if !c.expire(p) {
		c.send(p)
	}
}

// arm sets the timer to due, unless it is set to an earlier time. mu is held.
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

// onTimer sends the ops that have waited long enough.
func (c *Coordinator) onTimer() {
	now := c.clock.Now()
	c.mu.Lock()
	c.timer = nil
	c.mu.Unlock()
	c.resend(func(p *chunkOp) bool { return p.due <= now })
}

// Wake sends all ops that wait, since something has changed that may help them.
func (c *Coordinator) Wake() { c.resend(func(*chunkOp) bool { return true }) }

// resend sends the waiting ops that which selects.
func (c *Coordinator) resend(which func(*chunkOp) bool) {
	c.mu.Lock()
	var ready opList
	for p := c.waiting.first; p != nil; {
		next := p.next
		if which(p) {
			c.waiting.remove(p)
			p.place = unlisted
			c.flying.Add(-1)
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

// Down says that the connection to a server is lost. The ops that it had may or may not
// take effect; they are sent again.
func (c *Coordinator) Down(peer placement.NodeID) {
	c.copies.setUp(peer, false, c.clock.Now())
	for _, p := range c.claimAll(func(p *chunkOp) bool { return p.node == peer && !p.atReplica }) {
		c.copies.end(p, c, false)
		p.Status, p.avoid = wire.NotReady, peer
		c.wait(p)
	}
	c.calls.down(peer)
}

// Up says that there is a connection to a server.
func (c *Coordinator) Up(peer placement.NodeID) {
	c.copies.setUp(peer, true, c.clock.Now())
	c.Wake()
}

// claimAll removes and returns the ops in flight that which selects.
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

// onTick counts a tick, and handles the ops whose time is up.
func (c *Coordinator) onTick() {
	c.tick.Add(1)
	c.sweep()
	c.resend(func(p *chunkOp) bool { return c.tick.Load()-p.began >= ageMax })
	c.ticking.Store(false)
	if c.flying.Load() > 0 && c.ticking.CompareAndSwap(false, true) {
		c.clock.AfterFunc(c.times.Command/ageTicks, c.onTick)
	}
}

// cancelRequest has what a server must be told to cancel an op that stays tracked.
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

// cancelAt has a server cancel an op. Whichever answer comes first counts: that to the
// op or that to the cancellation.
func (c *Coordinator) cancelAt(x cancelRequest) {
	c.counts.cancels.Add(1)
	if x.local {
		c.localReplica().Cancel(x.id, x.key, func(wire.Status, placement.NodeID) {}) // Done comes, too
	} else if !c.net.Send(x.to, &wire.Message{Kind: wire.Cancel, Op: x.id, Link: x.link, Key: x.key}) {
		c.sendFailed(x.id, x.to)
	}
}

// sweep ends the ops that have been with a server for too long. A write is cancelled
// there first; if even that gets no answer, its outcome stays open. An op that this
// node's replica has is detached.
func (c *Coordinator) sweep() {
	now := c.tick.Load()
	var cancels []cancelRequest
	old := c.claimAll(func(p *chunkOp) bool {
		age := now - p.began
		switch {
		case age < ageMax:
			return false
		case !p.writes(), age >= ageMax+c.grace():
			return true
		case !p.cancelling:
			p.cancelling, p.cancelErr = true, ErrBusy
			cancels = append(cancels, p.cancelRequest())
		}
		return false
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
