package plans

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Schedule creates snapshots periodically and deletes old ones. The work that is due can be derived from the
// existing snapshots, so a new leader can continue it.
type Schedule struct {
	Name  string
	Disks []uuid.ID // their snapshots are taken at the same moment
	Every time.Duration
	At    time.Duration // time of day of one of the snapshots, from midnight
	// Zone is the IANA name of the time zone in which At and Keep are interpreted; empty means UTC. The name
	// is validated before the command is proposed, not when it is applied, because the nodes may have
	// different time zone databases.
	Zone string
	Keep Keep
	Lock time.Duration // each snapshot is locked for this time; 0 if not

	Charged bool // the locks count against quotas; see ChargedBytes
}

// Limits of schedules. The range of intervals also applies to replications and backups.
const (
	MaxSchedules = 256
	maxZone      = 64 // bytes in the name of a time zone
	MinEvery     = time.Minute
	maxEvery     = 366 * 24 * time.Hour
)

// Schedules returns the schedules that administrators have made, sorted by name.
func (s *Plans) Schedules() []*Schedule { return s.schedules.Values() }

// AllSchedules returns the schedules that administrators have made, and those that policies, replications and backup plans need.
func (s *Plans) AllSchedules() []*Schedule {
	all := append(s.Schedules(), s.PolicySchedules()...)
	for _, x := range s.Replications() {
		if needed := x.Schedule(); needed != nil {
			all = append(all, needed)
		}
	}
	for _, x := range s.BackupPlans() {
		if !s.PlanFollows(x) {
			all = append(all, x.Schedule)
		}
	}
	return all
}

// ScheduleSubject returns a unique name for a schedule. The schedules of all replications have the same Name,
// so for them it appends the name of the first disk, as in "replicate/data". The same applies to the backup plans
// of one store, and to the groups of one policy.
func (s *Plans) ScheduleSubject(x *Schedule) string {
	if x.Name == ReplicationSchedule || s.isBackupSchedule(x.Name) || x.PolicyName() != "" {
		return x.Name + "/" + s.DiskByID(x.Disks[0]).Name
	}
	return x.Name
}

// CurrentSchedule returns the one of AllSchedules that continues x, which is from an earlier state, or nil. It does not visit the others.
func (s *Plans) CurrentSchedule(x *Schedule) *Schedule {
	first := x.Disks[0]
	for _, now := range s.PolicySchedulesOf(first) {
		if now.Name == x.Name {
			return now
		}
	}
	for _, plan := range s.BackupPlansOf(first) {
		if plan.Name == x.Name && !s.PlanFollows(plan) {
			return plan.Schedule
		}
	}
	if x.Name == ReplicationSchedule {
		if r := s.Replication(first); r != nil {
			return r.Schedule()
		}
	}
	return s.schedules.Get(x.Name)
}

// SnapshotPrefix returns the text with which the names of the schedule's snapshots begin.
func (x *Schedule) SnapshotPrefix() string { return strings.Replace(x.Name, "/", ":", 1) + "-" }

func scheduleThing(name string) string { return fmt.Sprintf("schedule %q", name) }

