package plans

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// AutoLock makes the cluster lock the snapshots of a disk when hosts overwrite much more of its data than usual. The
// job that measures and decides is in package snapshot. The state only stores the job's history and carries out its
// decision, so that the detector can be improved without changing the effect of a command.
type AutoLock struct {
	Disk uuid.ID
	For  time.Duration // length of the locks

	Next disks.Pending[time.Duration] // a shorter length; with 0, the automatic lock ends

	Examined time.Time // when the latest examination was recorded, or the automatic lock was turned on
	Revision uint64    // number of changes to History
	History  []byte    // the detector's record of what is usual; replaced, not modified

	Alarm      string         // describes the latest alarm; empty once it is dismissed or its locks have ended
	AlarmUntil disks.Deadline // the end of the locks of that alarm
}

const (
	// RewriteWindow is the longest time over which the detector measures overwritten data.
	RewriteWindow = 24 * time.Hour

	// MinAutoLock is the shortest automatic lock that a request may set. The detector uses one snapshot of each hour.
	MinAutoLock = time.Hour

	maxRewriteHistory = 1024 // bytes
	maxHeld           = 48   // snapshots
)

// AutoLockOf returns the automatic lock of a disk, or nil.
func (s *Plans) AutoLockOf(disk uuid.ID) *AutoLock { return s.autoLocks.Get(disk) }

// AutoLocks returns the automatic locks of all disks, sorted by the ID of the disk.
func (s *Plans) AutoLocks() []*AutoLock { return s.autoLocks.Values() }

// AutoLocksSince is like DisksSince, but reports changed automatic locks.
func (s *Plans) AutoLocksSince(old *Plans, f func(then, now *AutoLock)) {
	table.Changes(&old.autoLocks, &s.autoLocks, f)
}

// AutoLockHeld returns the snapshots with which the detector compares a disk, oldest first. Retention must keep
// them. They are the first snapshot of each hour among those on which the disk's contents are based, back to one
// that was RewriteWindow old at the latest examination. A snapshot is therefore released only after the detector
// has examined the following day, however late the detector runs.
func (s *Plans) AutoLockHeld(disk uuid.ID) (held []*disks.Snapshot) {
	auto := s.autoLocks.Get(disk)
	if auto == nil {
		return nil
	}
	hour := func(x *disks.Snapshot) time.Time { return x.Created.Truncate(time.Hour) }
	d, oldEnough := s.DiskByID(disk), auto.Examined.Add(-RewriteWindow)
	f := s.Family(d.Family)
	for _, epoch := range f.Lineage(d.Epoch) {
		x, last := s.SnapshotAt(f, epoch), len(held)-1
		if x == nil || x.Disk != disk || x.Internal() {
			continue
		}
		if last >= 0 && hour(x).Equal(hour(held[last])) {
			held[last] = x
		} else if last < 0 || hour(held[last]).After(oldEnough) {
			held = append(held, x)
		} else {
			break
		}
	}
	slices.Reverse(held)
	if len(held) > maxHeld { // the detector is failing, and must not use up the disk's snapshots
		held = slices.Delete(held, maxHeld/2, len(held)-maxHeld/2)
	}
	return held
}

// setAutoLock turns an automatic lock on or lengthens it immediately. Shortening it or turning it off takes effect
// after WeakeningDelay.
func (n Edit) setAutoLock(c *metapb.SetAutoLock) error {
	d := n.Disk(c.Disk)
	if d == nil {
		return disks.NoDisk(c.Disk)
	}
	length := disks.DecodeLockLength(c.ForS)
	x := *cmp.Or(n.autoLocks.Get(d.ID), &AutoLock{Disk: d.ID, Examined: n.Now()})
	if length > x.For {
		if err := cmp.Or(disks.CheckLockable(d), n.CheckLockLength(disks.DiskThing(d.Name), length)); err != nil {
			return err
		}
		n.Log("lock.auto-set", disks.AboutDisk(d), "the snapshots of disk %s will be locked for %s if it is overwritten unusually fast",
			d.Name, phrase.Duration(length))
	}
	switch {
	case length >= x.For:
		x.For = length
		n.cancelPendingAutoLock(d, &x)
	case x.Next.Request(n.disks(), length, length == x.Next.To):
		n.Log(disks.WeakeningRequested, disks.AboutDisk(d),
			"the automatic lock of disk %s will %s at %s; to cancel that, run `petal snapshot lock auto %s --for %s`",
			d.Name, x.weakening(), n.disks().DeadlineText(x.Next.Due), d.Name, phrase.Duration(x.For))
	}
	if x.For > 0 {
		n.autoLocks.Set(d.ID, &x)
	}
	return nil
}

// weakening describes the pending change.
func (x *AutoLock) weakening() string {
	if x.Next.To == 0 {
		return "be turned off"
	}
	return fmt.Sprintf("be shortened from %s to %s", phrase.Duration(x.For), phrase.Duration(x.Next.To))
}

