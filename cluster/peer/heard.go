package peer

import (
	"time"

	"petal/placement"
)

// Heard reports whether a server is connected and has sent something lately. Pings go both ways on
// every connection, so a server that runs is heard even if it has nothing to say. Heard turns false
// as soon as the connections close, and at most 0.45 Times.Lease and one Times.Renewal after the
// last byte. It is for what people are told: nothing that keeps data safe may rest on it.
func (p *Peers) Heard(id placement.NodeID) bool {
	peer := (*p.table.Load())[id]
	if peer == nil {
		return false
	}
	// The data connections count only while that of raft is made anew, as it is for new keys.
	for _, which := range []int{bundleRaft, bundleData} {
		if quiet, connected := peer.bundle[which].quiet(); connected {
			return quiet < p.opt.Times.Lease*9/20
		}
	}
	return false
}

// quiet returns for how long nothing has arrived on any connection of the bundle.
func (b *bundle) quiet() (d time.Duration, connected bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state != up {
		return 0, false
	}
	var last time.Duration
	for _, c := range b.conns {
		if c.counters.recvBytes.Load() != c.lastBytes { // since the last tick
			return 0, true
		}
		last = max(last, c.lastReceive)
	}
	return b.opt().Clock.Now() - last, true
}
