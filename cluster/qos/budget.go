package qos

import "time"

// Limits holds the limits of a disk, summed over all hosts and nodes. The zero value means no limits.
type Limits struct {
	IOPS      uint64        // commands per second; 0 means no limit
	Bandwidth uint64        // bytes per second; 0 means no limit
	Burst     time.Duration // unused budget accumulates for up to this long
}

// Cost expresses the share of each limit that a command uses, as a time. Cost[0] is 1 s divided by the limit
// on commands, and Cost[1] is the command's bytes divided by the limit on bandwidth.
type Cost [2]time.Duration

const (
	// HoldMax is the longest time for which a limit delays an answer. It must be well below the 30 s after
	// which hosts consider a command lost. Because the delay is capped, a host can exceed a disk's limit. That
	// happens if the host keeps more commands in flight than the limit allows in a period of HoldMax.
	HoldMax = 10 * time.Second

	// quantum is the amount of budget that a node keeps locally. A smaller amount would need more messages, and a
	// larger amount would release answers in larger bursts.
	quantum = 25 * time.Millisecond

	// burstMin is the least burst that any disk has. Without it, budget would go unused during the latency of
	// messages and timers, and the disk would not reach its limits.
	burstMin = 4 * quantum
)

func (l *Limits) costOf(bytes int) (c Cost) {
	if l.IOPS > 0 {
		c[0] = time.Second / time.Duration(l.IOPS)
	}
	if l.Bandwidth > 0 {
		c[1] = time.Duration(min(float64(bytes)*float64(time.Second)/float64(l.Bandwidth), float64(HoldMax)))
	}
	return c
}

// Take withdraws an amount from the disk's budget, on the node that keeps the budget. It returns how long the
// requesting node must wait before it may use the amount, at most HoldMax.
func (p *Pacer) Take(amount Cost) (wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l, now := p.limits.Load(), p.node.clock.Now()
	if l == nil {
		return 0
	}
	for i, t := range amount {
		p.paidAt[i] = min(max(p.paidAt[i], now-max(l.Burst, burstMin))+min(max(t, 0), HoldMax), now+HoldMax)
		wait = max(wait, p.paidAt[i]-now)
	}
	return wait
}

// wanted returns the amount to request, if the allowance is low and no request is pending. mu is held.
func (p *Pacer) wanted() (amount Cost, ok bool) {
	if p.asking || p.limits.Load() == nil || min(p.allowance[0], p.allowance[1]) > quantum/2 {
		return amount, false
	}
	p.asking = true
	for i := range amount {
		amount[i] = quantum - p.allowance[i]
	}
	return amount, true
}

// ask requests an amount for the allowance. The second argument is the limits at the time of the request; if
// they have changed by the time of the grant, the grant is discarded.
func (p *Pacer) ask(amount Cost, under *Limits) {
	granted := func() {
		p.mu.Lock()
		if p.limits.Load() == under {
			p.asking = false
			for i := range amount {
				p.allowance[i] += amount[i]
			}
		}
		p.release(p.room())
	}
	p.budget(amount, func(wait time.Duration) { p.node.clock.AfterFunc(min(wait, HoldMax), granted) })
}