// cancelPendingAutoLock cancels the pending change of x, which must be a modifiable copy.
func (n Edit) cancelPendingAutoLock(d *disks.Disk, x *AutoLock) {
	if x.Next.Waits() {
		x.Next = disks.Pending[time.Duration]{}
		n.Log(disks.WeakeningCanceled, disks.AboutDisk(d), "canceled the pending change of the automatic lock of disk %s", d.Name)
	}
}

// clearAlarm ends the alarm of x, which must be a modifiable copy. The locks stay.
func (n Edit) clearAlarm(d *disks.Disk, x *AutoLock, why string) {
	if x.Alarm != "" {
		x.Alarm, x.AlarmUntil = "", disks.Deadline{}
		n.Log(disks.AlarmCleared, disks.AboutDisk(d), "the alarm about overwritten data of disk %s is over: %s", d.Name, why)
	}
}

// recordRewrites stores the detector's history. If the detector raises an alarm, the same command locks all snapshots
// of the disk, so the history never includes an unusual event that has locked nothing.
func (n Edit) recordRewrites(c *metapb.RecordRewrites) error {
	d, err := n.DiskWithID(c.Disk)
	if err != nil {
		return err
	}
	old := n.autoLocks.Get(d.ID)
	switch {
	case old == nil || old.Revision != c.Revision:
		return change.Refuse(change.ErrStale, disks.DiskThing(d.Name), "its automatic lock has changed", "")
	case len(c.History) > maxRewriteHistory:
		return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "the history of its automatic lock is too large to store", "")
	}
	x := *old
	x.Revision, x.History = x.Revision+1, bytes.Clone(c.History)
	switch {
	case c.Dismiss:
		n.clearAlarm(d, &x, "it was dismissed")
	case c.Alarm == "":
		x.Examined = n.Now()
	default:
		x.Examined, x.Alarm, x.AlarmUntil = n.Now(), change.Truncate(c.Alarm), n.disks().NewDeadline(x.For)
		all := slices.DeleteFunc(n.Snapshots(d.ID), (*disks.Snapshot).Internal)
		for _, snap := range all {
			n.disks().ExtendLock(snap, x.AlarmUntil, false)
		}
		n.Log(disks.AlarmRaised, disks.AboutDisk(d), "disk %s may be under attack by ransomware: %s; locked its %s for %s",
			d.Name, x.Alarm, phrase.Count(len(all), "snapshot"), phrase.Duration(x.For))
	}
	n.autoLocks.Set(d.ID, &x)
	return nil
}

// autoLockWaits reports whether an automatic lock has an open deadline.
func (s *Plans) autoLockWaits() bool {
	for _, x := range s.autoLocks.All() {
		if x.Next.Waits() || x.Alarm != "" {
			return true
		}
	}
	return false
}

// advanceAutoLocks clears the alarms whose locks have ended, and makes the pending changes whose delay has passed.
func (n Edit) advanceAutoLocks() {
	now := n.Now()
	for id, old := range n.autoLocks.All() {
		over, due := old.Alarm != "" && n.Passed(old.AlarmUntil, now), old.Next.IsDue(&n.Catalog, now)
		if !over && !due {
			continue
		}
		x, d := *old, n.DiskByID(id)
		if over {
			n.clearAlarm(d, &x, "its locks have ended")
		}
		if due {
			x.For = x.Next.Take()
			n.Log(disks.WeakeningApplied, disks.AboutDisk(d), "%s the automatic lock of disk %s after the delay",
				map[bool]string{true: "turned off", false: "shortened"}[x.For == 0], d.Name)
		}
		if n.autoLocks.Set(id, &x); x.For == 0 {
			n.RemoveAutoLock(d, "the automatic lock was turned off")
		}
	}
}

// RemoveAutoLock removes the automatic lock of a disk, if it has one, and resolves its alerts with the given reason.
func (n Edit) RemoveAutoLock(d *disks.Disk, why string) {
	if old := n.autoLocks.Get(d.ID); old != nil {
		x := *old
		n.cancelPendingAutoLock(d, &x)
		n.clearAlarm(d, &x, why)
		n.autoLocks.Remove(d.ID)
	}
}

func (x *AutoLock) encode() *metapb.AutoLock {
	return &metapb.AutoLock{Disk: x.Disk[:], ForS: uint64(x.For / time.Second), NextS: uint64(x.Next.To / time.Second), Due: x.Next.Due.Encode(),
		ExaminedMs: conv.Millis(x.Examined), Revision: x.Revision, History: x.History, Alarm: x.Alarm, AlarmUntil: x.AlarmUntil.Encode()}
}

func (s *Plans) autoLockOf(p *metapb.AutoLock) (*AutoLock, error) {
	d, err := s.DiskWithID(p.Disk)
	if err != nil {
		return nil, err
	}
	next := disks.Pending[time.Duration]{To: disks.DecodeLockLength(p.NextS), Due: disks.DecodeDeadline(p.Due)}
	return &AutoLock{Disk: d.ID, For: disks.DecodeLockLength(p.ForS), Next: next,
		Examined: conv.Time(p.ExaminedMs), Revision: p.Revision, History: p.History, Alarm: p.Alarm, AlarmUntil: disks.DecodeDeadline(p.AlarmUntil)}, nil
}
