package cluster

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"sync/atomic"

	"petal/cluster/job"
	"petal/cluster/meta"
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
}

// Serve makes this node answer questions about its sessions. count returns the number of sessions of each
// target, and logins the distinct initiators that are logged in to a target. Neither may block.
func (x *Sessions) Serve(count func() map[string]int, logins func(target string) []string) {
	query.Sessions.Answer(x.queries, func(query.None) map[string]int { return count() })
	query.Logins.Answer(x.queries, logins)
	x.local.Store(&localSessions{count, logins})
}

// Count asks all nodes for their sessions at some moment after the call. It takes at most 4 Times.Lease.
// Without a majority the error is meta.ErrNoQuorum, because the list of nodes may be out of date.
func (x *Sessions) Count(ctx context.Context) (SessionCount, error) {
	at, silent, err := askTargets(ctx, x, &query.Sessions, query.None{}, func(own *localSessions) map[string]int { return own.count() })
	return SessionCount{at, silent}, err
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

// askTargets asks all current members about their sessions, and adds this node's own answer. silent lists, in
// ascending order, the nodes that may have sessions and have not answered or are too old to be asked.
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
		if node.Kind != meta.Witness && !q.Supported(node) && node.Down.IsZero() && node.Incarnation > 0 {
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

// movedName is the file in the node's directory in which the target records where it has sent sessions.
const movedName = "moved-sessions.json"

// maxMoved is the maximum size of that file, in bytes.
const maxMoved = 16 << 20

// StoreMoved durably replaces the target's record of moved sessions. Calls must not overlap.
func (x *Sessions) StoreMoved(notes []byte) error { return writeFile(x.env.FS, movedName, notes) }

// Moved returns the record that StoreMoved last stored, or nil.
func (x *Sessions) Moved() ([]byte, error) {
	notes, err := readFile(x.env.FS, movedName, maxMoved)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return notes, err
}
