package peer

import (
	"time"

	"petal/placement"
)

// Heard reports whether a node is connected and has sent something recently. Both sides ping every
// connection, so a running node is heard even when it is idle. Heard becomes false as soon as the connections
// close, and at most 0.45 Times.Lease plus one Times.Renewal after the last byte. It is for status reports
// only; data safety must not depend on it.
func (p *Peers) Heard(id placement.NodeID) bool {
	peer := (*p.table.Load())[id]
	if peer == nil {
		return false
	}
	// The data connections count only while the raft connection is being reopened, for example to renew keys.
	for _, which := range []int{bundleRaft, bundleData} {
		if quiet, connected := peer.bundle[which].quiet(); connected {
			return quiet < p.opt.Times.Lease*9/20
		}
	}
	return false
}

// quiet returns the time since anything arrived on a connection of the bundle.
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
