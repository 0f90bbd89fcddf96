package plans

import (
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
)

// RejoinPlans returns a disk that has just left the trash to its former plans; see formerPlan. It alerts for each plan that cannot
// take the disk, and does not fail, because the data matters more.
func (n Edit) RejoinPlans(id uuid.ID) {
	d := n.DiskByID(id)
	for _, f := range n.formerPlans {
		if !slices.Contains(f.absent, id) {
			continue
		}
		var now formerPlan
		present := n.manualPlans()
		if at := slices.IndexFunc(present, f.continuedBy); at >= 0 {
			now = present[at]
		}
		var what string
		var err error
		switch {
		case f.schedule != nil:
			what, err = "the snapshots of schedule "+f.schedule.Name, n.rejoinSchedule(id, f.schedule, now.schedule)
		case f.backups != nil:
			what, err = "its backups to store "+f.backups.Store, n.rejoinBackups(id, f.backups, now.backups)
		default:
			what, err = "its replication", n.rejoinReplication(d, f.replication, now.replication)
		}
		about, returned := disks.AboutDisk(d), "disk "+d.Name+" has returned from the trash"
		switch {
		case err != nil:
			n.Log(ProtectionReduced, about, "%s without %s: %v", returned, what, err)
		case f.isStrongerThan(now):
			n.Log(ProtectionReduced, about, "%s with %s, now with a longer interval or weaker locks", returned, what)
		default:
			n.Log("trash.plan-resumed", about, "%s with %s", returned, what)
		}
	}
	n.ForgetPlans(id)
}

// isStrongerThan reports whether the plan ran more often, or locked more, than the one that continues it.
func (f formerPlan) isStrongerThan(now formerPlan) bool {
	switch {
	case now.schedule != nil:
		return now.schedule.Every > f.schedule.Every || now.schedule.Lock < f.schedule.Lock
	case now.backups != nil:
		return now.backups.Every > f.backups.Every || f.backups.Lock && !now.backups.Lock
	}
	return now.replication != nil && now.replication.Every > f.replication.Every
}

func refuseRejoin(format string, args ...any) error {
	return change.Refuse(change.ErrInUse, "", fmt.Sprintf(format, args...), "")
}

// rejoinSchedule adds a disk to the schedule now, or recreates the former one if that is nil.
func (n Edit) rejoinSchedule(disk uuid.ID, former, now *Schedule) error {
	switch {
	case now == nil && (n.schedules.Len() >= MaxSchedules || n.isBackupSchedule(former.Name)):
		return refuseRejoin("there are too many schedules, or a store needs that name")
	case now == nil:
		x := *former
		x.Disks = []uuid.ID{disk}
		n.schedules.Set(x.Name, &x)
		return nil
	case len(now.Disks) >= disks.MaxCutDisks:
		return refuseRejoin("it has reached the limit of %d disks", disks.MaxCutDisks)
	}
	x := now.with(disk)
	meanwhile := *x
	meanwhile.Keep = x.Keep.Longer(former.Keep) // a shorter retention must not delete the disk's snapshots at once
	n.schedules.Set(x.Name, &meanwhile)
	switch pending := n.pendingSchedules.Get(x.Name); {
	case pending == nil && meanwhile.Keep != x.Keep:
		n.postponeWeakening(x.Name, x, true)
	case pending != nil && pending.To != nil:
		changed := *pending
		changed.To = pending.To.with(disk)
		n.pendingSchedules.Set(x.Name, &changed)
	}
	return nil
}

// rejoinBackups is like rejoinSchedule, for a backup plan. A recreated plan continues its chain.
func (n Edit) rejoinBackups(disk uuid.ID, former, now *BackupPlan) error {
	var x *BackupPlan
	switch {
	case manualPlan(n.Plans, disk, former.Store) != nil:
		return nil
	case now != nil:
		x = now.with(disk)
	case n.backupPlans.manual >= MaxBackupPlans:
		return refuseRejoin("the limit of %d plans is reached", MaxBackupPlans)
	default:
		x = former.with()
		x.Disks = []uuid.ID{disk}
		x.Replicated = Replicated{Sent: former.Sent, SentAt: former.SentAt}
	}
	if err := n.checkPlan(x); err != nil {
		return err
	}
	if x.KeepFor < former.KeepFor {
		x.ExpiryPaused = n.disks().NewDelay()
	}
	n.backupPlans.Set(x.ID, x)
	return nil
}

// rejoinReplication is like rejoinSchedule, for a replication. The disk continues its replica.
func (n Edit) rejoinReplication(d *disks.Disk, former, now *Replication) error {
	switch {
	case n.Replication(d.ID) != nil:
		return nil
	case now == nil && n.replications.Len() >= MaxReplications:
		return refuseRejoin("the limit of %d replications is reached", MaxReplications)
	case now == nil:
		now = new(*former)
		now.Disks, now.Names, now.Bases = nil, nil, nil
		now.Replicated = Replicated{Sent: former.Sent, SentAt: former.SentAt}
	}
	x := now.with(former, d.ID)
	x.Bases = n.cutsAmong(slices.Concat(x.Bases, former.Bases), x.Disks...)
	x.Uncounted = x.Uncounted || x.Keep < former.Keep // a shorter retention must not delete the replica's snapshots at once
	name := x.Names[len(x.Names)-1]
	for _, other := range n.replications.All() {
		if overlap(other.To, x.To) && slices.Contains(other.Names, name) {
			return refuseRejoin("another disk is now replicated to %s at %s", name, x.To[0])
		}
	}
	if d.Replica && x.Every > 0 {
		return refuseRejoin("it is a replica, and the replication now takes snapshots")
	}
	if err := x.check(); err != nil {
		return err
	}
	n.replications.Set(x.Disks[0], x)
	return nil
}

// with returns a copy of the schedule that has further disks.
func (x *Schedule) with(ids ...uuid.ID) *Schedule {
	more := *x
	more.Disks = slices.Clone(x.Disks)
	for _, id := range ids {
		if !slices.Contains(x.Disks, id) {
			more.Disks = append(more.Disks, id)
		}
	}
	return &more
}

// with returns a copy of the plan that has further disks.
func (x *BackupPlan) with(ids ...uuid.ID) *BackupPlan {
	more := *x
	more.Schedule = x.Schedule.with(ids...)
	return &more
}

// with returns a copy of the replication that has further disks, whose replicas have the names that they have in another one.
func (x *Replication) with(from *Replication, ids ...uuid.ID) *Replication {
	more := *x
	more.Disks = slices.Concat(x.Disks, ids)
	more.Names = slices.Clone(x.Names)
	for _, id := range ids {
		more.Names = append(more.Names, from.Names[slices.Index(from.Disks, id)])
	}
	return &more
}
