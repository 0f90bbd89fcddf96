package cluster

import (
	"context"
	"sync/atomic"

	"petal/cluster/barrier"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// Reservations keeps one disk's reservation value in the agreed state. It
// satisfies lun.Reservations; package appliance asserts so.
type Reservations struct {
	node    *Node
	disk    meta.ID
	watcher atomic.Pointer[func()]
	version atomic.Uint64 // of the value that the watcher was last told of
	// ahead is a value that has been agreed on and is not in Node.State yet, or nil.
	ahead atomic.Pointer[meta.Reservation]

	barriers    sharedQuery
	barrierDone atomic.Uint64 // the latest meta.Disk.Revoked whose barrier is known to be complete
}

// Load returns the present value as far as this node knows it, and its version.
func (r *Reservations) Load() ([]byte, uint64) {
	if v := r.ahead.Load(); v != nil {
		return v.Value, v.Version
	}
	v := r.node.State().Reservation(r.disk)
	return v.Value, v.Version
}

// Sync calls done when two things are true: Load returns everything that was agreed on before
// the call, through any node; and no command that only an older value allowed can take effect
// any more. The node that revoked the rights may have failed to confirm the second, so it is
// confirmed here. If that fails, done gets the reason.
func (r *Reservations) Sync(done func(error)) {
	r.node.SyncAsync(func(err error) {
		if err != nil || r.isBarrierDone() {
			done(err)
			return
		}
		r.barriers.call(done, func(result func(error)) {
			if r.isBarrierDone() {
				result(nil)
				return
			}
			r.awaitBarrier(r.node.State(), result)
		})
	})
}

func (r *Reservations) isBarrierDone() bool {
	d := r.node.State().DiskByID(r.disk)
	return d == nil || r.barrierDone.Load() >= d.Revoked
}

// awaitBarrier is Node.awaitBarrier, and remembers that the barrier is complete.
func (r *Reservations) awaitBarrier(s *meta.State, done func(error)) {
	r.node.barriers.Raise(s, []meta.ID{r.disk}, r.node.opt.Times.Barrier, func(_ *barrier.Barrier, err error) {
		if d := s.DiskByID(r.disk); err == nil && d != nil {
			for was := r.barrierDone.Load(); was < d.Revoked && !r.barrierDone.CompareAndSwap(was, d.Revoked); was = r.barrierDone.Load() {
			}
		}
		done(err)
	})
}

// Store replaces the value if its version is still version. The new value is durable, and known
// here, on return. With revokes, no command that any node admitted under an older value can take
// effect after that: the members of the disk's links refuse commands with an older vver, and
// those that they had admitted are committed. Without revokes, this holds for the latest value
// that revoked rights. If it cannot be confirmed in time, the error is ErrBarrier. The value has
// been replaced all the same, and a later Sync confirms it.
func (r *Reservations) Store(ctx context.Context, value []byte, version uint64, revokes bool) error {
	done := make(chan error, 1)
	r.StoreAsync(value, version, revokes, func(err error) { done <- err })
	return wait(ctx, done)
}

// StoreAsync is Store for callers that must not wait.
func (r *Reservations) StoreAsync(value []byte, version uint64, revokes bool, done func(error)) {
	r.node.ProposeAsync(meta.Command(&metapb.SwapReservation{Disk: r.disk[:], Version: version, Value: value, Revokes: revokes}), func(s *meta.State, err error) {
		if err != nil || r.isBarrierDone() {
			done(err)
			return
		}
		r.awaitBarrier(s, done)
	})
}

// Announce returns when all nodes serve initiators the present state, or when ctx ends. It gives
// up on a silent node as AwaitServed does.
func (r *Reservations) Announce(ctx context.Context) {
	r.node.AwaitServed(ctx, r.node.State().Index())
}

// Upgraded reports whether all servers can read every format of a reservation, which is so from release 3 on.
func (r *Reservations) Upgraded() bool { return r.node.State().Supports(meta.SharedReservations) }

// Watch registers f to be called after every change.
func (r *Reservations) Watch(f func()) {
	if f == nil {
		r.watcher.Store(nil)
		return
	}
	r.watcher.Store(&f)
}

// reservationChanged shows the watcher each value by itself, also if several come with one state.
// Initiators are told what each change has done, and a later value does not say that.
func (n *Node) reservationChanged(disk meta.ID, v meta.Reservation) {
	n.mu.Lock()
	r := n.reservations[disk]
	n.mu.Unlock()
	if r != nil {
		r.ahead.Store(&v)
		r.tellVersion(v.Version)
	}
}

// notifyWatcher is called when Node.State has a new value.
func (r *Reservations) notifyWatcher(s *meta.State) {
	r.ahead.Store(nil)
	r.tellVersion(s.Reservation(r.disk).Version)
}

// tellVersion calls the watcher if the value has changed.
func (r *Reservations) tellVersion(now uint64) {
	if r.version.Swap(now) == now {
		return
	}
	if f := r.watcher.Load(); f != nil {
		(*f)()
	}
}

// Reset returns when no command that any node admitted to the disk before the call can take
// effect any more, except those that are done. A LOGICAL UNIT RESET asks for this. With hard, the other
// nodes learn that a whole target is reset, unless some node runs an older release.
func (n *Node) Reset(ctx context.Context, disk meta.ID, hard bool) error {
	done := make(chan error, 1)
	n.ResetAsync(disk, hard, func(err error) { done <- err })
	return wait(ctx, done)
}

// ResetAsync is Reset for callers that must not wait.
func (n *Node) ResetAsync(disk meta.ID, hard bool, done func(error)) {
	n.ProposeAsync(meta.Command(&metapb.BumpVVer{Disk: disk[:], Hard: hard && n.State().Supports(meta.SharedReservations)}), func(s *meta.State, err error) {
		if err != nil {
			done(err)
			return
		}
		n.Reservations(disk).awaitBarrier(s, done)
	})
}

// wait waits for a result.
func wait(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
