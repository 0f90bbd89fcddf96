package snapshot

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// clockSlack is how far the time of the newest snapshot may lie in the future before dueAt assumes that a
// clock was set back. The node that took the snapshot may have a clock that is slightly ahead.
const clockSlack = time.Minute

// policyLanes is the number of cuts, and of deletions, that run at once for the disks of policies. Thousands of them are due at the same
// moment. If all began together, each would hold the writes of its disks until most of the others were complete.
const policyLanes = 8

type policyLane struct {
	number byte
	prunes bool
}

// scheduleItems lists two items for each schedule, which fail and are retried separately. One takes the snapshot that
// is due, and the other deletes the expired ones.
//
// If two nodes run the job for a moment, the second snapshot is refused, because both nodes derive the same
// name from the time at which the snapshot is due.
func (m *Manager) scheduleItems() (items []job.Item) {
	s, now := m.c.State(), m.c.Wall()
	all := s.AllSchedules()
	m.idle.follow(s)
	grouped := map[meta.ID]bool{} // disks that some schedule snapshots together with other disks
	for _, x := range all {
		for _, id := range x.Disks {
			grouped[id] = grouped[id] || len(x.Disks) > 1
		}
	}
	zones := map[string]*time.Location{} // nil for an unknown zone
	for _, x := range all {
		if _, loaded := zones[x.Zone]; !loaded {
			zones[x.Zone], _ = LoadZone(x.Zone)
		}
		var lane, pruneLane any = x.Disks[0], nil // items of one lane run in turn; a disk can be in only one cut at a time
		if len(s.MembersOf(x.Disks[0])) > 0 {
			number := x.Disks[0][0] % policyLanes
			lane, pruneLane = policyLane{number, false}, policyLane{number, true}
		} else if grouped[x.Disks[0]] {
			lane = ScheduleJob
		}
		subject := s.ScheduleSubject(x)
		due, prunes := true, false // if the zone is unknown, run the item anyway, so that it reports the error
		if zone := zones[x.Zone]; zone != nil {
			due, prunes = m.idle.work(x, zone, now)
		}
		create := job.Item{Subject: subject, Name: "schedule " + subject, Key: "create", Lane: lane, Idle: !due}
		create.Run = m.scheduleStep(x, "a snapshot could not be created", m.takeDue)
		prune := job.Item{Subject: subject, Name: create.Name, Key: "prune", Lane: pruneLane, Idle: !prunes}
		prune.Run = m.scheduleStep(x, "an expired snapshot could not be deleted", m.prune)
		items = append(items, create, prune)
	}
	return items
}

// scheduleStep returns an Item.Run that calls the function "step" with the current version of a schedule. The
// text "failure" becomes the prefix of its errors.
func (m *Manager) scheduleStep(listed *plans.Schedule, failure string,
	step func(*job.Task, *meta.State, *plans.Schedule, *time.Location) error) func(*job.Task) error {
	return func(t *job.Task) error {
		s := m.c.State()
		x := s.CurrentSchedule(listed)
		if x == nil {
			return job.ErrInterrupted
		}
		zone, err := LoadZone(x.Zone)
		if err != nil {
			return err
		}
		return explain(failure, step(t, s, x, zone))
	}
}

// explain prefixes the message of err, if it is not nil, with the step that has failed. It drops the hint of
// a temporary error, which only advises to try again.
func explain(failure string, err error) error {
	if err == nil {
		return nil
	}
	hint := phrase.HintOf(err)
	if job.Temporary(err) {
		hint = ""
	}
	return job.Explain(err, failure+": "+strings.TrimPrefix(err.Error(), "cluster: "), hint)
}

