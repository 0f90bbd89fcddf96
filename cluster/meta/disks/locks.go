package disks

import (
	"cmp"
	"fmt"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// A locked snapshot cannot be deleted, renamed, moved to another disk, or converted to a scheme with less
// redundancy, and its lock cannot be shortened. The commands do not check that individually. Instead, CheckLocks
// compares the states before and after every command.

const (
	// DefaultLockLimit is the longest lock that may be requested, unless an administrator has set another limit.
	DefaultLockLimit = 30 * 24 * time.Hour
	// MaxLockLimit is the highest limit that an administrator can set.
	MaxLockLimit = 3660 * 24 * time.Hour
)

// The events about locks that alert, or that resolve an alert.
const (
	WeakeningRequested change.EventCode = "lock.weakening-requested"
	WeakeningCanceled  change.EventCode = "lock.weakening-canceled"
	WeakeningApplied   change.EventCode = "lock.weakening-applied"
	DiskUnprotected    change.EventCode = "lock.disk-unprotected"
	AlarmRaised        change.EventCode = "lock.alarm-raised"
	AlarmCleared       change.EventCode = "lock.alarm-cleared"
)

// Locked reports whether the snapshot has a lock. It needs no clock, because CompleteStep removes the locks that
// have ended.
func (x *Snapshot) Locked() bool { return !x.Lock.IsZero() }

// HasLocks reports whether any snapshot of a disk is locked.
func (s *Catalog) HasLocks(disk uuid.ID) bool {
	for k := range s.snapshots.locked.From(snapshotKey{disk: disk}) {
		return k.disk == disk
	}
	return false
}

// LockedSnapshots returns the locked snapshots of a disk, sorted by name.
func (s *Catalog) LockedSnapshots(disk uuid.ID) (out []*Snapshot) {
	for _, x := range s.snapshots.locked.From(snapshotKey{disk: disk}) {
		if x.Disk != disk {
			break
		}
		out = append(out, x)
	}
	return out
}

// AllLockedSnapshots returns the locked snapshots of all disks, sorted by the ID of the disk and by name.
func (s *Catalog) AllLockedSnapshots() []*Snapshot { return s.snapshots.locked.Values() }

// LocksSince is like DisksSince, but reports changed snapshots among those that are locked.
func (s *Catalog) LocksSince(old *Catalog, f func(then, now *Snapshot)) {
	table.Changes(&old.snapshots.locked, &s.snapshots.locked, f)
}

// LocksEnd returns when the last lock of a disk is expected to end, or the zero Time if the disk has no locks.
func (s *Catalog) LocksEnd(disk uuid.ID, now time.Time) (last time.Time) {
	for _, x := range s.LockedSnapshots(disk) {
		if end := s.ExpectedEnd(x.Lock, now); end.After(last) {
			last = end
		}
	}
	return last
}

// LockLimit returns the longest lock that may be requested. The value 0 forbids new locks.
func (s *Catalog) LockLimit() time.Duration {
	if s.lockLimit == nil {
		return DefaultLockLimit
	}
	return *s.lockLimit
}

// DecodeLockLength converts the length of a lock from a message. An excessive length stays above MaxLockLimit.
func DecodeLockLength(seconds uint64) time.Duration {
	return conv.Duration(seconds, time.Second, 2*MaxLockLimit)
}

// setLockLimit affects only later requests. If it also shortened the locks of existing schedules, it would be a
// way around WeakeningDelay.
func (n Edit) setLockLimit(c *metapb.SetLockLimit) error {
	limit := DecodeLockLength(c.LimitS)
	if limit > MaxLockLimit {
		return change.Refuse(change.ErrInvalid, "limit of locks", "it is too long", "use at most "+phrase.Duration(MaxLockLimit))
	}
	if limit != n.LockLimit() {
		n.Log("lock.limit-set", change.About{}, "changed the longest lock that may be requested from %s to %s",
			phrase.Duration(n.LockLimit()), phrase.Duration(limit))
	}
	n.lockLimit = &limit
	return nil
}

// CheckLockLength refuses a request for a lock that exceeds the limit.
func (s *Catalog) CheckLockLength(thing string, length time.Duration) error {
	if length <= s.LockLimit() {
		return nil
	}
	return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("the lock would be longer than the cluster's limit of %s", phrase.Duration(s.LockLimit())),
		"choose a shorter time, or let an administrator raise the limit: `petal snapshot lock limit TIME`")
}

// CheckLockable refuses locks on the disks that petal creates and deletes by itself.
func CheckLockable(d *Disk) error {
	if IsPart(d.Name) {
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "it holds an unfinished transfer, so its snapshots cannot be locked",
			"wait until the transfer is complete")
	}
	return d.CheckWhole()
}

