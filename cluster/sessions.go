package cluster

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/atomicfile"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
)

// Sessions connects this node's iSCSI target with those of the other nodes. Sessions change too often to be
// recorded in the cluster state, so operations that need them ask all nodes. It is safe for concurrent use.
type Sessions struct {
	*base
	local    atomic.Pointer[localSessions] // nil until Serve is called
	served   servedIndex
	refusals refusalLog
	lastDown atomic.Int64 // when this node last learnt that a data node is down, by Env.Clock
}

// localSessions holds the arguments of Sessions.Serve.
type localSessions struct {
	count  func() map[string]int
	logins func(target string) []string
}

// SessionCount is the number of sessions at each node.
type SessionCount struct {
	// At maps each node that answered to the number of sessions of each target that has any.
	At map[placement.NodeID]map[string]int
	// Silent lists the nodes that may have sessions and did not answer, in ascending order.
	Silent []placement.NodeID
	// DownFor is the least time for which each data node that is down had been so when the count began. It does not depend on wall clocks.
	DownFor time.Duration
}

// apply notes the nodes that have gone down between two states.
func (x *Sessions) apply(s, old *meta.State) {
	for _, node := range s.Nodes() {
		if node.Kind == layout.Witness || node.Down.IsZero() {
			continue
		}
		if then := old.Node(node.ID); then == nil || !then.Down.Equal(node.Down) {
			x.lastDown.Store(int64(x.env.Clock.Now()))
		}
	}
}

// Serve makes this node answer questions about its sessions. The function count must return the number of
// sessions of each target. The function logins must return the distinct initiators that are logged in to a
// target. Neither may block.
func (x *Sessions) Serve(count func() map[string]int, logins func(target string) []string) {
	query.Sessions.Answer(x.queries, func(query.None) map[string]int { return count() })
	query.Logins.Answer(x.queries, logins)
	x.local.Store(&localSessions{count, logins})
}

// Count asks all nodes how many sessions they have. Each answer describes some moment after the call. Count
// takes at most 2 Times.Lease longer than Sync. Without a majority the error is change.ErrNoQuorum, because the list of nodes
// may be out of date.
func (x *Sessions) Count(ctx context.Context) (SessionCount, error) {
	began := x.env.Clock.Now()
	at, silent, err := askTargets(ctx, x, &query.Sessions, query.None{}, func(own *localSessions) map[string]int { return own.count() })
	return SessionCount{at, silent, max(began-time.Duration(x.lastDown.Load()), 0)}, err
}

// Logins lists the initiators that are logged in to a target.
type Logins struct {
	At     map[placement.NodeID][]string // by node; nodes without logins are left out
	Silent []placement.NodeID            // as in SessionCount
}

// Logins is like Count, but asks which initiators are logged in to one target.
func (x *Sessions) Logins(ctx context.Context, target string) (Logins, error) {
	at, silent, err := askTargets(ctx, x, &query.Logins, target, func(own *localSessions) []string { return own.logins(target) })
	maps.DeleteFunc(at, func(_ placement.NodeID, names []string) bool { return len(names) == 0 })
	return Logins{at, silent}, err
}

// askTargets asks all current members about their sessions, and adds this node's own answer. The result "silent" lists,
// in ascending order, the nodes that may have sessions but gave no answer. That includes nodes whose release does not
// support the question.
func askTargets[Q, A any](ctx context.Context, x *Sessions, q *query.Question[Q, A], argument Q,
	own func(*localSessions) A) (at map[placement.NodeID]A, silent []placement.NodeID, err error) {
	if err := x.Sync(ctx); err != nil {
		return nil, nil, err
	}
	at = map[placement.NodeID]A{}
	silent, err = job.Wait(ctx, func(done func([]placement.NodeID, error)) {
		each := func(from placement.NodeID, answer A) { at[from] = answer }
		q.AskEach(context.Background(), x.queries, argument, each, func(silent []placement.NodeID) { done(silent, nil) })
	})
	if err != nil {
		return nil, nil, err
	}
	for _, node := range x.State().Nodes() {
		if node.Kind != layout.Witness && !q.Supported(node) && node.Down.IsZero() && node.Incarnation > 0 {
			silent = append(silent, node.ID)
		}
	}
	if local := x.local.Load(); local != nil {
		at[x.self] = own(local)
	} else {
		silent = append(silent, x.self)
	}
	slices.Sort(silent)
	return at, silent, nil
}

// SessionFile names a file that the target keeps in the node's directory.
type SessionFile string

// These are the target's files.
const (
	MovedSessions SessionFile = "moved-sessions.json" // the nodes to which it has redirected sessions
	AttachedHosts SessionFile = "attached-hosts.json" // the hosts that have not logged out
)

// maxSessionFile is the maximum size of a SessionFile, in bytes.
const maxSessionFile = 16 << 20

// Store durably replaces a file. Calls for the same file must not overlap.
func (x *Sessions) Store(file SessionFile, notes []byte) error {
	return atomicfile.WriteFS(x.env.FS, string(file), notes)
}

// Load returns what Store last stored, or nil.
func (x *Sessions) Load(file SessionFile) ([]byte, error) {
	notes, err := readFile(x.env.FS, string(file), maxSessionFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return notes, err
}

// servedIndex holds the index of the latest cluster state that this node's iSCSI target has applied. The
// target applies each state a little later than the node does. An admin operation therefore waits until the
// targets of all nodes have applied its change, so that hosts see the change at any node.
type servedIndex struct {
	mu      sync.Mutex
	index   uint64
	waiting []servedQuestion // questions about a later index, oldest first
}

type servedQuestion struct {
	index uint64
	reply query.Reply[query.None]
}

// maxServedQuestions limits servedIndex.waiting. Further questions are dropped, and their senders repeat
// them.
const maxServedQuestions = 256

// Served records that this node's target serves the cluster state up to index, and has completed the
// changes of data that this state forbids.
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

// AwaitSettled is like AwaitServed, but returns only when no command that the state forbids can take effect through
// another node. Its result lists the nodes that have not confirmed this within 4 Times.Lease. By then such a node has
// either applied the state or lost its lease (R5), and its older commands have expired (R13).
func (x *Sessions) AwaitSettled(ctx context.Context, index uint64) (silent []placement.NodeID, err error) {
	if silent, err = x.AwaitServed(ctx, index); len(silent) > 0 {
		silent, err = x.AwaitServed(ctx, index)
	}
	if err != nil {
		return nil, err
	}
	// A node that has just gone down is not waited for, but heads still accept what it has sent.
	admission, left := x.times.Longest().Admission, time.Duration(0)
	for _, node := range x.State().Nodes() {
		if since := x.Now().Sub(node.Down); since.Abs() < admission {
			left = max(left, min(admission, admission-since))
		}
	}
	if left == 0 {
		return silent, nil
	}
	select {
	case <-time.After(left):
		return silent, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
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