// setSchedule creates a schedule, or replaces the one of the same name. See also PendingSchedule.
func (n Edit) setSchedule(c *metapb.Schedule) error {
	x, err := scheduleOf(c)
	if err != nil {
		return err
	}
	if err := disks.CheckSnapshotName(x.Name + "-"); err != nil || len(x.Name) > 32 {
		return change.Refuse(change.ErrInvalid, scheduleThing(x.Name), "this is not a valid name for a schedule",
			"use 1 to 32 letters, digits, '-', '_' and '.', beginning with a letter or digit")
	}
	old, had := n.schedules.Find(x.Name)
	switch err := x.checkTimes(scheduleThing(x.Name)); {
	case x.Name == ReplicationSchedule:
		return change.Refuse(change.ErrInvalid, scheduleThing(x.Name), "the name is reserved for `petal replicate`", "choose another name")
	case n.isBackupSchedule(x.Name):
		return change.Refuse(change.ErrInvalid, scheduleThing(x.Name), "the name is reserved for `petal backup`", "choose another name")
	case len(x.Disks) == 0 || len(x.Disks) > disks.MaxCutDisks:
		return change.Refuse(change.ErrInvalid, scheduleThing(x.Name), fmt.Sprintf("it has %d disks", len(x.Disks)),
			fmt.Sprintf("name 1 to %d disks", disks.MaxCutDisks))
	case err != nil:
		return err
	case !had && n.schedules.Len() >= MaxSchedules:
		return change.Refuse(change.ErrInUse, "schedules", fmt.Sprintf("the limit of %d is reached", n.schedules.Len()),
			"delete schedules that you no longer need; `petal snapshot schedule list` shows them")
	}
	var names []string
	for _, id := range x.Disks {
		d := n.DiskByID(id)
		if d == nil || d.Trash != nil {
			return disks.NoDiskWithID(id)
		}
		if d.Replica {
			return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "it is a replica, and gets its snapshots from the other cluster",
				"create the schedule in the other cluster, or in this one after `petal replicate takeover`")
		}
		names = append(names, d.Name)
	}
	if err := n.checkScheduleLock(scheduleThing(x.Name), x, old); err != nil || n.postponeWeakening(x.Name, x, c.Shortens) {
		return err
	}
	n.schedules.Set(x.Name, x)
	n.Log("snapshot.schedule-set", change.AboutName("schedule", x.Name), "set schedule %s to create snapshots of %s%s", x.Name,
		change.SomeOf(names), lockText(x.Lock))
	return nil
}

// checkTimes checks when the schedule takes snapshots, and how many it keeps.
func (x *Schedule) checkTimes(thing string) error {
	switch {
	case x.Every < MinEvery || x.Every > maxEvery:
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("the interval %v is out of range", x.Every), "use a time from 1 minute to 366 days")
	case x.At >= 24*time.Hour || len(x.Zone) > maxZone:
		return change.Refuse(change.ErrInvalid, thing, "its time of day or its time zone is not valid", "write them like 02:00 and Europe/Berlin")
	case x.Keep.Total() == 0 || x.Keep.Total() > disks.MaxSnapshots/2:
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it would keep %d snapshots", x.Keep.Total()),
			fmt.Sprintf("keep 1 to %d", disks.MaxSnapshots/2))
	}
	return nil
}

func (n Edit) removeSchedule(c *metapb.RemoveSchedule) error {
	if _, had := n.schedules.Find(c.Name); !had {
		return change.Refuse(change.ErrNotFound, scheduleThing(c.Name), "", "see `petal snapshot schedule list`")
	}
	if n.postponeWeakening(c.Name, nil, false) {
		return nil
	}
	n.dropSchedule(c.Name)
	n.Log("snapshot.schedule-removed", change.AboutName("schedule", c.Name), "removed schedule %s; its snapshots are kept", c.Name)
	return nil
}

// dropSchedule deletes a schedule on request, so that no disk returns to it from the trash.
func (n Edit) dropSchedule(name string) {
	n.forgetPlan(formerPlan{schedule: &Schedule{Name: name}})
	n.schedules.Remove(name)
}

// unschedule removes a disk from all schedules, and deletes each schedule in which no disk is left.
func (n Edit) unschedule(disk uuid.ID) {
	for _, old := range n.schedules.Values() {
		if !slices.Contains(old.Disks, disk) {
			continue
		}
		if old.Lock > 0 {
			n.leaveLockingSchedule(old, disk)
		}
		if x := old.without(disk); x != nil {
			n.schedules.Set(x.Name, x)
		} else {
			n.schedules.Remove(old.Name)
		}
	}
	n.unschedulePending(disk)
}

