package plans

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// PendingSchedule is a change that weakens a schedule which locks its snapshots, or that shortens the retention of
// any schedule.
type PendingSchedule struct {
	Name                     string
	disks.Pending[*Schedule] // nil if the schedule will be deleted

	Shortens bool // the proposer has found that the change shortens the retention
}

// PendingSchedules returns the pending changes of all schedules, sorted by name.
func (s *Plans) PendingSchedules() []*PendingSchedule { return s.pendingSchedules.Values() }

// PendingScheduleOf returns the pending change of the named schedule, or nil.
func (s *Plans) PendingScheduleOf(name string) *PendingSchedule { return s.pendingSchedules.Get(name) }

// NamedSchedule returns the schedule that an administrator has made under that name, or nil.
func (s *Plans) NamedSchedule(name string) *Schedule { return s.schedules.Get(name) }

// PendingWeakening describes the change, as the end of a sentence that begins with "the schedule will".
func (s *Plans) PendingWeakening(x *PendingSchedule) string {
	old := s.schedules.Get(x.Name)
	parts := s.weakenings(old, x.To)
	if x.Shortens && x.To != nil {
		parts = append(parts, fmt.Sprintf("keep %v instead of %v", x.To.Keep, old.Keep))
	}
	return cmp.Or(phrase.And(parts), "be changed")
}

// pendingSubject names the schedule at the beginning of a sentence about the change.
func (s *Plans) pendingSubject(x *PendingSchedule) string {
	if s.schedules.Get(x.Name).Lock == 0 {
		return "schedule " + x.Name
	}
	return "schedule " + x.Name + ", which locks its snapshots,"
}

// WeakensLocks reports whether replacing the schedule x with another one would reduce its locks. x may be nil.
func (s *Plans) WeakensLocks(x *Schedule, to *Schedule) bool { return len(s.weakenings(x, to)) > 0 }

// weakenings describes how replacing the schedule x with another one would reduce its locks. The argument "to" is
// nil for a deletion. The result is empty if the change reduces nothing. Retention does not affect
// locks.
func (s *Plans) weakenings(x *Schedule, to *Schedule) (out []string) {
	switch {
	case x == nil || x.Lock == 0:
		return nil
	case to == nil:
		return []string{"be deleted"}
	case to.Lock == 0:
		out = append(out, "stop locking its snapshots")
	case to.Lock < x.Lock:
		out = append(out, fmt.Sprintf("lock its snapshots for %s instead of %s", phrase.Duration(to.Lock), phrase.Duration(x.Lock)))
	}
	if to.Every > x.Every {
		out = append(out, fmt.Sprintf("run every %s instead of every %s", phrase.Duration(to.Every), phrase.Duration(x.Every)))
	}
	if dropped := slices.DeleteFunc(slices.Clone(x.Disks), func(id uuid.ID) bool { return slices.Contains(to.Disks, id) }); len(dropped) > 0 {
		out = append(out, "leave out "+phrase.Named("disk", conv.Map(dropped, func(id uuid.ID) string { return s.DiskByID(id).Name })))
	}
	return out
}

// checkScheduleLock checks the lock of a schedule that is about to replace old, which may be nil. An existing lock may stay above the
// cluster's limit.
func (s *Plans) checkScheduleLock(thing string, x, old *Schedule) error {
	if old == nil || x.Lock > old.Lock {
		if err := s.CheckLockLength(thing, x.Lock); err != nil {
			return err
		}
	}
	if locked := x.Lock / x.Every; locked > disks.MaxSnapshots/2 {
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it would keep %d snapshots locked, and the limit is %d",
			locked, disks.MaxSnapshots/2),
			"use a shorter lock or a longer interval")
	}
	return nil
}

// postponeWeakening decides whether the named schedule may be replaced now. The argument "to" is nil for a deletion.
// If the change weakens the schedule's locks or shortens its retention, postponeWeakening records it as pending and
// returns true. Otherwise it cancels any pending change.
func (n Edit) postponeWeakening(name string, to *Schedule, shortens bool) (postponed bool) {
	about, pending := change.AboutName("schedule", name), n.pendingSchedules.Get(name)
	if old := n.schedules.Get(name); old == nil || !shortens && !n.WeakensLocks(old, to) {
		n.cancelPendingSchedule(name)
		return false
	}
	x := &PendingSchedule{Name: name, Shortens: shortens}
	if pending != nil {
		x.Pending = pending.Pending
	}
	if !x.Request(n.disks(), to, proto.Equal(x.To.encode(), to.encode())) {
		return true
	}
	n.pendingSchedules.Set(name, x)
	n.Log(disks.WeakeningRequested, about,
		"%s will %s at %s; to cancel that, set the schedule again with its present settings",
		n.pendingSubject(x), n.PendingWeakening(x), n.disks().DeadlineText(x.Due))
	return true
}

