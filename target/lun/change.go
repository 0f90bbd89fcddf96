package lun

import (
	"context"
	"errors"
	"time"
)

// storeTimeout limits one change of a unit's agreed state. It is longer than the slowest barrier,
// which waits for a lease to end.
const storeTimeout = 10 * time.Second

// change applies f to the unit's state and has all nodes agree on the result. It repeats that
// until no other node has changed the state in between. If there is nothing to change, f returns
// the state that it was given. change accepts that result only if that state includes everything
// that was agreed on before the call. It returns the state that f was last given, and the result
// of f. After an error the outcome is open: the state may be the new one, and earlier commands
// may still have an effect. If the change is then repeated, at any node, there is nothing to
// change, and change returns only when the store is sure that those commands have no effect any
// more. It blocks.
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
			// Commands go by the mode parameters that their node knows, without asking the others.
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

// isCurrent reports whether the state that this node knows is certainly the one that all nodes
// have agreed on.
func (r *reservations) isCurrent() bool {
	_, ok := r.store.(Syncer)
	return !ok && r.state.Load().closed == nil
}

// whenCurrent calls f, on its own goroutine, when this node knows everything that was agreed on
// before the call. If it can't learn that at present, the session is dropped.
func (c *Command) whenCurrent(f func()) {
	r := &c.path.unit.reservations
	store, ok := r.store.(Syncer)
	if !ok {
		go f()
		return
	}
	// The store may report changes before Sync returns, and refresh then waits for the commands on
	// their way to the disk. This command may be one of them.
	go store.Sync(func(err error) {
		if err != nil {
			c.path.unit.cfg.AfterFunc(dropPause, c.drop)
			return
		}
		go func() { // refresh may call the commands that it waits for
			r.refresh()
			if c.path.unit.release() != nil {
				c.drop()
				return
			}
			f()
		}()
	})
}

// sync returns when Load includes everything that was agreed on before the call.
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
