package plans

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/phrase"
)

// PendingChange describes a change that waits for disks.WeakeningDelay, whatever it concerns. "Subject will Change" is a sentence.
// The methods that return one return nil if no change waits.
type PendingChange struct {
	Subject string
	Change  string
	Due     disks.Deadline
}

// ScheduleChange describes the pending change of the named schedule.
func (s *Plans) ScheduleChange(name string) *PendingChange {
	x := s.pendingSchedules.Get(name)
	if x == nil {
		return nil
	}
	return &PendingChange{s.pendingSubject(x), s.PendingWeakening(x), x.Due}
}

// PolicyChange describes the pending change of the named policy.
func (s *Plans) PolicyChange(name string) *PendingChange {
	x := s.pendingPolicies.Get(name)
	if x == nil {
		return nil
	}
	return &PendingChange{"policy " + name, s.PendingPolicyText(x), x.Due}
}

// AutoLockChange describes the pending change of a disk's automatic lock.
func (s *Plans) AutoLockChange(disk uuid.ID) *PendingChange {
	x := s.autoLocks.Get(disk)
	if x == nil || !x.Next.Waits() {
		return nil
	}
	return &PendingChange{"the automatic lock of disk " + s.DiskByID(disk).Name, x.weakening(), x.Next.Due}
}

// ReplicationChange describes the pending change of a replication, which may be nil.
func (s *Plans) ReplicationChange(x *Replication) *PendingChange {
	if x == nil || !x.NextKeep.Waits() {
		return nil
	}
	return &PendingChange{"the replication to " + x.To[0], fmt.Sprintf("keep %d snapshots instead of %d", x.NextKeep.To, x.Keep), x.NextKeep.Due}
}

// BackupPlanChange describes the end of BackupPlan.ExpiryPaused.
func (s *Plans) BackupPlanChange(x *BackupPlan, now time.Time) *PendingChange {
	if s.Passed(x.ExpiryPaused, now) {
		return nil
	}
	return &PendingChange{"the backup plan for store " + x.Store, "begin to delete backups after " + phrase.Duration(x.KeepFor), x.ExpiryPaused}
}

// MembersChange describes the first end of Member.Paused among some members of one policy.
func (s *Plans) MembersChange(members ...*Member) *PendingChange {
	paused := slices.DeleteFunc(slices.Clone(members), func(m *Member) bool { return !m.paused() })
	if len(paused) == 0 {
		return nil
	}
	first := slices.MinFunc(paused, func(a, b *Member) int { return a.Paused.At.Compare(b.Paused.At) })
	names := conv.Map(paused, func(m *Member) string { return s.DiskByID(m.Disk).Name })
	slices.Sort(names)
	return &PendingChange{"policy " + first.Policy, "apply its retention to the earlier snapshots of " + phrase.Named("disk", names), first.Paused}
}

// ChangesOf describes all pending changes of the plans that protect a disk.
func (s *Plans) ChangesOf(disk uuid.ID, now time.Time) []*PendingChange {
	var all []*PendingChange
	for name := range s.pendingSchedules.All() {
		if slices.Contains(s.schedules.Get(name).Disks, disk) {
			all = append(all, s.ScheduleChange(name))
		}
	}
	for _, m := range s.MembersOf(disk) {
		all = append(all, s.PolicyChange(m.Policy), s.MembersChange(m))
	}
	for _, x := range s.BackupPlansOf(disk) {
		all = append(all, s.BackupPlanChange(x, now))
	}
	all = append(all, s.AutoLockChange(disk), s.ReplicationChange(s.Replication(disk)))
	return slices.DeleteFunc(all, func(x *PendingChange) bool { return x == nil })
}
