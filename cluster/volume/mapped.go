package volume

import (
	"encoding/binary"
	"slices"
	"sync"

	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// pendingCalls are requests to other servers that are no operations on one chunk: which
// chunks of a range hold data. If the server goes away, the caller asks again.
type pendingCalls struct {
	mu   sync.Mutex
	list []*pendingCall // in the order in which they were sent; few
}

type pendingCall struct {
	id   placement.OpID
	to   placement.NodeID
	done func(found []replica.MappedChunk, more bool, status wire.Status)
}

// add adds a call that is about to be sent.
func (a *pendingCalls) add(q *pendingCall) {
	a.mu.Lock()
	a.list = append(a.list, q)
	a.mu.Unlock()
}

// remove removes and returns the calls that which selects, in order.
func (a *pendingCalls) remove(which func(*pendingCall) bool) (out []*pendingCall) {
	a.mu.Lock()
	defer a.mu.Unlock()
	kept := a.list[:0]
	for _, q := range a.list {
		if which(q) {
			out = append(out, q)
		} else {
			kept = append(kept, q)
		}
	}
	clear(a.list[len(kept):])
	a.list = kept
	return out
}

// down ends the calls that a server will not answer any more.
func (a *pendingCalls) down(peer placement.NodeID) {
	for _, q := range a.remove(func(q *pendingCall) bool { return q.to == peer }) {
		q.done(nil, false, wire.NotReady)
	}
}

// mappedMax is how many chunks this node's own replica lists at a time.
const mappedMax = 1024

// listMapped asks a head which chunks from key's to last hold data, of the links that it
// leads. They come in order; more says that there are more behind them. There are at most
// 1<<most (a server of an earlier release may send more), or as many as fit if most is 0.
// With since, a node that the disk reads, it is about what was written or zeroed after that node.
// done may be called before listMapped returns.
func (c *Coordinator) listMapped(h *headLinks, key placement.Key, since placement.Epoch, last placement.Chunk, most uint8, done func(found []replica.MappedChunk, more bool, status wire.Status)) {
	if h.by == c.self {
		if m := c.localReplica(); m != nil {
			n := mappedMax
			if most > 0 {
				n = min(n, 1<<most)
			}
			m.Mapped(&h.links, key, since, last, n, done)
			return
		}
	}
	id := c.opID()
	if id.Incarnation = c.incarnation.Load(); id.Incarnation == 0 || h.by == c.self || c.net == nil {
		done(nil, false, wire.NotReady)
		return
	}
	body := h.links[:]
	if since != 0 {
		body = binary.LittleEndian.AppendUint32(slices.Clip(body), uint32(since))
	}
	q := &pendingCall{id: id, to: h.by, done: done}
	c.calls.add(q)
	if c.lapsed.Load() || !c.net.Send(h.by, &wire.Message{Kind: wire.Mapped, Op: id, Link: h.one, Key: key, Index: uint64(last), Code: most, Body: body}) {
		c.callEnded(id, h.by, nil, false, wire.NotReady)
	}
}

// callEnded removes a call and tells its caller the answer.
func (c *Coordinator) callEnded(id placement.OpID, from placement.NodeID, found []replica.MappedChunk, more bool, status wire.Status) {
	for _, q := range c.calls.remove(func(q *pendingCall) bool { return q.id == id && q.to == from }) {
		q.done(found, more, status)
	}
}

// receiveMapped handles another server's answer.
func (c *Coordinator) receiveMapped(from placement.NodeID, m *wire.Message) {
	if m.Status != wire.OK {
		c.callEnded(m.Op, from, nil, false, m.Status)
		return
	}
	found, ok := replica.ParseMapped(m.Body)
	if !ok {
		c.callEnded(m.Op, from, nil, false, wire.Damaged)
		return
	}
	c.callEnded(m.Op, from, found, m.Flags&wire.FlagMore != 0, wire.OK)
}