func (n Edit) cancelPendingSchedule(name string) {
	if n.pendingSchedules.Get(name) != nil {
		n.pendingSchedules.Remove(name)
		n.Log(disks.WeakeningCanceled, change.AboutName("schedule", name), "canceled the pending change of schedule %s", name)
	}
}

// applyPendingSchedules makes the pending changes whose delay has passed.
func (n Edit) applyPendingSchedules() {
	for name, x := range n.pendingSchedules.All() {
		if !x.IsDue(&n.Catalog, n.Now()) {
			continue
		}
		n.pendingSchedules.Remove(name)
		if x.To == nil {
			n.dropSchedule(name)
			n.Log(disks.WeakeningApplied, change.AboutName("schedule", name), "removed schedule %s after the delay; its snapshots are kept", name)
		} else {
			n.schedules.Set(name, x.To)
			n.Log(disks.WeakeningApplied, change.AboutName("schedule", name), "changed schedule %s after the delay", name)
		}
	}
}

// LockScheduled locks a new snapshot if the labels of its cut name a schedule that locks. The lock is part of the cut,
// so no state has the snapshot without it.
func (n Edit) LockScheduled(snap *disks.Snapshot, labels []string) {
	for _, l := range labels {
		if name, ok := strings.CutPrefix(l, disks.ScheduleLabel); ok {
			x := n.schedules.Get(name)
			if p := n.policies.Get(policyIn(name)); p != nil {
				x = &p.Snapshots
			}
			if x != nil && x.Lock > 0 {
				n.disks().ExtendLock(snap, n.disks().NewDeadline(x.Lock), x.Charged)
				return
			}
		}
	}
}

// leaveLockingSchedule handles a disk that leaves the schedule x because it is deleted or becomes a replica. That
// cannot wait for WeakeningDelay. Instead, the disk's newest snapshot stays locked for as long as the last snapshot
// of the delay would have been.
func (n Edit) leaveLockingSchedule(x *Schedule, disk uuid.ID) {
	text := fmt.Sprintf("schedule %s, which locks its snapshots, has lost a disk that was deleted", x.Name)
	if made := n.Scheduled(disk, x.Name); len(made) > 0 {
		until := n.disks().NewDeadline(disks.WeakeningDelay + x.Lock)
		n.disks().ExtendLock(made[0], until, x.Charged)
		text = fmt.Sprintf("schedule %s, which locks its snapshots, has lost a disk that was deleted or became a replica; snapshot %s@%s is locked until %s",
			x.Name, n.DiskByID(disk).Name, made[0].Name, n.disks().DeadlineText(until))
	}
	n.Log(disks.DiskUnprotected, change.AboutName("schedule", x.Name), "%s", text)
}

// unschedulePending removes a disk from the pending changes, and cancels the changes of schedules that are gone.
func (n Edit) unschedulePending(disk uuid.ID) {
	for name, old := range n.pendingSchedules.All() {
		if n.schedules.Get(name) == nil {
			n.cancelPendingSchedule(name)
		} else if old.To != nil {
			x := *old
			x.To = old.To.without(disk)
			n.pendingSchedules.Set(name, &x)
		}
	}
}

func (x *PendingSchedule) encode() *metapb.PendingSchedule {
	return &metapb.PendingSchedule{Name: x.Name, To: x.To.encode(), Due: x.Due.Encode(), Shortens: x.Shortens}
}

// encode is like Command, but returns nil if x is nil.
func (x *Schedule) encode() *metapb.Schedule {
	if x == nil {
		return nil
	}
	return x.Command()
}

func pendingScheduleOf(p *metapb.PendingSchedule) (x *PendingSchedule, err error) {
	x = &PendingSchedule{Name: p.Name, Shortens: p.Shortens}
	x.Due = disks.DecodeDeadline(p.Due)
	if p.To != nil {
		x.To, err = scheduleOf(p.To)
	}
	return x, err
}

// lockText describes the lock of a schedule for the event that reports its settings.
func lockText(lock time.Duration) string {
	if lock == 0 {
		return ""
	}
	return " and lock them for " + phrase.Duration(lock)
}
