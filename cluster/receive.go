package cluster

import (
	"slices"
	"sync"

	"petal/cluster/wire"
	"petal/placement"
)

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
