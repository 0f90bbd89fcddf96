package cluster

import (
	"maps"
	"slices"
	"time"

	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/placement"
)

// applyState applies a new cluster state to all parts of the node.
//
// The reservations must be updated before the volumes. A new reservation may forbid commands that the old one
// allowed, but the target can still send such commands until the reservation watchers have returned. If the
// volumes already knew the new disk version (vver), they would send these commands under that version, and the
// commands would be accepted.
func (n *Node) applyState(s *meta.State) {
	n.applying.Lock()
	if s.Index() < n.State().Index() { // openGroup passes the first state directly, and a newer one may have arrived already
		n.applying.Unlock()
		return
	}
	old := n.State()
	n.failIfSetBack(s)
	n.logSpace(old, s)
	followScale(&n.base, s)
	keyed := n.Trust.applyKeys(s)
	n.Sessions.apply(s, old)
	n.state.Store(s)
	n.setPeers(peersOf(s, n.self))
	if keyed {
		n.Trust.applyAuthority(s)
	}
	n.reservations.apply(s, old)
	n.Pacers.apply(s, old)
	n.coord.Apply(s)
	if st := n.storage.Load(); st != nil {
		for _, b := range st.bricks {
			b.StateChanged()
		}
		st.replica.Apply(s)
	}
	n.applying.Unlock()
	n.coord.Wake()
	n.queries.Wake()
	if s.Scrub().Asked != old.Scrub().Asked { // the heads share passes, so they should start together
		n.jobs.Wake(keeper.ScrubJob)
	}
	n.reclaimer.freeDropped(s, old)
	n.mu.Lock()
	watchers := n.watchers
	n.mu.Unlock()
	for _, f := range watchers {
		f(s)
	}
}

// AwaitApplied returns when all parts of the node, such as its volumes, have the cluster state that State returned
// before the call.
func (n *Node) AwaitApplied() {
	n.applying.Lock()
	defer n.applying.Unlock()
}

func sortedKeys[V any](m map[placement.LinkID]V) []placement.LinkID {
	return slices.SortedFunc(maps.Keys(m), placement.LinkID.Compare)
}

// setPeers passes the list of nodes to the transport if it has changed.
func (n *Node) setPeers(list []Peer) {
	if n.net == nil {
		return
	}
	n.mu.Lock()
	same := slices.EqualFunc(list, n.members, func(a, b Peer) bool {
		return a.Node == b.Node && a.Name == b.Name && a.Generation == b.Generation && slices.Equal(a.Addresses, b.Addresses)
	})
	if len(list) == 0 && len(n.members) > 0 && n.State().ClusterID() == (meta.ID{}) {
		same = true // no state has arrived yet, so keep the peers from the identity file
	}
	if !same {
		n.members = list
	}
	n.mu.Unlock()
	if !same {
		n.net.SetPeers(list)
	}
}

// leaseChanged is called by the raft group when this node's lease changes. By then, the watchers have seen
// the cluster state on which the lease is based.
func (n *Node) leaseChanged(until time.Duration, index uint64) {
	n.applying.Lock()
	n.mu.Lock()
	n.lease = lease{until, index}
	if until > 0 {
		n.lastLease.end.Store(int64(until))
	}
	n.mu.Unlock()
	if st := n.storage.Load(); st != nil {
		st.replica.SetLease(until, index)
	}
	n.applying.Unlock()
	n.coord.Wake()
	n.notifyLeaseWatchers()
}

func (n *Node) leaseNow() lease {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lease
}

// Leased reports whether this node serves and holds a lease (R5). Without a lease the node cannot know
// whether the others have continued without it, so its sessions must end.
func (n *Node) Leased() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isLeased()
}

func (n *Node) isLeased() bool {
	return n.Started() && n.failure == nil && !n.closed.Load() && n.lease.until > n.env.Clock.Now()
}

// OnLease registers f to be called, in order, whenever Leased changes. f runs after the functions registered
// with Watch, and must not block.
func (n *Node) OnLease(f func(leased bool)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.onLease = append(n.onLease, f)
}

func (n *Node) notifyLeaseWatchers() {
	n.mu.Lock()
	now := n.isLeased()
	if now == n.leased {
		n.mu.Unlock()
		return
	}
	n.leased = now
	n.coord.SetLapsed(!now)
	watchers := n.onLease
	n.mu.Unlock()
	for _, f := range watchers {
		f(now)
	}
	n.lastLease.record(now)
	if !now {
		n.coord.AbortAll()
		n.queries.Wake()
	}
}
