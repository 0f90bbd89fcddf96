package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"petal/cluster/barrier"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// Reservations keeps one disk's reservation value in the agreed state. It
// satisfies lun.Reservations; package appliance asserts so.
type Reservations struct {
	table   *reservationTable
	disk    meta.ID
	watcher atomic.Pointer[func()]
	version atomic.Uint64 // of the value that the watcher was last told of
	// ahead is a value that has been agreed on and is not in Node.State yet, or nil.
	ahead atomic.Pointer[meta.Reservation]

	barriers    sharedCall
	barrierDone atomic.Uint64 // the latest meta.Disk.Revoked whose barrier is known to be complete
}

// Load returns the present value as far as this node knows it, and its version.
func (r *Reservations) Load() ([]byte, uint64) {
	if v := r.ahead.Load(); v != nil {
		return v.Value, v.Version
	}
	v := r.table.State().Reservation(r.disk)
	return v.Value, v.Version
}

// Sync calls done when two things are true: Load returns everything that was agreed on before
// the call, through any node; and no command that only an older value allowed can take effect
// any more. The node that revoked the rights may have failed to confirm the second, so it is
// confirmed here. If that fails, done gets the reason.
func (r *Reservations) Sync(done func(error)) {
	r.table.SyncAsync(func(err error) {
		if err != nil || r.isBarrierDone() {
			done(err)
			return
		}
		r.barriers.call(done, func(result func(error)) {
			if r.isBarrierDone() {
				result(nil)
				return
			}
			r.awaitBarrier(r.table.State(), result)
		})
	})
}

func (r *Reservations) isBarrierDone() bool {
	d := r.table.State().DiskByID(r.disk)
	return d == nil || r.barrierDone.Load() >= d.Revoked
}

// awaitBarrier is Node.awaitBarrier, and remembers that the barrier is complete.
func (r *Reservations) awaitBarrier(s *meta.State, done func(error)) {
	r.table.barriers.Raise(s, []meta.ID{r.disk}, r.table.opt.Times.Barrier, func(_ *barrier.Barrier, err error) {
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
	return await(ctx, func(done func(error)) { r.StoreAsync(value, version, revokes, done) })
}

// StoreAsync is Store for callers that must not wait.
func (r *Reservations) StoreAsync(value []byte, version uint64, revokes bool, done func(error)) {
	r.table.ProposeAsync(meta.Command(&metapb.SwapReservation{Disk: r.disk[:], Version: version, Value: value, Revokes: revokes}), func(s *meta.State, err error) {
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
	r.table.sessions.AwaitServed(ctx, r.table.State().Index())
}

// Upgraded reports whether all servers can read every format of a reservation, which is so from release 3 on.
func (r *Reservations) Upgraded() bool { return r.table.State().Supports(meta.SharedReservations) }

// Watch registers f to be called after every change.
func (r *Reservations) Watch(f func()) {
	if f == nil {
		r.watcher.Store(nil)
		return
	}
	r.watcher.Store(&f)
}

// notify calls the watcher if the value has changed.
func (r *Reservations) notify(now uint64) {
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
	return await(ctx, func(done func(error)) { n.ResetAsync(disk, hard, done) })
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

// Reservations returns the reservations of a disk.
func (n *Node) Reservations(disk meta.ID) *Reservations { return n.reservations.of(disk) }

// reservationTable holds the Reservations of the disks in use at this node.
type reservationTable struct {
	*base
	barriers *barrier.Raiser
	sessions *Sessions

	mu     sync.Mutex
	byDisk map[meta.ID]*Reservations
}

func (t *reservationTable) of(disk meta.ID) *Reservations {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byDisk[disk]
	if r == nil {
		r = &Reservations{table: t, disk: disk}
		r.version.Store(t.State().Reservation(disk).Version)
		t.byDisk[disk] = r
	}
	return r
}

// changed shows the watcher every value, even if one state brings several. Initiators must be notified of
// the effect of each change, which cannot be derived from a later value.
func (t *reservationTable) changed(disk meta.ID, v meta.Reservation) {
	t.mu.Lock()
	r := t.byDisk[disk]
	t.mu.Unlock()
	if r != nil {
		r.ahead.Store(&v)
		r.notify(v.Version)
	}
}

// apply forgets deleted disks, and notifies the watchers of the values that differ between old and s.
func (t *reservationTable) apply(s, old *meta.State) {
	t.mu.Lock()
	s.DisksSince(old, func(then, now *meta.Disk) {
		if now == nil {
			delete(t.byDisk, then.ID)
		}
	})
	var changed []*Reservations
	s.ReservationsSince(old, func(id meta.ID) {
		if r := t.byDisk[id]; r != nil {
			changed = append(changed, r)
		}
	})
	t.mu.Unlock()
	for _, r := range changed {
		r.ahead.Store(nil)
		r.notify(s.Reservation(r.disk).Version)
	}
}
