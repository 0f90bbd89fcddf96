package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// applyState brings all parts of the node up to a new agreed state, in an order that
// matters. First the reservations: when their watchers have returned, no volume gets a
// command any more that only the old value allows. Then the volumes, which learn the vver
// that belongs to the new value: so no command of the old value is sent under the new vver.
func (n *Node) applyState(s *meta.State) {
	n.applying.Lock()
	if s.Index() < n.State().Index() { // the first one, which OpenWith tells by hand, may come late
		n.applying.Unlock()
		return
	}
	old := n.State() // all here was brought up to it
	n.logSpace(old, s)
	keyed := n.Trust.applyKeys(s)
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
	n.reclaimer.freeDropped(s, old)
	n.mu.Lock()
	watchers := n.watchers
	n.mu.Unlock()
	for _, f := range watchers {
		f(s)
	}
}

func sortedKeys[V any](m map[placement.LinkID]V) []placement.LinkID {
	return slices.SortedFunc(maps.Keys(m), func(a, b placement.LinkID) int {
		return cmp.Or(cmp.Compare(a.GMap, b.GMap), cmp.Compare(a.Position, b.Position))
	})
}

// setPeers tells the transport which servers there are, if that has changed.
func (n *Node) setPeers(list []Peer) {
	if n.net == nil {
		return
	}
	n.mu.Lock()
	same := slices.EqualFunc(list, n.members, func(a, b Peer) bool {
		return a.Node == b.Node && a.Name == b.Name && slices.Equal(a.Addresses, b.Addresses)
	})
	if len(list) == 0 && len(n.members) > 0 && n.State().ClusterID() == (meta.ID{}) {
		same = true // not known yet; those of the identity stay
	}
	if !same {
		n.members = list
	}
	n.mu.Unlock()
	if !same {
		n.net.SetPeers(list)
	}
}

// leaseChanged is told by the group, after the watchers have seen the state that
// the lease counts from.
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

// Leased reports whether this node serves under a live lease (R5): without one
// it can't know whether the others have gone on without it, and its sessions
// must end.
func (n *Node) Leased() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isLeased()
}

func (n *Node) isLeased() bool {
	return n.Started() && n.failure == nil && !n.closed.Load() && n.lease.until > n.env.Clock.Now()
}

// OnLease registers f to be called after Leased has changed, in order, after the
// watchers have seen the state. It must return soon.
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
