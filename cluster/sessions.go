package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/meta"
	"petal/cluster/query"
	"petal/placement"
)

// The agreed state does not say which initiators are logged in where: that changes too
// often, and only commands that take something away need to know. They ask all nodes.

// SessionCount says how many initiators are logged in at which servers.
type SessionCount struct {
	// At has the sessions of each target that has any, for each server that
	// answered.
	At map[placement.NodeID]map[string]int
	// Silent are servers that may have sessions and did not answer, by number.
	Silent []placement.NodeID
}

// localSessions is what this node answers of its sessions; nil: not known yet.
type localSessions struct {
	mu     sync.Mutex
	count  func() map[string]int
	logins func(target string) []string
}

func (h *localSessions) get() (count func() map[string]int, logins func(string) []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count, h.logins
}

// ServeSessions sets how this node answers other nodes that ask about its sessions: count
// returns how many sessions each target has here, and logins which initiators are logged in to a
// target, each once. Neither may block. Until ServeSessions is called, the node does not answer.
func (n *Node) ServeSessions(count func() map[string]int, logins func(target string) []string) {
	query.Sessions.Answer(n.queries, func(query.None) map[string]int { return count() })
	query.Logins.Answer(n.queries, logins)
	n.sessions.mu.Lock()
	defer n.sessions.mu.Unlock()
	n.sessions.count, n.sessions.logins = count, logins
}

// CountSessions asks all servers how many initiators are logged in there. The answer describes a
// moment after the call, and lacks initiators that log in later. It takes at most 3 Times.Lease.
// Without a majority the error is meta.ErrNoQuorum, because the list of servers may be out of
// date.
func (n *Node) CountSessions(ctx context.Context) (SessionCount, error) {
	return waitFor(ctx, n.CountSessionsAsync)
}

// CountSessionsAsync is CountSessions for callers that must not wait.
func (n *Node) CountSessionsAsync(done func(SessionCount, error)) {
	n.group.ReadIndexAsync(func(_ *meta.State, err error) { // so that the members are those of now
		if err != nil {
			done(SessionCount{}, err)
			return
		}
		c := SessionCount{At: map[placement.NodeID]map[string]int{}}
		query.Sessions.AskEach(context.Background(), n.queries, query.None{}, func(from placement.NodeID, count map[string]int) {
			c.At[from] = count
		}, func(silent []placement.NodeID) {
			c.Silent = silent
			if own, _ := n.sessions.get(); own != nil {
				c.At[n.self] = own()
			} else {
				c.Silent = slices.Sorted(slices.Values(append(silent, n.self)))
			}
			done(c, nil)
		})
	})
}

// Logins are the initiators that are logged in to a target.
type Logins struct {
	At     map[placement.NodeID][]string // by the server that answered; only those with any
	Silent []placement.NodeID            // servers that may have some and did not answer, by number
}

// Logins asks all servers which initiators are logged in to a target, like
// CountSessions.
func (n *Node) Logins(ctx context.Context, target string) (Logins, error) {
	return waitFor(ctx, func(done func(Logins, error)) {
		n.group.ReadIndexAsync(func(s *meta.State, err error) {
			if err != nil {
				done(Logins{}, err)
				return
			}
			l := Logins{At: map[placement.NodeID][]string{}}
			for _, srv := range s.Nodes() {
				if srv.Kind != meta.Witness && !query.Logins.Supported(srv) && srv.Down.IsZero() && srv.Incarnation > 0 {
					l.Silent = append(l.Silent, srv.ID)
				}
			}
			query.Logins.AskEach(context.Background(), n.queries, target, func(from placement.NodeID, names []string) {
				if len(names) > 0 {
					l.At[from] = names
				}
			}, func(silent []placement.NodeID) {
				l.Silent = append(l.Silent, silent...)
				if _, own := n.sessions.get(); own == nil {
					l.Silent = append(l.Silent, n.self)
				} else if names := own(target); len(names) > 0 {
					l.At[n.self] = names
				}
				slices.Sort(l.Silent)
				done(l, nil)
			})
		})
	})
}

// waitFor calls begin and waits until that has called done.
func waitFor[T any](ctx context.Context, begin func(done func(T, error))) (T, error) {
	type result struct {
		value T
		err   error
	}
	c := make(chan result, 1)
	begin(func(v T, err error) { c <- result{v, err} })
	select {
	case r := <-c:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

// whenAll returns what each of n steps calls when it is through, with its error. The last of them
// calls done, with the error of one that has failed, if there is any.
func whenAll(n int, done func(error)) func(error) {
	var left atomic.Int32
	var failed atomic.Pointer[error]
	left.Store(int32(n))
	return func(err error) {
		if err != nil {
			failed.Store(&err)
		}
		if left.Add(-1) > 0 {
			return
		}
		if one := failed.Load(); one != nil {
			err = *one
		}
		done(err)
	}
}
