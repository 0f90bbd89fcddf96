package replica

import (
	"encoding/binary"
	"sync"

	"petal/cluster/cache"
	"petal/cluster/wire"
	"petal/placement"
)

// request is an operation from another node's coordinator. Requests are pooled.
type request struct {
	Op
	s     *Server
	from  placement.NodeID
	link  placement.LinkID
	room  wire.Room
	reply wire.Message
}

var requests sync.Pool

func newRequest() *request {
	r, ok := requests.Get().(*request)
	if !ok {
		r = new(request)
		r.Done = func(*Op) { r.answer() }
	}
	return r
}

// CodeAgain in the Code of a Write, Zero or CompareAndWrite message stands for Op.Again.
const CodeAgain = 1

// request performs an operation for another node. It refuses data that does not match its checksums
// (docs/internals/storage.md, Checksums).
func (s *Server) request(from placement.NodeID, m *wire.Message) {
	r := newRequest()
	r.s, r.from, r.link, r.room = s, from, m.Link, m.Keep()
	r.ID, r.Key, r.From, r.To, r.VVer, r.Ver, r.Age, r.Sum = m.Op, m.Key, m.From, m.To, m.VVer, m.Ver, m.Age, m.Sum
	r.Lazy, r.Local, r.Again = m.Flags&wire.FlagLazy != 0, m.Flags&wire.FlagLocal != 0, m.Code&CodeAgain != 0
	r.Ahead, r.Job = aheadOf(m.Code), m.Flags&wire.FlagJob != 0
	r.IfAbsent = m.Flags&wire.FlagIfAbsent != 0
	r.IfLost = m.Flags&wire.FlagIfLost != 0 && (m.Kind == wire.Write || m.Kind == wire.Lose && r.IfAbsent)
	r.Timed, r.Arrived = m.Flags&wire.FlagTimed != 0, m.Arrived
	st := wire.OK
	switch m.Kind {
	case wire.Read:
		r.Kind = Read
	case wire.Zero:
		r.Kind = Zero
	case wire.Erase:
		r.Kind = Erase
	case wire.MoveSeals:
		r.Kind = MoveSeals
	case wire.Lose:
		r.Kind = Lose
	case wire.Move:
		r.Kind = Move
	case wire.Write:
		r.Kind = Write
		r.Buf = m.Data.Join(s.c.Pool, int(m.From%placement.BlockSize), r.count()*placement.BlockSize)
	case wire.CompareAndWrite:
		r.Kind = CompareAndWrite
		r.Buf = m.Data.Join(s.c.Pool, 0, m.DataLength())
	}
	if (m.Kind == wire.Write || m.Kind == wire.CompareAndWrite) && !m.Verify() {
		s.damaged.Add(1)
		st = wire.Damaged
	}
	if st == wire.OK && r.ID.Coordinator != uint32(from) {
		st = wire.Invalid // a node may send only its own coordinator's operations
	}
	if st != wire.OK {
		r.Result = Result{Bufs: r.Bufs[:0]}
		r.Status = st
		r.answer()
		return
	}
	s.Do(&r.Op)
}

// answer sends the outcome back and returns the request to the pool.
func (r *request) answer() {
	m := &r.reply
	*m = wire.Message{
		Kind: wire.Reply, Status: r.Status, Op: r.ID, Ver: r.VerHere, VVer: r.VVerHere, From: r.From, To: r.To, Bad: r.Bad,
		Code: uint8(r.Cause), Load: r.Load, Head: r.Head, Data: m.Data[:0],
		Link: r.link, // keeps the reply in order with a CancelReply for the same operation
	}
	if r.Status == wire.Miscompare {
		m.From = r.At
	}
	if r.Timed && (r.Status == wire.OK || r.Status == wire.Miscompare) {
		m.Flags, m.Trace = wire.FlagTimed, r.Trace
	}
	if len(r.Bufs) > 0 {
		r.data(m)
	}
	r.s.c.Transport.Send(r.from, m)
	clear(m.Data)
	m.Data = m.Data[:0]
	r.Bufs.Release()
	if r.Buf != nil {
		r.Buf.Release()
	}
	room := r.room
	r.Buf, r.s, r.room = nil, nil, wire.Room{}
	r.Result = Result{Bufs: r.Bufs}
	requests.Put(r)
	room.Return()
}

