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

// The agreed state does not say which initiators are logged in where: that changes too
// often, and only commands that take something away need to know. They ask all nodes.

// Sessions connects this node's iSCSI target with those of the other nodes. It is safe for concurrent use.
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

// SessionCount says how many initiators are logged in at which servers.
type SessionCount struct {
	// At has the sessions of each target that has any, for each server that
	// answered.
	At map[placement.NodeID]map[string]int
	// Silent are servers that may have sessions and did not answer, by number.
	Silent []placement.NodeID
}

// Serve sets how this node answers other nodes that ask about its sessions: count
// returns how many sessions each target has here, and logins which initiators are logged in to a
// target, each once. Neither may block. Until Serve is called, the node does not answer.
func (x *Sessions) Serve(count func() map[string]int, logins func(target string) []string) {
	query.Sessions.Answer(x.queries, func(query.None) map[string]int { return count() })
	query.Logins.Answer(x.queries, logins)
	x.local.Store(&localSessions{count, logins})
}

// Count asks all servers how many initiators are logged in there. The answer describes a
// moment after the call, and lacks initiators that log in later. It takes at most 3 Times.Lease.
// Without a majority the error is meta.ErrNoQuorum, because the list of servers may be out of
// date.
func (x *Sessions) Count(ctx context.Context) (SessionCount, error) {
	at, silent, err := askTargets(ctx, x, &query.Sessions, query.None{}, func(own *localSessions) map[string]int { return own.count() })
	return SessionCount{at, silent}, err
}

// Logins are the initiators that are logged in to a target.
type Logins struct {
	At     map[placement.NodeID][]string // by the server that answered; only those with any
	Silent []placement.NodeID            // servers that may have some and did not answer, by number
}

// Logins asks all servers which initiators are logged in to a target, like
// Count.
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

// movedName is the file in the node's directory that says where sessions were sent.
const movedName = "moved-sessions.json"

// maxMoved limits its bytes.
const maxMoved = 16 << 20

// StoreMoved replaces the target's notes. They are durable when it returns nil. One call
// may run at a time.
func (x *Sessions) StoreMoved(notes []byte) error { return writeFile(x.env.FS, movedName, notes) }

// Moved returns what StoreMoved has stored last, or nil if it never has.
func (x *Sessions) Moved() ([]byte, error) {
	notes, err := readFile(x.env.FS, movedName, maxMoved)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return notes, err
}
