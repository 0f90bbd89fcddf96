package cluster

import (
	"slices"

	"petal/cluster/wire"
	"petal/placement"
)

type peerUp struct {
	node        placement.NodeID
	incarnation uint64
}

// raftTransport implements consensus.Transport.
type raftTransport struct{ *base }

func (a raftTransport) Send(to placement.NodeID, body []byte) bool {
	return a.send(to, &wire.Message{Kind: wire.Raft, Body: body})
}

// Up implements Handler.
func (n *Node) Up(peer placement.NodeID, incarnation uint64) {
	n.applying.Lock()
	n.up = append(slices.DeleteFunc(n.up, func(p peerUp) bool { return p.node == peer }), peerUp{peer, incarnation})
	if s := n.storage.Load(); s != nil {
		s.replica.Up(peer, incarnation)
	}
	n.applying.Unlock()
	n.coord.Up(peer)
}

// Down implements Handler.
func (n *Node) Down(peer placement.NodeID) {
	n.applying.Lock()
	n.up = slices.DeleteFunc(n.up, func(p peerUp) bool { return p.node == peer })
	if s := n.storage.Load(); s != nil {
		s.replica.Down(peer)
	}
	n.applying.Unlock()
	n.coord.Down(peer)
	if s := n.storage.Load(); s != nil {
		s.shards.Down(peer)
	}
}

// Receive implements Handler.
func (n *Node) Receive(from placement.NodeID, incarnation uint64, m *wire.Message) {
	group := n.readyGroup.Load()
	if group == nil {
		return // only raft messages can arrive this early, and raft repeats them
	}
	switch m.Kind {
	case wire.Raft:
		group.Receive(from, append([]byte(nil), m.Body...))
	case wire.Reply, wire.CancelReply, wire.MappedReply, wire.FlushReply:
		n.coord.Receive(from, m)
	case wire.Ask, wire.Answer, wire.Sessions, wire.SessionsHere, wire.Barrier, wire.BarrierDone:
		n.queries.Receive(from, m)
	default:
		switch s := n.storage.Load(); {
		case s == nil:
			n.answerNotReady(from, m)
		case m.Kind == wire.Call || m.Kind == wire.Put || m.Kind == wire.Got || m.Kind == wire.CallDone:
			s.shards.Receive(from, m)
		default:
			s.replica.Receive(from, incarnation, m)
		}
	}
}

// answerNotReady answers a request that arrives before this node's replica.Server is open.
func (n *Node) answerNotReady(from placement.NodeID, m *wire.Message) {
	reply := wire.Message{Op: m.Op, Status: wire.NotReady, Link: m.Link, Key: m.Key}
	switch m.Kind {
	case wire.Write, wire.Read, wire.Zero, wire.CompareAndWrite, wire.Erase, wire.MoveSeals, wire.Lose, wire.Move:
		reply.Kind = wire.Reply
	case wire.Cancel:
		reply.Kind = wire.CancelReply
	case wire.Mapped:
		reply.Kind = wire.MappedReply
	case wire.Flush:
		reply.Kind = wire.FlushReply
	case wire.Call, wire.Put:
		reply.Kind = wire.CallDone
	default:
		return
	}
	n.net.Send(from, &reply)
}
