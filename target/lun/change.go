package lun

import (
	"context"
	"errors"
	"time"
)

// storeTimeout limits one change of a unit's stored state. A change that revokes access waits for a barrier,
// and the slowest barrier waits for a node's lease to expire. The timeout is longer than that.
const storeTimeout = 10 * time.Second

// change applies f to the unit's state and commits the result on all nodes. If another node has changed the
// state in between, it calls f again. It blocks, and returns the states before and after the last call of f.
//
// If there is nothing to change, f returns its argument. f may have seen an outdated state, however, so
// change then waits for all earlier commits (sync) and calls f once more.
//
// After an error the outcome is unknown. The new state may have been committed, while commands that it
// forbids may still take effect. A retry by the initiator is safe on any node: f finds nothing to change, and
// sync waits until those commands can no longer take effect.
func (r *reservations) change(f func(*reservationState) *reservationState) (old, next *reservationState, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
	defer cancel()
	for present := false; ; {
		value, version := r.store.Load()
		s, err := decodeReservations(value)
		if err != nil {
			return nil, nil, err
		}
		next := f(s)
		switch {
		case next == s && present:
			return s, s, nil
		case next == s:
			if err := r.sync(ctx); err != nil {
				return nil, nil, err
			}
			present = true
			continue
		}
		err = r.store.Store(ctx, next.encode(), version, s.revokes(next))
		if errors.Is(err, ErrStale) {
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		r.refresh()
		_, reset := next.resetAttention()
		if shared, ok := r.store.(Shared); ok && (reset || s.modes != next.modes) {
			// Commands use their node's copy of the mode parameters without asking other nodes, so all nodes
			// must see the change now.
			shared.Announce(ctx)
		}
		return s, next, nil
	}
}

// upgraded reports whether all nodes can read every format of the state.
func (r *reservations) upgraded() bool {
	shared, ok := r.store.(Shared)
	return !ok || shared.Upgraded()
}

// isCurrent reports whether this node's copy of the state is certain to be up to date.
func (r *reservations) isCurrent() bool {
	_, ok := r.store.(Syncer)
	return !ok && r.state.Load().unreadable == nil
}

// whenCurrent calls f on a new goroutine once this node has seen every change committed before the call. If
// that is impossible at present, it drops the session.
func (c *Command) whenCurrent(f func()) {
	r := &c.path.unit.reservations
	store, ok := r.store.(Syncer)
	if !ok {
		go f()
		return
	}
	// Sync needs a separate goroutine, because the store may call the unit's watcher before Sync returns. The
	// watcher calls refresh, which waits for the commands inside Unit.gate. This command may be one of them, and
	// would then wait for itself.
	go store.Sync(func(err error) {
		if err != nil {
			c.path.unit.cfg.AfterFunc(dropPause, c.drop)
			return
		}
		go func() { // use a new goroutine, because refresh waits for the commands inside Unit.gate, and one of them may be our caller
			r.refresh()
			if c.path.unit.release() != nil {
				c.drop()
				return
			}
			f()
		}()
	})
}

// sync waits until Load includes every change committed before the call.
func (r *reservations) sync(ctx context.Context) error {
	s, ok := r.store.(Syncer)
	if !ok {
		return nil
	}
	done := make(chan error, 1)
	s.Sync(func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
