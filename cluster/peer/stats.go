package peer

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// counters holds the totals for one connection to a peer, across all sessions.
type counters struct {
	sentBytes, sentMessages, recvBytes, recvMessages, writes atomic.Uint64
}

// ClassStats holds the totals for one class of a peer since this process started.
type ClassStats struct {
	SentBytes, SentMessages uint64 // bytes on the network, without the overhead of TLS
	RecvBytes, RecvMessages uint64
	Writes                  uint64 // socket writes; with TLS, each carries a batch of records
	QueuedBytes             int64  // not yet written
	QueuedMessages          int
}

func (x *ClassStats) add(c *counters) {
	x.SentBytes += c.sentBytes.Load()
	x.SentMessages += c.sentMessages.Load()
	x.RecvBytes += c.recvBytes.Load()
	x.RecvMessages += c.recvMessages.Load()
	x.Writes += c.writes.Load()
}

// Status describes a peer as this node sees it.
type Status struct {
	Node             placement.NodeID
	Name             string
	Data, Raft       bool          // connected
	Incarnation      uint64        // of the last data connection
	Release          string        // release of the peer's program
	Since            time.Duration // when the data classes were last connected, on the clock of Options
	Resets           uint64        // how often the data classes lost their connections
	Why              error         // why the data classes are not connected
	DeniesMembership bool          // the peer reports that this node is no longer a member
	Superseded       bool          // the peer knows of another process that runs as this node, or of a later start of this node
	Class            [wire.Classes]ClassStats
}

// Status returns the status of each peer, ordered by ID.
func (p *Peers) Status() []Status {
	var all []Status
	for id, peer := range *p.table.Load() {
		p.mu.Lock()
		s := Status{Node: id, Name: p.members[id].Name, Superseded: p.obsoleteAt.Load() == uint32(id)}
		p.mu.Unlock()
		peer.status(&s)
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

func (p *peer) status(s *Status) {
	for _, b := range p.bundle {
		b.mu.Lock()
		if b.which == bundleRaft {
			s.Raft, s.DeniesMembership = b.state == up, b.state != up && errors.Is(b.reason, unknownNode)
		} else {
			s.Data, s.Incarnation, s.Since, s.Resets, s.Why = b.state == up, b.highest, b.since, b.resets, b.reason
		}
		s.Superseded = s.Superseded || b.state != up && (errors.Is(b.reason, oldIncarnation) || errors.Is(b.reason, duplicateProcess))
		s.Release = cmp.Or(s.Release, b.release)
		for _, class := range b.classes {
			for i := range b.counters[class] {
				s.Class[class].add(&b.counters[class][i])
			}
			if conns := b.ready[class].Load(); conns != nil {
				for _, c := range *conns {
					bytes, messages := c.queue.depth()
					s.Class[class].QueuedBytes += bytes
					s.Class[class].QueuedMessages += messages
				}
			}
		}
		b.mu.Unlock()
	}
}

// Heard reports whether a node is connected and has sent something recently. Both sides ping every
// connection, so a running node is heard even when it is idle. Heard becomes false as soon as the connections
// close. If they stay open but silent, it becomes false at most 0.45 Times.Lease plus one Times.Renewal after
// the last byte arrived. It is for status reports only; data safety must not depend on it.
func (p *Peers) Heard(id placement.NodeID) bool {
	peer := (*p.table.Load())[id]
	if peer == nil {
		return false
	}
	// The data bundle is consulted only if the raft connection is down, for example to renew its keys.
	for _, which := range []int{bundleRaft, bundleData} {
		if quiet, connected := peer.bundle[which].quiet(); connected {
			return quiet < p.opt.Times.Current().Lease*9/20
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
		if c.counters.recvBytes.Load() != c.lastBytes { // bytes have arrived since the last tick
			return 0, true
		}
		last = max(last, c.lastReceive)
	}
	return b.opt().Clock.Now() - last, true
}
