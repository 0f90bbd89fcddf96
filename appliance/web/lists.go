package web

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
)

// lists has what pages read. All browsers share it, so that ten of them cost the cluster no more
// than one.
type lists struct {
	status       kept[api.Status]
	nodes        kept[[]api.Node]
	links        kept[[]api.Link]
	events       kept[[]api.Event]
	disks        kept[[]api.Disk]
	snapshots    kept[[]api.Snapshot] // newest first
	sessions     kept[[]api.NodeSession]
	replications kept[[]api.Replication]
	jobs         kept[api.Jobs]
	moves        kept[api.Moves]
	space        kept[api.Space]
	activity     kept[api.Activity]
	history      history
	addresses    sync.Map // of the nodes' dashboards by their names; they are needed when these do not answer
}

// For how long lists are taken as they are: those that tell of failures, those that change each
// second, and those that are long.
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

// changed makes the next page show what a form has changed.
func (l *lists) changed() {
	for _, k := range []interface{ forget() }{&l.status, &l.nodes, &l.links, &l.events, &l.disks, &l.snapshots, &l.moves, &l.space} {
		k.forget()
	}
}

// A page that has an older list waits only for a moment for the new one, because some lists ask
// all nodes, and are slow just when a node has failed. An old list is kept for a short time only,
// and a new one may take a limited time.
const (
	moment     = 100 * time.Millisecond
	keptAtMost = 10 * time.Second
	fetchLimit = 10 * time.Second
)

// kept is one list. It is fetched when somebody wants it, and by one goroutine at a time.
type kept[T any] struct {
	fetch func(context.Context) (T, error)
	fresh time.Duration

	mu   sync.Mutex
	last *answer[T] // nil if there is none
	next *answer[T] // being fetched; nil if none is
}

type answer[T any] struct {
	asked time.Time
	done  chan struct{} // closed when value and err are set
	value T
	err   error
}

func (k *kept[T]) from(fetch func(context.Context) (T, error), fresh time.Duration) {
	k.fetch, k.fresh = fetch, fresh
}

// renew returns the last answer, if any, and the one that is on its way if that is not fresh.
func (k *kept[T]) renew() (last, next *answer[T]) {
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

func (k *kept[T]) fill(a *answer[T]) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchLimit)
	defer cancel()
	func() {
		defer func() { // as net/http does for the API: a page must not end the node
			if p := recover(); p != nil {
				a.err = fmt.Errorf("a list could not be made: %v", p)
			}
		}()
		a.value, a.err = k.fetch(ctx)
	}()
	k.mu.Lock()
	defer k.mu.Unlock()
	close(a.done)
	if k.next != a { // it was asked for before a change
		return
	}
	k.last, k.next = a, nil
	time.AfterFunc(keptAtMost, k.expire)
}

// expire drops the last answer if it is too old to be shown.
func (k *kept[T]) expire() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last != nil && time.Since(k.last.asked) >= keptAtMost {
		k.last = nil
	}
}

func (k *kept[T]) forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last, k.next = nil, nil
}

// get returns the list, which the caller must not change.
func (k *kept[T]) get(ctx context.Context) (value T, err error) {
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

// peek is like get, but returns the zero value instead of waiting for more than a moment.
func (k *kept[T]) peek() (T, error) {
	last, next := k.renew()
	if last == nil {
		last = &answer[T]{}
	}
	return soonest(last, next)
}

// soonest returns next if that is there a moment after it was asked for, and otherwise last.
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
