package qos

import (
	"time"
)

// Limits are those of a disk, for all its hosts at all nodes together. The zero value has none.
type Limits struct {
	IOPS      uint64        // commands a second; 0: any number
	Bandwidth uint64        // bytes a second; 0: any number
	Burst     time.Duration // what they allow in so long is saved up while the disk is used less
}

// Cost says for how long something uses up each limit: that of commands, and that of bytes.
type Cost [2]time.Duration

const (
	// HoldMax is the longest that an answer waits for a limit, because hosts take a command that
	// lasts 30 s for lost. A host that has more in flight than the limit allows in so long exceeds it.
	HoldMax = 10 * time.Second

	// quantum is how much of a budget a node has at hand. Less would take more messages, and more
	// would have answers leave in larger groups.
	quantum = 25 * time.Millisecond

	// burstMin keeps the time that messages and timers take from being lost to a budget.
	burstMin = 4 * quantum
)

// costOf returns what a command costs that moves so many bytes.
func (l *Limits) costOf(bytes int) (c Cost) {
	if l.IOPS > 0 {
		c[0] = time.Second / time.Duration(l.IOPS)
	}
	if l.Bandwidth > 0 {
		c[1] = time.Duration(min(float64(bytes)*float64(time.Second)/float64(l.Bandwidth), float64(HoldMax)))
	}
	return c
}

// Take takes an amount from the disk's budget, if this is the node that keeps it. It returns how long the
// node that asked has to wait until the amount is its own, at most HoldMax.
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

// wanted returns the amount to ask for, if the allowance runs low and no question is open. mu is held.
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

// ask gets an amount for the allowance. It is void if the limits change meanwhile.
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
