package peer

import (
	"context"
	"strconv"
	"strings"
	"sync"

	"petal/cluster/wire"
	"petal/placement"
)

// releaseCertainRefusal is the first meta.Release (petal 0.2) that sends unknownNode on a raft connection
// only to nodes that were definitely removed. Petal 0.1 also sends it while shutting down.
const releaseCertainRefusal = 3

// handleRefusal calls Options.Expelled if a peer states definitely that this node is not a member.
func (p *Peers) handleRefusal(by placement.NodeID, class wire.Class, g *greeting) {
	number, _, _ := strings.Cut(g.Release, " ")
	release, err := strconv.Atoi(number)
	if g.Refusal == unknownNode && class == wire.ClassRaft && err == nil && release >= releaseCertainRefusal && p.opt.Expelled != nil {
		p.opt.Expelled(by)
	}
}

// Introduce contacts all members. It returns when each has connected, refused or proved unreachable, or when
// ctx is done. A node that was removed while it was down thus finds out (Options.Expelled) before it serves
// any host.
func (p *Peers) Introduce(ctx context.Context) {
	var wg sync.WaitGroup
	for id, peer := range *p.table.Load() {
		wg.Go(func() { peer.bundle[bundleRaft].introduce(ctx, p.opt.Self < id) })
	}
	wg.Wait()
}

// introduce contacts one member; dials is set if that member dials this node. It normally does so soon after
// this node starts. If it does not, it may not regard this node as a member, so this node inquires.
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
