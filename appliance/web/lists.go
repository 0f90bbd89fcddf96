package web

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
)

// lists caches the data that pages read. All browsers share the cache, so the load on the cluster does not
// grow with their number.
type lists struct {
	status       cached[api.Status]
	nodes        cached[[]api.Node]
	links        cached[[]api.Link]
	events       cached[[]api.Event]
	disks        cached[[]api.Disk]
	snapshots    cached[[]api.Snapshot] // newest first
	sessions     cached[[]api.NodeSession]
	targets      cached[[]api.Target]
	groups       cached[[]api.Group]
	locks        cached[api.Locks]
	trash        cached[api.Trash]
	trashEntries cached[[]api.TrashEntry]
	peers        cached[[]api.Condition]
	replications cached[[]api.Replication]
	jobs         cached[api.Jobs]
	moves        cached[api.Moves]
	space        cached[api.Space]
	activity     cached[api.Activity]
	history      history
	addresses    sync.Map // dashboard addresses by node name, kept for when those nodes do not answer
}

// These constants determine how long a cached list is used before it is fetched again. freshHealth is for lists that
// show failures, freshLoad for lists that change every second, and freshLong for long lists.
const (
	freshHealth = 100 * time.Millisecond
	freshLoad   = 900 * time.Millisecond
	freshLong   = 2 * time.Second
)

func newLists(s Source) *lists {
	l := &lists{}
	l.status.from(s.Status, freshHealth)
	l.nodes.from(s.Nodes, freshHealth)
	l.links.from(s.Links, freshHealth)
	l.events.from(func(ctx context.Context) ([]api.Event, error) { return s.Events(ctx, 0) }, freshHealth)
	l.disks.from(s.Disks, freshLong)
	l.snapshots.from(func(ctx context.Context) ([]api.Snapshot, error) {
		all, err := s.Snapshots(ctx, "")
		all = reversed(all)
		slices.SortStableFunc(all, func(a, b api.Snapshot) int { return b.Created.Compare(a.Created) })
		return all, err
	}, freshLong)
	l.sessions.from(s.AllSessions, freshLong)
	l.targets.from(s.Targets, freshLong)
	l.groups.from(s.Groups, freshLong)
	l.locks.from(s.Locks, freshLong)
	l.trash.from(s.Trash, freshLong)
	l.trashEntries.from(s.TrashEntries, freshLong)
	l.peers.from(s.PeerConditions, freshLong)
	l.replications.from(s.Replications, freshLoad)
	l.jobs.from(s.Jobs, freshLoad)
	l.moves.from(s.Moves, freshLoad)
	l.space.from(s.Space, freshLong)
	l.activity.from(func(ctx context.Context) (api.Activity, error) {
		a, err := s.Activity(ctx)
		if err == nil {
			l.history.add(a)
		}
		for _, n := range a.Nodes {
			if n.Listen == "" {
				l.addresses.Delete(n.Name)
			} else {
				l.addresses.Store(n.Name, n.Listen)
			}
		}
		return a, err
	}, freshLoad)
	return l
}

// changed invalidates the cache, so that the next page shows the effect of a form.
func (l *lists) changed() {
	for _, k := range []interface{ forget() }{&l.status, &l.nodes, &l.links, &l.events, &l.disks, &l.snapshots, &l.moves, &l.space,
		&l.sessions, &l.targets, &l.groups, &l.locks, &l.trash, &l.trashEntries, &l.peers, &l.replications} {
		k.forget()
	}
}

// Fetching some lists queries all nodes, which is slow when a node has failed. If an older list is cached, a
// page therefore waits only briefly for the new one. The constant moment is the length of that wait.
// keptAtMost limits the age of a cached list, and fetchLimit limits the duration of a fetch.
const (
	moment     = 100 * time.Millisecond
	keptAtMost = 10 * time.Second
	fetchLimit = 10 * time.Second
)

// cached is one cached list. It is fetched on demand, by one goroutine at a time.
type cached[T any] struct {
	fetch func(context.Context) (T, error)
	fresh time.Duration

	mu   sync.Mutex
	last *answer[T] // the latest result, or nil
	next *answer[T] // the fetch in progress, or nil
}

type answer[T any] struct {
	asked time.Time
	done  chan struct{} // closed when value and err are set
	value T
	err   error
}

func (k *cached[T]) from(fetch func(context.Context) (T, error), fresh time.Duration) {
	k.fetch, k.fresh = fetch, fresh
}

// renew returns the latest result, if any. Unless that result is fresh, renew also returns the fetch in
// progress, starting one if necessary.
func (k *cached[T]) renew() (last, next *answer[T]) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last != nil && time.Since(k.last.asked) < k.fresh {
		return k.last, nil
	}
	if k.next == nil {
		k.next = &answer[T]{asked: time.Now(), done: make(chan struct{})}
		go k.fill(k.next)
	}
	return k.last, k.next
}

func (k *cached[T]) fill(a *answer[T]) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchLimit)
	defer cancel()
	func() {
		defer func() { // as in net/http, a panic in a page must not crash the node
			if p := recover(); p != nil {
				a.err = fmt.Errorf("cannot load a list: %v", p)
			}
		}()
		a.value, a.err = k.fetch(ctx)
	}()
	k.mu.Lock()
	defer k.mu.Unlock()
	close(a.done)
	if k.next != a { // forget was called during the fetch, so the result may be out of date
		return
	}
	k.last, k.next = a, nil
	time.AfterFunc(keptAtMost, k.expire)
}

// expire drops the last answer if it is too old to be shown.
func (k *cached[T]) expire() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last != nil && time.Since(k.last.asked) >= keptAtMost {
		k.last = nil
	}
}

func (k *cached[T]) forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last, k.next = nil, nil
}

// get returns the list, which the caller must not change.
func (k *cached[T]) get(ctx context.Context) (value T, err error) {
	last, next := k.renew()
	if last != nil {
		return soonest(last, next)
	}
	select {
	case <-next.done:
		return next.value, next.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}

// peek is like get, but never waits longer than the constant moment. If nothing is cached by then, it returns
// the zero value.
func (k *cached[T]) peek() (T, error) {
	last, next := k.renew()
	if last == nil {
		last = &answer[T]{}
	}
	return soonest(last, next)
}

// soonest chooses between an earlier result (last) and a fetch in progress (next), which may be nil. It returns the
// result of the fetch if the fetch completes quickly, and otherwise the earlier result. The constant moment limits
// the wait, counted from the start of the fetch.
func soonest[T any](last, next *answer[T]) (T, error) {
	if next != nil {
		select {
		case <-next.done:
			last = next
		case <-time.After(time.Until(next.asked.Add(moment))):
		}
	}
	return last.value, last.err
}
