package cluster

import (
	"context"
	"errors"
	"io/fs"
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
	return job.Wait(ctx, x.CountAsync)
}

// CountAsync is Count for callers that must not wait.
func (x *Sessions) CountAsync(done func(SessionCount, error)) {
	x.group.ReadIndexAsync(func(_ *meta.State, err error) { // so that the members are those of now
		if err != nil {
			done(SessionCount{}, err)
			return
		}
		c := SessionCount{At: map[placement.NodeID]map[string]int{}}
		query.Sessions.AskEach(context.Background(), x.queries, query.None{}, func(from placement.NodeID, count map[string]int) {
			c.At[from] = count
		}, func(silent []placement.NodeID) {
			c.Silent = silent
			if own := x.local.Load(); own != nil {
				c.At[x.self] = own.count()
			} else {
				c.Silent = slices.Sorted(slices.Values(append(silent, x.self)))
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
// Count.
func (x *Sessions) Logins(ctx context.Context, target string) (Logins, error) {
	return job.Wait(ctx, func(done func(Logins, error)) {
		x.group.ReadIndexAsync(func(s *meta.State, err error) {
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
			query.Logins.AskEach(context.Background(), x.queries, target, func(from placement.NodeID, names []string) {
				if len(names) > 0 {
					l.At[from] = names
				}
			}, func(silent []placement.NodeID) {
				l.Silent = append(l.Silent, silent...)
				if own := x.local.Load(); own == nil {
					l.Silent = append(l.Silent, x.self)
				} else if names := own.logins(target); len(names) > 0 {
					l.At[x.self] = names
				}
				slices.Sort(l.Silent)
				done(l, nil)
			})
		})
	})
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
