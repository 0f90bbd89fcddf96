package cluster

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"petal/cluster/meta"
	"petal/cluster/wire"
	"petal/placement"
)

// Each node serves what was agreed on a moment later. A command that changes something
// waits until all nodes serve it, so that hosts find it wherever they log in. And a node
// makes sure that it is up to date before it refuses a login.

// What Ask asks for, by its Code, and the release that brought it.
const (
	askServed      = 1  // body: an index, u64 little-endian; answered when that is served
	askLogins      = 2  // body: a target's name; answer: who is logged in to it
	askCopying     = 3  // answer: what the server copies, and its space
	askParitySpace = 4  // body: a family or 0, u32; answer: a list of familyUsage
	askSealed      = 5  // body: a family, u32, and when it was frozen, unix ms in u64; answer: SealedLinks, u32
	askSpace       = 9  // body: a family, u32; answer: serverSpace
	askBudget      = 16 // see budget.take
)

// servedIndex is up to which index this node serves what was agreed on.
type servedIndex struct {
	mu      sync.Mutex
	index   uint64
	waiting []servedQuestion // that can't be answered yet, oldest first
}

type servedQuestion struct {
	from          placement.NodeID
	number, index uint64
}

// maxServedQuestions bounds the questions that this node remembers. Others ask again.
const maxServedQuestions = 256

// Served records that this node serves initiators everything that was agreed on up to index.
func (n *Node) Served(index uint64) {
	h := &n.served
	var now, later []servedQuestion
	h.mu.Lock()
	h.index = max(h.index, index)
	for _, q := range h.waiting {
		if q.index <= h.index {
			now = append(now, q)
		} else {
			later = append(later, q)
		}
	}
	h.waiting = later
	h.mu.Unlock()
	for _, q := range now {
		n.net.Send(q.from, &wire.Message{Kind: wire.Answer, Code: askServed, Index: q.number})
	}
}

// AwaitServed waits until every node serves initiators what was agreed on up to index. It
// returns, by number, the nodes that may serve and have not confirmed this within 2 Times.Lease.
// It waits for a node that has died only until its death is known.
func (n *Node) AwaitServed(ctx context.Context, index uint64) (silent []placement.NodeID, err error) {
	return waitFor(ctx, func(done func([]placement.NodeID, error)) {
		n.askNodes(meta.Questions, wire.Message{Kind: wire.Ask, Code: askServed, Body: binary.LittleEndian.AppendUint64(nil, index)},
			func(placement.NodeID, []byte) bool { return true }, func(silent []placement.NodeID) { done(silent, nil) })
	})
}

// answerAsk answers another server's Ask, at once or when the answer is known.
func (n *Node) answerAsk(from placement.NodeID, m *wire.Message) {
	switch {
	case m.Code == askServed && len(m.Body) == 8:
		q := servedQuestion{from, m.Index, binary.LittleEndian.Uint64(m.Body)}
		h := &n.served
		h.mu.Lock()
		wait := q.index > h.index
		if wait && len(h.waiting) < maxServedQuestions && !slices.Contains(h.waiting, q) {
			h.waiting = append(h.waiting, q)
		}
		h.mu.Unlock()
		if !wait {
			n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askServed, Index: m.Index})
		}
	case m.Code == askTarget:
		n.answerTarget(from, m)
	case m.Code == askClock:
		n.answerClock(from, m)
	case m.Code == askReport:
		n.answerReport(from, m)
	case m.Code == askLogins:
		if _, own := n.sessions.get(); own != nil {
			if body, ok := appendNames(nil, own(string(m.Body))); ok {
				n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askLogins, Index: m.Index, Body: body})
			}
		}
	case m.Code == askParitySpace && len(m.Body) == 4:
		n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: m.Code, Index: m.Index, Body: n.parityUsage(placement.Family(binary.LittleEndian.Uint32(m.Body)))})
	case m.Code == askSealed && len(m.Body) == 12:
		n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: m.Code, Index: m.Index, Body: n.sealedAnswer(m.Body)})
	case m.Code == askBudget && len(m.Body) == budgetQuestion:
		n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: m.Code, Index: m.Index, Body: n.answerBudget(m.Body)})
	case m.Code == askSpace && len(m.Body) == 4:
		n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: m.Code, Index: m.Index, Body: n.ownSpace(placement.Family(binary.LittleEndian.Uint32(m.Body))).encode()})
	case m.Code == askCopying:
		c := n.copying()
		n.net.Send(from, &wire.Message{Kind: wire.Answer, Code: askCopying, Index: m.Index, Body: appendCopying(nil, &c)})
	}
}
