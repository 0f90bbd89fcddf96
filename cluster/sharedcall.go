package cluster

import "sync"

// sharedCall answers many callers with one query. While one is under way, all callers
// wait for the next, since its answer must be newer than their calls. Initiators cause
// as many calls as they like, by commands that conflict with a reservation and by logins
// that are refused, and each query goes to all voters beside what leases live on.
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

// next begins a query for all that wait by now.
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
