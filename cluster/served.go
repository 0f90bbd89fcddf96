package cluster

import (
	"context"
	"slices"
	"sync"

	"petal/cluster/job"
	"petal/cluster/query"
	"petal/placement"
)

// Each node serves what was agreed on a moment later. A command that changes something
// waits until all nodes serve it, so that hosts find it wherever they log in. And a node
// makes sure that it is up to date before it refuses a login.

// servedIndex is up to which index this node serves what was agreed on.
type servedIndex struct {
	mu      sync.Mutex
	index   uint64
	waiting []servedQuestion // that can't be answered yet, oldest first
}

type servedQuestion struct {
	index uint64
	reply query.Reply[query.None]
}

// maxServedQuestions bounds the questions that this node remembers. Others ask again.
const maxServedQuestions = 256

// Served records that this node serves initiators everything that was agreed on up to index.
func (x *Sessions) Served(index uint64) {
	h := &x.served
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
		q.reply.Send(query.None{})
	}
}

// AwaitServed waits until every node serves initiators what was agreed on up to index. It
// returns, by number, the nodes that may serve and have not confirmed this within 2 Times.Lease.
// It waits for a node that has died only until its death is known.
func (x *Sessions) AwaitServed(ctx context.Context, index uint64) (silent []placement.NodeID, err error) {
	return job.Wait(ctx, func(done func([]placement.NodeID, error)) {
		query.Served.AskEach(context.Background(), x.queries, index, func(placement.NodeID, query.None) {}, func(silent []placement.NodeID) { done(silent, nil) })
	})
}

// answer replies as soon as this node serves index.
func (h *servedIndex) answer(index uint64, reply query.Reply[query.None]) {
	q := servedQuestion{index, reply}
	h.mu.Lock()
	wait := index > h.index
	if wait && len(h.waiting) < maxServedQuestions && !slices.Contains(h.waiting, q) {
		h.waiting = append(h.waiting, q)
	}
	h.mu.Unlock()
	if !wait {
		reply.Send(query.None{})
	}
}
