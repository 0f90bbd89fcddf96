package qos

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/times"
)

// The load of a command is 1, and 1 more for each loadBytes that it moves.
const (
	loadBytes = 256 << 10
	nodeLoad  = 64 // from so much in flight on, more makes a node's commands take longer, and no more of them end
	shareMin  = 8  // a disk may have so much in flight, however many others there are

	shareHoldMax = time.Second      // the longest that an answer waits for room: other commands may stand still
	shareTick    = time.Millisecond // how soon it is looked at again
)

func loadOf(bytes int) int64 { return 1 + int64(bytes/loadBytes) }

// Node is what the disks at one node share.
type Node struct {
	clock times.Clock
	load  atomic.Int64 // of all commands in flight
	busy  atomic.Int64 // disks that have any
}

// NewNode returns a node without disks.
func NewNode(clock times.Clock) *Node { return &Node{clock: clock} }

// Pacer says when the answers of one disk leave one node. It is safe for concurrent use, and no method
// blocks. For a disk without limits at a node that is not full, it takes no lock.
type Pacer struct {
	node    *Node
	budget  func(Cost, func(wait time.Duration))
	limits  atomic.Pointer[Limits] // nil: none; changed under mu
	load    atomic.Int64           // of its commands in flight
	waiting atomic.Int64           // len(held) - first

	mu        sync.Mutex
	held      []heldAnswer // from first on, oldest first
	first     int
	allowance Cost          // what this node may still spend; less than nothing after a large command
	asking    bool          // for more of it
	wakeAt    time.Duration // when a timer looks at held next; 0: none does
	paidAt    Cost          // at the node that keeps the budget: when the limits make up for all that was taken
	waited    time.Duration
}

type heldAnswer struct {
	bytes   int
	since   time.Duration
	aborted *atomic.Bool
	answer  func()
}

// NewPacer returns the pacer of a disk, without limits. budget brings an amount to Take of the node that
// keeps the disk's budget, and calls done with the result, soon and in any case. It must not block.
func (n *Node) NewPacer(budget func(amount Cost, done func(wait time.Duration))) *Pacer {
	return &Pacer{node: n, budget: budget}
}

// SetLimits sets the limits. If they are new ones, the disk begins with its whole burst and no debt.
func (p *Pacer) SetLimits(l Limits) {
	now := &l
	if l.IOPS == 0 && l.Bandwidth == 0 {
		now = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if old := p.limits.Load(); old == now || old != nil && *old == l {
		return
	}
	p.limits.Store(now)
	p.allowance, p.asking, p.paidAt = Cost{quantum, quantum}, false, Cost{math.MinInt64, math.MinInt64}
	if p.waiting.Load() > 0 {
		p.wake(p.node.clock.Now() + shareTick)
	}
}

// Begin says that the disk begins a command that moves so many bytes.
func (p *Pacer) Begin(bytes int) {
	n := loadOf(bytes)
	p.node.load.Add(n)
	if p.load.Add(n) == n {
		p.node.busy.Add(1)
	}
}

// End says that the disk has ended such a command, well or not.
func (p *Pacer) End(bytes int) {
	n := loadOf(bytes)
	p.node.load.Add(-n)
	if p.load.Add(-n) == 0 {
		p.node.busy.Add(-1)
	}
}

// Hold counts a command that has succeeded against the limits, and calls answer when its host may be told:
// at once, or from any goroutine within HoldMax. Nobody waits for an answer whose aborted is set; who
// sets it calls Aborted then.
func (p *Pacer) Hold(bytes int, aborted *atomic.Bool, answer func()) {
	room := p.room()
	if room > 0 && p.limits.Load() == nil && p.waiting.Load() == 0 {
		answer()
		return
	}
	p.mu.Lock()
	if aborted.Load() {
		p.mu.Unlock()
		answer()
		return
	}
	if p.first > len(p.held)/2 {
		p.held, p.first = slices.Delete(p.held, 0, p.first), 0
	}
	p.held = append(p.held, heldAnswer{bytes, p.node.clock.Now(), aborted, answer})
	p.waiting.Add(1)
	// The commands that earlier answers bring about are not here yet, so not all of the room is free.
	p.release(min(room, 2*loadOf(bytes)))
}

// Aborted gives the answers of commands that have been aborted.
func (p *Pacer) Aborted() {
	for {
		p.mu.Lock()
		i := slices.IndexFunc(p.held[p.first:], func(h heldAnswer) bool { return h.aborted.Load() })
		if i < 0 {
			p.mu.Unlock()
			return
		}
		answer := p.held[p.first+i].answer
		p.held = slices.Delete(p.held, p.first+i, p.first+i+1)
		p.waiting.Add(-1)
		p.mu.Unlock()
		answer()
	}
}

// Stats returns how many answers are held, and for how long all those together were that have left.
func (p *Pacer) Stats() (held int, waited time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.held) - p.first, p.waited
}

// room returns how much more load the disk may have.
func (p *Pacer) room() int64 {
	own := p.load.Load()
	others := p.node.load.Load() - own
	if others <= 0 { // it may have any, but gets there by steps: another host may only be between two commands
		return max(nodeLoad-own, 2)
	}
	return max(nodeLoad-others, nodeLoad/max(p.node.busy.Load(), 2), shareMin) - own
}

// release gives the answers that are due, and sees to it that the others will be. It is called with mu held,
// and unlocks it.
func (p *Pacer) release(room int64) {
	for {
		answer := p.next(&room)
		amount, ask := p.wanted()
		limits := p.limits.Load()
		p.mu.Unlock()
		if ask {
			p.ask(amount, limits)
		}
		if answer == nil {
			return
		}
		answer()
		if p.waiting.Load() == 0 {
			return
		}
		p.mu.Lock()
	}
}

// next takes the oldest answer if it is due, and pays for it. mu is held.
func (p *Pacer) next(room *int64) (answer func()) {
	if p.first == len(p.held) {
		return nil
	}
	h, limits, now := p.held[p.first], p.limits.Load(), p.node.clock.Now()
	switch {
	case limits != nil && min(p.allowance[0], p.allowance[1]) <= 0 && now < h.since+HoldMax:
		p.wake(h.since + HoldMax)
		return nil
	case *room <= 0 && now < h.since+shareHoldMax:
		p.wake(now + shareTick)
		return nil
	}
	if limits != nil {
		for i, c := range limits.costOf(h.bytes) {
			p.allowance[i] = max(p.allowance[i]-c, -HoldMax)
		}
	}
	*room -= loadOf(h.bytes)
	p.held[p.first] = heldAnswer{}
	p.first++
	p.waiting.Add(-1)
	p.waited += now - h.since
	return h.answer
}

// wake has the answers looked at again at a time, or sooner. mu is held.
func (p *Pacer) wake(at time.Duration) {
	if p.wakeAt != 0 && p.wakeAt <= at {
		return
	}
	p.wakeAt = at
	p.node.clock.AfterFunc(at-p.node.clock.Now(), func() {
		p.mu.Lock()
		if p.wakeAt == at {
			p.wakeAt = 0
		}
		p.release(p.room())
	})
}