func (m *Manager) takeDue(t *job.Task, s *meta.State, x *plans.Schedule, zone *time.Location) error {
	at, ids := dueAt(s, x, zone, m.c.Wall())
	if len(ids) == 0 {
		return nil
	}
	// A disk that joins the group of a policy gets its first snapshot alone. Otherwise whoever can create disks could use up the
	// snapshots of the others, or displace them.
	if x.PolicyName() == "" {
		ids = x.Disks
	}
	name := s.UnusedSnapshotName(x.SnapshotPrefix()+at.Format("2006-01-02T15:04Z07:00"), ids...)
	var cuts []CutDisk
	for _, id := range ids {
		d := s.DiskByID(id)
		if d.Held { // another cut is in progress
			return job.ErrInterrupted
		}
		cuts = append(cuts, CutDisk{Disk: d.Name, ID: d.ID, Snapshot: name})
	}
	return except(change.ErrExists, m.take(t, cuts, disks.ScheduleLabel+x.Name))
}

func (m *Manager) prune(t *job.Task, s *meta.State, x *plans.Schedule, zone *time.Location) error {
	old := prunable(s, x, zone)
	return t.Each(len(old), len(old), func(t *job.Task, i int) error { return m.delete(t, s, old[i]) })
}

// delete deletes a snapshot that was found in s, unless it is already gone.
func (m *Manager) delete(t *job.Task, s *meta.State, x *disks.Snapshot) error {
	d := s.DiskByID(x.Disk)
	cmd := meta.Command(&metapb.DeleteSnapshot{Disk: d.Name, Name: x.Name})
	if err := m.c.State().Prepare(meta.BindSnapshot(context.Background(), d, x), cmd); err != nil {
		return err
	}
	_, err := m.propose(t, cmd)
	return except(change.ErrNotFound, err)
}

// except ignores one kind of refusal: it returns nil if err is of that kind, and otherwise err. Callers use
// it for refusals which show that another node has already done the work.
func except(refusal change.Kind, err error) error {
	if errors.Is(err, refusal) {
		return nil
	}
	return err
}

// Prunable returns the snapshots that a schedule with the given settings would delete now. It returns none if the
// schedule's time zone is unknown.
func Prunable(s *meta.State, x *plans.Schedule) []*disks.Snapshot {
	zone, err := LoadZone(x.Zone)
	if err != nil {
		return nil
	}
	return prunable(s, x, zone)
}

// prunable returns the expired snapshots of a schedule that nothing pins, except perhaps a copy that is waiting.
func prunable(s *meta.State, x *plans.Schedule, zone *time.Location) []*disks.Snapshot {
	return expiredWithout(s, x, zone, plans.AnyPin&^plans.PinWaitingCopy)
}

// expiredWithout returns the expired snapshots of a schedule that have no pin of the given kinds.
func expiredWithout(s *meta.State, x *plans.Schedule, zone *time.Location, kinds plans.PinKind) (out []*disks.Snapshot) {
	for _, id := range x.Disks {
		if old := expired(s.Scheduled(id, x.Name), x.Keep, zone); len(old) > 0 {
			pins := s.Pins(id)
			out = append(out, slices.DeleteFunc(old, func(snap *disks.Snapshot) bool { return pins.Has(snap, kinds) })...)
		}
	}
	return out
}

// dueAt returns the latest scheduled time that is not after now, and those of the schedule's disks that
// lack the snapshot for that time. If several snapshots were missed while the cluster was off, only the last
// one is taken. A snapshot is also due if the newest one is from a later period, which means that a clock has
// been set back.
func dueAt(s *meta.State, x *plans.Schedule, zone *time.Location, now time.Time) (at time.Time, due []meta.ID) {
	at, next := period(x, zone, now)
	if s.LacksCommonCut(x) {
		return at, x.Disks
	}
	for _, id := range x.Disks {
		newest := s.NewestScheduled(id, x.Name)
		if newest == nil || newest.Created.Before(at) || !newest.Created.Before(next) && newest.Created.After(now.Add(clockSlack)) {
			due = append(due, id)
		}
	}
	return at, due
}
