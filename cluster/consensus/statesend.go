package consensus

import (
	"bytes"
	"hash/crc32"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The leader sends a snapshot in pieces, a few at a time. After a loss it resumes from the last acknowledged
// piece.
const (
	pieceBytes  = 256 << 10
	pieceWindow = 4 * pieceBytes // maximum number of unacknowledged bytes
)

type stateSend struct {
	id       uint64
	message  []byte // MsgSnap without the data
	data     []byte
	sum      uint32 // checksum of data
	sent     int
	have     int           // bytes acknowledged
	progress time.Duration // when the last new acknowledgement arrived
	again    time.Duration // when to resend
}

type stateReceipt struct {
	from    placement.NodeID
	id      uint64
	message []byte
	total   uint64
	sum     uint32 // the sender's checksum of data
	data    []byte
}

// sendState begins to send raft's snapshot to a follower.
func (g *Group) sendState(m *raftpb.Message) {
	to := placement.NodeID(m.GetTo())
	data := m.GetSnapshot().GetData()
	m.Snapshot = &raftpb.Snapshot{Metadata: m.GetSnapshot().GetMetadata()}
	body, err := proto.Marshal(m)
	if err != nil {
		g.cfg.Log.Error("cannot marshal the cluster state for another node", "error", err)
		return
	}
	if g.sends == nil {
		g.sends = map[placement.NodeID]*stateSend{}
	}
	g.stateSendID++
	s := &stateSend{id: g.wal.session<<32 | g.stateSendID, message: body, data: data, sum: crc32.Checksum(data, castagnoli), progress: g.now()}
	g.sends[to] = s
	g.sendPieces(to, s)
}

func (g *Group) sendPieces(to placement.NodeID, s *stateSend) {
	for s.sent-s.have < pieceWindow && (s.sent < len(s.data) || s.sent == 0) {
		n := min(pieceBytes, len(s.data)-s.sent)
		g.send(to, &metapb.Message{Kind: &metapb.Message_Piece{Piece: &metapb.Piece{Id: s.id, Message: s.message, Total: uint64(len(s.data)),
			Offset: uint64(s.sent), Data: s.data[s.sent : s.sent+n], Sum: s.sum}}})
		s.sent += n
	}
	s.again = g.now() + g.cfg.Times.Election
}

func (g *Group) receivePieceAck(from placement.NodeID, m *metapb.PieceAck) {
	s := g.sends[from]
	if s == nil || s.id != m.Id || m.Have > uint64(len(s.data)) {
		return
	}
	if int(m.Have) > s.have {
		s.have, s.progress = int(m.Have), g.now()
	}
	if s.have < len(s.data) {
		g.sendPieces(from, s)
		return
	}
	delete(g.sends, from)
	g.raft(func() error { g.rn.ReportSnapshot(uint64(from), raft.SnapshotFinish); return nil })
}

// tickStateSends resumes transfers that have stalled, and abandons those that make no progress.
func (g *Group) tickStateSends() {
	for _, v := range g.view.Nodes() {
		s := g.sends[v.ID]
		switch {
		case s == nil:
		case g.now()-s.progress > 2*g.cfg.Times.Lease:
			delete(g.sends, v.ID)
			g.raft(func() error { g.rn.ReportSnapshot(uint64(v.ID), raft.SnapshotFailure); return nil })
		case g.now() >= s.again:
			s.sent = s.have
			g.sendPieces(v.ID, s)
		}
	}
}

// receivePiece assembles a snapshot from its pieces. It allocates memory for the data that has arrived, not
// for the announced size.
func (g *Group) receivePiece(from placement.NodeID, p *metapb.Piece) {
	if p.Total > maxStateBytes || p.Offset+uint64(len(p.Data)) > p.Total || len(p.Data) > pieceBytes {
		return
	}
	r := g.receipt
	if r == nil || r.from != from || r.id != p.Id {
		if p.Offset != 0 {
			return
		}
		r = &stateReceipt{from: from, id: p.Id, message: p.Message, total: p.Total, sum: p.Sum}
		g.receipt = r
	}
	if p.Offset == uint64(len(r.data)) && r.total == p.Total && r.sum == p.Sum && bytes.Equal(r.message, p.Message) {
		r.data = append(r.data, p.Data...)
	}
	have := uint64(len(r.data))
	if have == r.total {
		g.receipt = nil
		if !g.takeState(r) {
			return
		}
	}
	g.send(from, &metapb.Message{Kind: &metapb.Message_PieceAck{PieceAck: &metapb.PieceAck{Id: r.id, Have: have}}})
}

// takeState passes a complete snapshot to raft, and reports whether it was valid.
func (g *Group) takeState(r *stateReceipt) bool {
	var m raftpb.Message
	if proto.Unmarshal(r.message, &m) != nil || m.GetType() != raftpb.MsgSnap {
		return false
	}
	if crc32.Checksum(r.data, castagnoli) != r.sum {
		g.cfg.Log.Error("received a cluster state with a wrong checksum", "from", r.from)
		return false // the leader sends all of it again
	}
	s, err := meta.Unmarshal(r.data)
	md := m.GetSnapshot().GetMetadata()
	if err != nil || s.Index() != md.GetIndex() || s.Term() != md.GetTerm() || raftConf(s.Conf()).Equivalent(md.GetConfState()) != nil {
		g.cfg.Log.Error("received an inconsistent cluster state", "from", r.from, "error", err)
		return false
	}
	if old := g.view.ClusterID(); old != (meta.ID{}) && old != s.ClusterID() {
		g.cfg.Log.Error("received the state of another cluster", "from", r.from)
		return false
	}
	if err := g.view.CheckCanFollow(s); err != nil {
		g.fail(err)
		return false
	}
	g.wal.received = s
	g.receiveRaft(r.from, false, r.message, r.data)
	return true
}
