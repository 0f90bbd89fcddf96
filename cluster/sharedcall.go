package cluster

import "sync"

// sharedCall serves many callers with one query. Callers that arrive while a query is in flight share the
// next one, because the answer must be newer than their calls. Initiators can cause any number of calls,
// through reservation conflicts and refused logins, and each query competes with lease renewals on its way to
// the voters.
type sharedCall struct {
	mu      sync.Mutex
	busy    bool
	waiting []func(error)
}

// call calls done with the result of a query that begins after the call.
func (q *sharedCall) call(done func(error), query func(result func(error))) {
	q.mu.Lock()
	q.waiting = append(q.waiting, done)
	first := !q.busy
	q.busy = true
	q.mu.Unlock()
	if first {
		q.next(query)
	}
}

// next begins a query for all waiting callers.
func (q *sharedCall) next(query func(result func(error))) {
	q.mu.Lock()
	all := q.waiting
	q.waiting, q.busy = nil, len(all) > 0
	q.mu.Unlock()
	if len(all) == 0 {
		return
	}
	query(func(err error) {
		q.next(query)
		for _, done := range all {
			done(err)
		}
	})
}