// without returns a copy of the schedule that leaves out a disk, or nil if no disk would be left.
func (x *Schedule) without(disk uuid.ID) *Schedule {
	rest := *x
	if rest.Disks = slices.DeleteFunc(slices.Clone(x.Disks), func(id uuid.ID) bool { return id == disk }); len(rest.Disks) == 0 {
		return nil
	}
	return &rest
}

func scheduleOf(p *metapb.Schedule) (*Schedule, error) {
	x := &Schedule{Name: p.Name, Every: time.Duration(min(p.EveryS, uint64(2*maxEvery/time.Second))) * time.Second,
		At: time.Duration(p.AtS) * time.Second, Zone: p.Zone, Lock: disks.DecodeLockLength(p.LockS), Charged: p.Charged,
		Keep: Keep{Last: int(p.Last), Hourly: int(p.Hourly), Daily: int(p.Daily), Weekly: int(p.Weekly), Monthly: int(p.Monthly)}}
	ids, err := uuid.DecodeAll(p.Disks, "disk id")
	for _, id := range ids {
		if !slices.Contains(x.Disks, id) {
			x.Disks = append(x.Disks, id)
		}
	}
	return x, err
}

// Command returns the command that creates or replaces the schedule.
func (x *Schedule) Command() *metapb.Schedule {
	return &metapb.Schedule{Name: x.Name, Disks: uuid.EncodeAll(x.Disks), EveryS: uint64(x.Every / time.Second), Last: uint32(x.Keep.Last),
		Hourly: uint32(x.Keep.Hourly), Daily: uint32(x.Keep.Daily), Weekly: uint32(x.Keep.Weekly), Monthly: uint32(x.Keep.Monthly),
		AtS: uint32(x.At / time.Second), Zone: x.Zone, LockS: uint64(x.Lock / time.Second), Charged: x.Charged}
}

// Scheduled returns the snapshots of a disk that a schedule has created, newest first. The order is that of
// creation, and does not depend on clocks.
func (s *Plans) Scheduled(disk uuid.ID, name string) []*disks.Snapshot {
	label := disks.ScheduleLabel + name
	all := slices.DeleteFunc(s.Snapshots(disk), func(x *disks.Snapshot) bool { return !slices.Contains(x.Labels, label) })
	slices.SortFunc(all, func(a, b *disks.Snapshot) int { return disks.ByCreation(b, a) })
	return all
}

// NewestScheduled returns the first of Scheduled, or nil. It is faster than that.
func (s *Plans) NewestScheduled(disk uuid.ID, name string) (newest *disks.Snapshot) {
	label := disks.ScheduleLabel + name
	for x := range s.EachSnapshot(disk) {
		if (newest == nil || disks.ByCreation(x, newest) > 0) && slices.Contains(x.Labels, label) {
			newest = x
		}
	}
	return newest
}

// LastScheduled returns when a schedule last ran for all its disks. It takes the newest scheduled snapshot of
// each disk, and returns the earliest of their times. The result is the zero Time if some disk has no such
// snapshot.
func (s *Plans) LastScheduled(x *Schedule) (last time.Time) {
	for i, id := range x.Disks {
		newest := s.NewestScheduled(id, x.Name)
		if newest == nil {
			return time.Time{}
		}
		if at := newest.Created; i == 0 || at.Before(last) {
			last = at
		}
	}
	return last
}

// StopSnapshots removes a disk from its schedules and its replication, because it becomes a replica or is deleted.
func (n Edit) StopSnapshots(disk uuid.ID) {
	n.unschedule(disk)
	n.unreplicate(disk)
	n.leaveLockingPolicies(disk)
}

// Unplan removes a disk that is deleted or goes into the trash from all schedules, replications and backup plans. The
// disk must still be in the catalog. Its automatic lock stays, and protects it in the trash. FollowPolicies takes it out of the
// schedules and plans of policies.
func (n Edit) Unplan(disk uuid.ID) {
	n.StopSnapshots(disk)
	n.unplanBackups(disk)
}
