package cluster

import (
	"context"
	"slices"
	"sync"

	"petal/cluster/job"
	"petal/cluster/query"
	"petal/placement"
)

// servedIndex is the index of the latest cluster state that this node's target serves. Targets lag behind the
// state, so an admin operation waits until all serve its change. Hosts then find the change at whichever node
// they log in.
type servedIndex struct {
	mu      sync.Mutex
	index   uint64
	waiting []servedQuestion // questions about a later index, oldest first
}

type servedQuestion struct {
	index uint64
	reply query.Reply[query.None]
}

// maxServedQuestions limits servedIndex.waiting. Questions beyond it are dropped, and their senders repeat
// them.
const maxServedQuestions = 256

// Served records that this node's target serves the cluster state up to index.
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

// AwaitServed waits until all other nodes serve the cluster state up to index, or are known to be down. It
// returns the nodes that have not confirmed this within 2 Times.Lease, in ascending order.
func (x *Sessions) AwaitServed(ctx context.Context, index uint64) (silent []placement.NodeID, err error) {
	return job.Wait(ctx, func(done func([]placement.NodeID, error)) {
		ignore := func(placement.NodeID, query.None) {}
		query.Served.AskEach(context.Background(), x.queries, index, ignore, func(silent []placement.NodeID) { done(silent, nil) })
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
