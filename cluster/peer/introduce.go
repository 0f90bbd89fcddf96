package peer

import (
	"context"
	"strconv"
	"strings"
	"sync"

	"petal/cluster/wire"
	"petal/placement"
)

// releaseCertainRefusal is the first release that answers unknownServer on a raft connection
// only to a server that was surely removed. Older releases also send it while they stop.
const releaseCertainRefusal = 3

// handleRefusal calls Options.Expelled if a server says for certain that this one is no member.
func (p *Peers) handleRefusal(by placement.NodeID, class wire.Class, g *greeting) {
	number, _, _ := strings.Cut(g.Release, " ")
	release, err := strconv.Atoi(number)
	if g.Refusal == unknownServer && class == wire.ClassRaft && err == nil && release >= releaseCertainRefusal && p.opt.Expelled != nil {
		p.opt.Expelled(by)
	}
}

// Introduce sends a Hello to all members. It returns when each of them is connected, has refused
// or cannot be reached, or when ctx ends. So a server that was removed while it was down learns
// this (Options.Expelled) before it serves anybody.
func (p *Peers) Introduce(ctx context.Context) {
	var wg sync.WaitGroup
	for id, peer := range *p.table.Load() {
		wg.Go(func() { peer.bundle[bundleRaft].introduce(ctx, p.opt.Self < id) })
	}
	wg.Wait()
}

// introduce does this with one member. A member that dials this server does so soon after this
// server's start. If it has not, it may have no reason to, and this server inquires.
func (b *bundle) introduce(ctx context.Context, dials bool) {
	opt := b.opt()
	limit := opt.Clock.Now() + 2*opt.Times.Election
	for ctx.Err() == nil {
		b.mu.Lock()
		done := b.stopped || b.state == up || !dials && b.reason != nil
		b.mu.Unlock()
		switch {
		case done:
			return
		case dials && opt.Clock.Now() >= limit:
			for _, addr := range b.peer.all.addrs(b.peer.id) {
				b.inquire(addr)
			}
			return
		}
		tick := make(chan struct{})
		timer := opt.Clock.AfterFunc(opt.Times.Tick/5, func() { close(tick) })
		select {
		case <-tick:
		case <-ctx.Done():
			timer.Stop()
		}
	}
}
