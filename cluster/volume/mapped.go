package volume

import (
	"encoding/binary"
	"slices"
	"sync"

	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// mappedFunc receives the result of replica.Server.Mapped.
type mappedFunc = func(found []replica.MappedChunk, more bool, status wire.Status)

// pendingCalls holds the outstanding Mapped and Flush requests. If the connection is lost, the
// caller asks again.
type pendingCalls struct {
	mu   sync.Mutex
	list []*pendingCall // in the order in which they were sent; short
}

type pendingCall struct {
	id   placement.OpID
	to   placement.NodeID
	done mappedFunc
}

func (a *pendingCalls) add(q *pendingCall) {
	a.mu.Lock()
	a.list = append(a.list, q)
	a.mu.Unlock()
}

// remove removes and returns the selected calls, in order.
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

// down fails the calls to a node whose connection is lost.
func (a *pendingCalls) down(peer placement.NodeID) {
	for _, q := range a.remove(func(q *pendingCall) bool { return q.to == peer }) {
		q.done(nil, false, wire.NotReady)
	}
}

// mappedMax is the maximum number of chunks that this node's replica lists in one call. A long listing asks the other
// heads for the same number, because it can use no reply beyond the point where another one ends.
const (
	mappedMaxLog = 10
	mappedMax    = 1 << mappedMaxLog
)

// listMapped asks a head for the chunks from key.Chunk to last that hold data in the given links. done
// receives them in order, and its argument "more" is true if there are further chunks. The mask of the last one
// may then be empty. done may run before listMapped returns.
//
// The reply has at most 1<<most chunks, or as many as fit if "most" is 0. A node that runs an older version
// of petal may send more. If "since" is an epoch in the disk's lineage, the reply lists the blocks that were
// written or zeroed after that epoch.
func (c *Coordinator) listMapped(h *headLinks, key placement.Key, since placement.Epoch, last placement.Chunk, most uint8, done mappedFunc) {
	id := c.opID()
	id.Incarnation = c.incarnation.Load()
	c.calls.add(&pendingCall{id: id, to: h.node, done: done})
	body := h.links[:]
	if since != 0 {
		body = binary.LittleEndian.AppendUint32(slices.Clip(body), uint32(since))
	}
	switch local := c.localReplica(); {
	case c.lapsed.Load():
	case h.node == c.self && local != nil:
		n := mappedMax
		if most > 0 {
			n = min(n, 1<<most)
		}
		c.clock.AfterFunc(0, func() { // the caller may be a loop, which must not scan the map
			local.Mapped(&h.links, key, since, last, n, func(found []replica.MappedChunk, more bool, status wire.Status) {
				c.callEnded(id, c.self, found, more, status)
			})
		})
		return
	case id.Incarnation == 0 || h.node == c.self || c.net == nil:
	case c.net.Send(h.node, &wire.Message{Kind: wire.Mapped, Op: id, Link: h.one, Key: key, Index: uint64(last), Code: most, Body: body}):
		return
	}
	c.callEnded(id, h.node, nil, false, wire.NotReady)
}

// callEnded removes a call and passes the reply to its caller.
func (c *Coordinator) callEnded(id placement.OpID, from placement.NodeID, found []replica.MappedChunk, more bool, status wire.Status) {
	for _, q := range c.calls.remove(func(q *pendingCall) bool { return q.id == id && q.to == from }) {
		q.done(found, more, status)
	}
}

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
