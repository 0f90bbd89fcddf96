package plans

import (
	"errors"
	"slices"

	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// formerPlan records a schedule, a manual backup plan or a replication that disks have left for the trash. A disk that returns joins
// the plan if it still exists, and otherwise recreates it. An administrator who deletes the plan also deletes the record, so
// only a plan that has ended for lack of disks is recreated. Policies need no record, because a Member stays in the trash.
//
// Exactly one of the three pointers is set. It has the settings at the time when a disk last left, and its Disks include absent.
// A formerPlan without absent disks is also the common form in which this file handles the present plans.
type formerPlan struct {
	schedule    *Schedule
	backups     *BackupPlan
	replication *Replication

	absent []uuid.ID // the disks in the trash
}

// continuedBy reports whether two records describe the same plan. Replications and merged backup plans have no lasting
// identity, and are recognized by their disks. A replication with a new address counts as another one, because the token that
// has changed it may have no right to the data of the absent disks.
func (f formerPlan) continuedBy(now formerPlan) bool {
	switch {
	case f.schedule != nil && now.schedule != nil:
		return f.schedule.Name == now.schedule.Name
	case f.backups != nil && now.backups != nil:
		return f.backups.ID == now.backups.ID || f.backups.Store == now.backups.Store && overlap(f.backups.Disks, now.backups.Disks)
	case f.replication != nil && now.replication != nil:
		isNew := func(address string) bool { return !slices.Contains(f.replication.To, address) }
		return overlap(f.replication.Disks, now.replication.Disks) && !slices.ContainsFunc(now.replication.To, isNew)
	}
	return false
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(x T) bool { return slices.Contains(b, x) })
}

// manualPlans returns the schedules, backup plans and replications that administrators have made.
func (s *Plans) manualPlans() (all []formerPlan) {
	for _, x := range s.schedules.All() {
		all = append(all, formerPlan{schedule: x})
	}
	for _, x := range s.backupPlans.All() {
		if x.Policy == "" {
			all = append(all, formerPlan{backups: x})
		}
	}
	for _, x := range s.replications.All() {
		all = append(all, formerPlan{replication: x})
	}
	return all
}

func (f formerPlan) disks() []uuid.ID {
	switch {
	case f.schedule != nil:
		return f.schedule.Disks
	case f.backups != nil:
		return f.backups.Disks
	}
	return f.replication.Disks
}

// RememberPlans records the plans of a disk that is about to go into the trash. Unplan must follow.
func (n Edit) RememberPlans(disk uuid.ID) {
	for _, now := range n.manualPlans() {
		if !slices.Contains(now.disks(), disk) {
			continue
		}
		record := now
		record.absent = []uuid.ID{disk}
		if x := now.replication; x != nil {
			record.replication = new(*x)
			record.replication.Bases = append(slices.Clone(x.Bases), x.Sent, x.Sending)
		}
		for _, earlier := range n.formerPlans {
			if earlier.continuedBy(now) {
				record = record.withAbsent(earlier)
			}
		}
		if x := record.replication; x != nil {
			x.Bases = n.cutsAmong(x.Bases, record.absent...)
		}
		n.forgetPlan(now)
		n.formerPlans = append(n.formerPlans, record)
	}
}

// withAbsent returns a copy of f that also has the absent disks of an earlier record of the plan.
func (f formerPlan) withAbsent(earlier formerPlan) formerPlan {
	f.absent = slices.Concat(earlier.absent, f.absent)
	switch {
	case f.schedule != nil:
		f.schedule = f.schedule.with(earlier.absent...)
	case f.backups != nil:
		f.backups = f.backups.with(earlier.absent...)
	default:
		f.replication = f.replication.with(earlier.replication, earlier.absent...)
		f.replication.Bases = slices.Concat(earlier.replication.Bases, f.replication.Bases)
	}
	return f
}

// cutsAmong returns those of the cuts of which one of the disks has a snapshot, each once.
func (s *Plans) cutsAmong(cuts []uuid.ID, ids ...uuid.ID) (found []uuid.ID) {
	for _, cut := range cuts {
		has := func(disk uuid.ID) bool { return s.SnapshotOfCut(disk, cut) != nil }
		if !slices.Contains(found, cut) && slices.ContainsFunc(ids, has) {
			found = append(found, cut)
		}
	}
	return found
}

// forgetPlan deletes the records of a plan, so that no disk returns to it.
func (n Edit) forgetPlan(plan formerPlan) {
	n.formerPlans = slices.DeleteFunc(slices.Clone(n.formerPlans), func(f formerPlan) bool { return f.continuedBy(plan) })
}

// ForgetPlans takes a disk that leaves the trash out of the records of its former plans.
func (n Edit) ForgetPlans(disk uuid.ID) {
	var rest []formerPlan
	for _, f := range n.formerPlans {
		if slices.Contains(f.absent, disk) {
			f.absent = slices.DeleteFunc(slices.Clone(f.absent), func(id uuid.ID) bool { return id == disk })
		}
		if len(f.absent) > 0 {
			rest = append(rest, f)
		}
	}
	n.formerPlans = rest
}

func (f formerPlan) encode() *metapb.FormerPlan {
	p := &metapb.FormerPlan{Absent: uuid.EncodeAll(f.absent)}
	switch {
	case f.schedule != nil:
		p.Schedule = f.schedule.Command()
	case f.backups != nil:
		p.BackupPlan = f.backups.encode()
	default:
		p.Replication = f.replication.encode()
	}
	return p
}

func (s *Plans) encodeFormerPlans(p *metapb.State) {
	p.FormerPlans = conv.Map(s.formerPlans, formerPlan.encode)
}

var errFormerPlan = errors.New("meta: the record of the plan of a disk in the trash is not valid")

func (n Edit) decodeFormerPlans(p *metapb.State) error {
	for _, m := range p.FormerPlans {
		absent, err := uuid.DecodeAll(m.Absent, "disk id")
		f := formerPlan{absent: absent}
		switch {
		case err != nil:
		case m.Schedule != nil:
			f.schedule, err = scheduleOf(m.Schedule)
		case m.BackupPlan != nil:
			f.backups, err = backupPlanOf(m.BackupPlan)
		case m.Replication != nil && len(m.Replication.Names) == len(m.Replication.Disks):
			f.replication, err = replicationOf(m.Replication)
		default:
			err = errFormerPlan
		}
		if err != nil {
			return err
		}
		if slices.ContainsFunc(absent, func(id uuid.ID) bool { return n.DiskByID(id) == nil || !slices.Contains(f.disks(), id) }) {
			return errFormerPlan
		}
		n.formerPlans = append(n.formerPlans, f)
	}
	return nil
}