// data adds the bytes that were read to m. Blocks that point to the pool's shared buffer of zeros are not
// sent, but listed in m.Zeros.
func (r *request) data(m *wire.Message) {
	block := uint32(r.first())
	for _, ref := range r.Bufs {
		for off := 0; off < ref.Len; off += placement.BlockSize {
			from, to := max(r.From, block*placement.BlockSize), min(r.To, (block+1)*placement.BlockSize)
			bit := placement.Mask(1) << block
			switch {
			case r.Bad&bit != 0:
			case ref.Buf.IsZero():
				m.Zeros |= bit
			default:
				m.Mask |= bit
				m.Data = append(m.Data, cache.Ref{Buf: ref.Buf, Off: ref.Off + off + int(from-block*placement.BlockSize), Len: int(to - from)})
			}
			block++
		}
	}
	m.SetSums()
}

// flushFor flushes for another node. m.Index is a cluster state that this node must have applied first, because the
// sender relies on it caching no further writes of some disk.
func (s *Server) flushFor(from placement.NodeID, m *wire.Message) {
	reply := wire.Message{Kind: wire.FlushReply, Op: m.Op, Key: m.Key, Link: m.Link, Index: m.Index}
	if m.Index > 0 && s.State().Index() < m.Index {
		reply.Status = wire.NotReady
		s.c.Transport.Send(from, &reply)
		return
	}
	s.Flush(func(err error) {
		reply.Status = s.statusOf(err)
		s.c.Transport.Send(from, &reply)
	})
}

// mappedMax is the maximum number of chunks in a MappedReply.
const mappedMax = 4096

func (s *Server) mappedFor(from placement.NodeID, m *wire.Message) {
	reply := wire.Message{Kind: wire.MappedReply, Op: m.Op, Key: m.Key, Link: m.Link, Index: m.Index}
	most := mappedMax
	if m.Code > 0 {
		most = min(most, 1<<min(m.Code, 16))
	}
	var links placement.Positions
	var since placement.Epoch
	if len(m.Body) >= len(links)+4 {
		since = placement.Epoch(binary.LittleEndian.Uint32(m.Body[len(links):]))
	}
	if copy(links[:], m.Body) == 0 && m.Link.Position < placement.MaxLinks { // a request from petal 0.1
		links.Add(m.Link.Position)
	}
	answer := func(list []MappedChunk, more bool, st wire.Status) {
		reply.Status = st
		if more {
			reply.Flags |= wire.FlagMore
		}
		reply.Body = AppendMapped(nil, list)
		s.c.Transport.Send(from, &reply)
	}
	s.c.Clock.AfterFunc(0, func() { s.Mapped(&links, reply.Key, since, placement.Chunk(reply.Index), most, answer) })
}

// mappedSize is the size of an element of a MappedReply's body: chunk u64, mask u16.
const mappedSize = 10

// AppendMapped appends the body of a MappedReply to b.
func AppendMapped(b []byte, list []MappedChunk) []byte {
	for _, c := range list {
		b = binary.LittleEndian.AppendUint64(b, uint64(c.Chunk))
		b = binary.LittleEndian.AppendUint16(b, uint16(c.Mask))
	}
	return b
}

// ParseMapped decodes the body of a MappedReply. It returns false if the body is not valid.
func ParseMapped(b []byte) ([]MappedChunk, bool) {
	if len(b)%mappedSize != 0 || len(b)/mappedSize > mappedMax {
		return nil, false
	}
	list := make([]MappedChunk, 0, len(b)/mappedSize)
	for ; len(b) > 0; b = b[mappedSize:] {
		c := MappedChunk{placement.Chunk(binary.LittleEndian.Uint64(b)), placement.Mask(binary.LittleEndian.Uint16(b[8:]))}
		if c.Chunk > maxChunk || len(list) > 0 && c.Chunk <= list[len(list)-1].Chunk {
			return nil, false
		}
		list = append(list, c)
	}
	return list, true
}
