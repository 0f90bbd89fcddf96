package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/wire"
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
	keyed := n.takeKeys(s)
	n.state.Store(s)
	n.setPeers(peersOf(s, n.self))
	if keyed {
		n.followKeys(s)
	}
	n.notifyReservations(s, old)
	n.followLimits(s, old)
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
	n.freeDropped(s, old)
	n.mu.Lock()
	watchers := n.watchers
	n.mu.Unlock()
	for _, f := range watchers {
		f(s)
	}
}

func (n *Node) notifyReservations(s, old *meta.State) {
	n.mu.Lock()
	s.DisksSince(old, func(then, now *meta.Disk) {
		if now == nil {
			delete(n.reservations, then.ID)
		}
	})
	var told []*Reservations
	s.ReservationsSince(old, func(id meta.ID) {
		if r := n.reservations[id]; r != nil {
			told = append(told, r)
		}
	})
	n.mu.Unlock()
	for _, r := range told {
		r.notifyWatcher(s)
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
		n.leaseEnd = until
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
	return n.phase == serving && n.failure == nil && !n.closed && n.lease.until > n.env.Clock.Now()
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
	told := n.onLease
	n.mu.Unlock()
	for _, f := range told {
		f(now)
	}
	n.recordLease(now)
	if !now {
		n.coord.AbortAll()
		n.queries.Wake()
	}
}

// peerTable records which peers are connected, so that a replica that opens later can be told.
type peerTable struct {
	mu sync.Mutex
	up []peerUp
}

type peerUp struct {
	node        placement.NodeID
	incarnation uint64
}

func (t *peerTable) set(p placement.NodeID, incarnation uint64, up bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.up = slices.DeleteFunc(slices.Clone(t.up), func(x peerUp) bool { return x.node == p })
	if up {
		t.up = append(t.up, peerUp{p, incarnation})
	}
}

func (t *peerTable) list() []peerUp {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.up
}

// raftTransport sends the messages of raft.
type raftTransport struct{ n *Node }

// Send implements consensus.Transport.
func (a raftTransport) Send(to placement.NodeID, body []byte) bool {
	return a.n.net != nil && a.n.net.Send(to, &wire.Message{Kind: wire.Raft, Body: body})
}

// Up, Down and Receive implement Handler.
func (n *Node) Up(peer placement.NodeID, incarnation uint64) {
	n.applying.Lock()
	n.up.set(peer, incarnation, true)
	if s := n.storage.Load(); s != nil {
		s.replica.Up(peer, incarnation)
	}
	n.applying.Unlock()
	n.coord.Up(peer)
}

// Down: see Handler.
func (n *Node) Down(peer placement.NodeID) {
	n.applying.Lock()
	n.up.set(peer, 0, false)
	if s := n.storage.Load(); s != nil {
		s.replica.Down(peer)
	}
	n.applying.Unlock()
	n.coord.Down(peer)
	if s := n.storage.Load(); s != nil {
		s.shards.Down(peer)
	}
}

// Receive: see Handler.
func (n *Node) Receive(from placement.NodeID, incarnation uint64, m *wire.Message) {
	group := n.readyGroup.Load()
	if group == nil {
		return // raft's are all that can come so early, and it says everything again
	}
	switch m.Kind {
	case wire.Raft:
		group.Receive(from, append([]byte(nil), m.Body...))
	case wire.Reply, wire.CancelReply, wire.MappedReply:
		n.coord.Receive(from, m)
	case wire.Ask, wire.Answer, wire.Sessions, wire.SessionsHere, wire.Barrier, wire.BarrierDone:
		n.queries.Receive(from, m)
	case wire.Call, wire.Put, wire.Got, wire.CallDone:
		if s := n.storage.Load(); s != nil {
			s.shards.Receive(from, m)
			return
		}
		n.answerNotReady(from, m)
	default:
		if s := n.storage.Load(); s != nil {
			s.replica.Receive(from, incarnation, m)
			return
		}
		n.answerNotReady(from, m)
	}
}

// answerNotReady answers requests to this server's replica, which has not opened yet.
func (n *Node) answerNotReady(from placement.NodeID, m *wire.Message) {
	reply := wire.Message{Op: m.Op, Status: wire.NotReady, Link: m.Link, Key: m.Key}
	switch m.Kind {
	case wire.Write, wire.Read, wire.Zero, wire.CompareAndWrite, wire.Erase, wire.MoveSeals, wire.Lose:
		reply.Kind = wire.Reply
	case wire.Cancel:
		reply.Kind = wire.CancelReply
	case wire.Mapped:
		reply.Kind = wire.MappedReply
	case wire.Call, wire.Put:
		reply.Kind = wire.CallDone
	default:
		return
	}
	n.net.Send(from, &reply)
}