func (n Edit) lockSnapshot(c *metapb.LockSnapshot) error {
	d, x, err := n.namedSnapshot(c.Disk, c.Name)
	if err != nil {
		return err
	}
	thing, length := SnapshotThing(d.Name, x.Name), DecodeLockLength(c.ForS)
	if err := cmp.Or(CheckLockable(d), n.CheckLockLength(thing, length)); err != nil {
		return err
	}
	lock := n.NewDeadline(length)
	switch {
	case length == 0:
		return change.Refuse(change.ErrInvalid, thing, "the lock has no length", "give a time such as 14d")
	case x.Internal():
		return change.Refuse(change.ErrInvalid, thing, "petal has created it for its own use, so it cannot be locked", "create another snapshot, and lock that")
	case lock.count < x.Lock.count:
		return change.Refuse(change.ErrInvalid, thing, "it is already locked until "+n.DeadlineText(x.Lock)+", and a lock cannot be shortened",
			"to extend the lock, give a longer time")
	}
	n.ExtendLock(x, lock, c.Charged)
	n.Log("lock.set", AboutDisk(d), "locked snapshot %s of disk %s for %s", x.Name, d.Name, phrase.Duration(length))
	return nil
}

// ExtendLock locks a snapshot until at least the given deadline. A lock that is charged stays so until it ends.
func (n Edit) ExtendLock(old *Snapshot, until Deadline, charged bool) {
	x := *old
	x.Lock, x.Charged = until.Latest(x.Lock), x.Charged || charged
	n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &x)
}

// endLocks removes the locks whose deadlines have passed.
func (n Edit) endLocks() {
	now := n.Now()
	for k, old := range n.snapshots.locked.All() {
		if n.Passed(old.Lock, now) {
			x := *old
			x.Lock, x.Charged = Deadline{}, false
			n.snapshots.Set(k, &x)
		}
	}
}

// DeadlineText formats a deadline for an error or an event of the command that is being applied.
func (n Edit) DeadlineText(d Deadline) string { return timeText(n.ExpectedEnd(d, n.Now())) }

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

// CheckLocks returns an error if a snapshot that is locked in the state s has lost any protection in the state n.
// The argument now is the time of the command that has led from s to n. The cost depends only on the number of
// locked snapshots that the command has changed.
func CheckLocks(s, n *Catalog, now time.Time) (err error) {
	table.Changes(&s.snapshots.locked, &n.snapshots.locked, func(then, _ *Snapshot) {
		if then == nil || err != nil {
			return
		}
		x := n.Snapshot(then.Disk, then.Name)
		ended := x != nil && n.clock.steps != s.clock.steps && n.Passed(then.Lock, now)
		if ended || x != nil && x.Cut == then.Cut && x.Size == then.Size && !x.Lock.before(then.Lock) && n.copiesOf(x.Family) >= s.copiesOf(then.Family) {
			return
		}
		err = change.Refuse(change.ErrInUse, SnapshotThing(s.disks.Get(then.Disk).Name, then.Name),
			"it is locked until "+timeText(s.ExpectedEnd(then.Lock, now)),
			"nobody can end a lock early, so wait until it has ended; `petal snapshot lock list` shows the locks of each disk")
	})
	return err
}

// copiesOf returns the number of nodes that must fail before a family loses data.
func (s *Catalog) copiesOf(f placement.Family) int {
	return s.GMap(s.families.Get(f).GMap).Scheme.Copies()
}

// checkKeepsRedundancy refuses to convert the disk d to the scheme of the disk "to" if that would reduce the
// redundancy of a locked snapshot. CheckLocks would refuse it too, but only after all data has been copied.
func (s *Catalog) checkKeepsRedundancy(d, to *Disk) error {
	for _, x := range s.LockedSnapshots(d.ID) {
		if s.copiesOf(to.Family) < s.copiesOf(x.Family) {
			return change.Refuse(change.ErrInUse, DiskThing(d.Name),
				fmt.Sprintf("its snapshot %s is locked, and the new scheme would survive fewer failures", x.Name),
				"wait until the locks have ended (see `petal snapshot lock list`), or copy the disk with `petal disk copy`")
		}
	}
	return nil
}

func (s *Catalog) encodeLocks(p *metapb.State) {
	p.Clock = s.clock.encode()
	if s.lockLimit != nil {
		p.LockLimitS = new(uint64(*s.lockLimit / time.Second))
	}
}

func (n Edit) decodeLocks(p *metapb.State) {
	n.clock = clockOf(p.Clock)
	if p.LockLimitS != nil {
		n.lockLimit = new(DecodeLockLength(*p.LockLimitS))
	}
}
