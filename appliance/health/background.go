package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// lateAfter is the minimum grace period before a snapshot is reported as late.
const lateAfter = time.Minute

// isLate reports whether a snapshot is overdue, given when the newest one was made and the interval between
// snapshots. It allows an extra half interval, or at least lateAfter, for creating and sending the snapshot. A
// snapshot that is dated in the future by more than the interval plus this allowance also counts as late, because
// its real age is then unknown.
func isLate(made, now time.Time, every time.Duration) bool {
	return now.Sub(made).Abs() > greatestAge(every)
}

func greatestAge(every time.Duration) time.Duration { return every + max(every/2, lateAfter) }

// troubleCode returns the condition code for a kind of trouble. Kinds without a specific code get jobFailing.
func troubleCode(kind string) Code {
	if _, ok := declared[Code(kind)]; ok {
		return Code(kind)
	}
	return cmp.Or(jobCodes[kind], jobFailing)
}

var jobCodes = map[string]Code{"clock": clockWrong, "copy": copyWaiting, "merge": mergeFailing, "schedule": scheduleFailing,
	SuccessorTrouble: clusterReplaced, PredecessorTrouble: backupInherited}

// The kinds of troubles that follow from `petal cluster restore`. Each is about a store.
const (
	SuccessorTrouble   = "successor"   // another cluster has restored this one
	PredecessorTrouble = "predecessor" // the backups from which this cluster was restored have outlived their retention
)

func troubleCondition(s *meta.State, t *meta.Trouble) api.Condition {
	c := troubleCode(t.Kind).of(subjectOf(s, t.About), t.Text, advice(t.Advice)...)
	if Code(c.Code) == clockWrong {
		c.Fixes = clockFixes(s, c.Subject.Name)
	}
	return c
}

// otherClocks limits the further nodes that the fixes of clockWrong name.
const otherClocks = 2

// clockFixes returns the fixes for a node whose clock differs from the majority. The majority may be wrong, so they include some of its nodes.
// A few are enough: a node that is corrected leaves the majority, and the next one takes its place in the list.
func clockFixes(s *meta.State, name string) []api.Fix {
	const command = "timedatectl set-ntp true"
	fixes := []api.Fix{fixOn(name, "synchronize the clock of "+name+" with NTP", command)}
	for _, node := range s.Nodes() {
		if len(fixes) <= otherClocks && node.Down.IsZero() && s.Trouble(meta.ClockTrouble, fmt.Sprint(uint32(node.ID))) == nil {
			fixes = append(fixes, fixOn(node.Name, "if "+name+" has the right time, synchronize the clock of "+node.Name, command))
		}
	}
	return fixes
}

// FixOfHint returns the hint of an error as a fix. A hint is one text, also in the cluster state, and marks its commands
// with backquotes.
func FixOfHint(hint string) api.Fix {
	var commands []string
	for i, part := range strings.Split(hint, "`") {
		if i%2 == 1 {
			commands = append(commands, part)
		}
	}
	return api.Fix{Description: hint, Suggested: strings.Join(commands, "\n")}
}

// advice returns a hint as a fix, unless it is empty.
func advice(hint string) []api.Fix {
	if hint == "" {
		return nil
	}
	return []api.Fix{FixOfHint(hint)}
}

// checkJobs reports background work that fails or is late.
func (c *checker) checkJobs() {
	s := c.s
	for _, t := range s.AllTroubles() {
		_, recorded := declared[Code(t.Kind)] // a Recorder created this trouble from a condition that another check already reports
		ofReplication := t.Kind == meta.ScheduleTrouble && strings.HasPrefix(t.Subject, plans.ReplicationSchedule+"/")
		if !recorded && !ofReplication {
			c.found = append(c.found, troubleCondition(s, t))
		}
	}
	for _, x := range append(s.Schedules(), s.PolicySchedules()...) {
		if late, ok := lateSchedule(s, x, c.Started, c.Now); ok && !scheduleFails(s, x) {
			c.found = append(c.found, late)
		}
	}
	// The cluster state cannot hold troubles while any node runs petal 0.2. The next two checks therefore
	// detect blocked merges and waiting copies directly.
	waits := func(f *disks.Family) bool { return slices.ContainsFunc(s.Merges(f), s.MergeAwaitsSpace) }
	if !s.Supports(change.MovingMerges) && slices.ContainsFunc(s.Families(), waits) {
		c.add(mergeFailing, wholeCluster,
			"the space of deleted snapshots is not freed: a brick is nearly full, and freeing space there needs petal 0.3 on all nodes",
			fix("finish the upgrade", ""))
	}
	for _, d := range s.Copies() {
		if d.Copy.Waits != "" && s.Trouble("copy", fmt.Sprintf("%x", d.ID)) == nil {
			c.add(copyWaiting, subjectOf(s, disks.AboutDisk(d)), fmt.Sprintf("the copy of disk %s is waiting: %s", s.DiskByID(d.Copy.Of).Name, d.Copy.Waits),
				fix("correct that problem; the copy then continues by itself", ""), fix("or cancel the copy", "petal disk delete "+d.Name))
		}
	}
}

// lateSchedule reports whether the newest snapshot of a schedule is too old, and returns the condition for
// that case. A node that has just started never reports a schedule as late, because it is about to create the
// missed snapshot.
func lateSchedule(s *meta.State, x *plans.Schedule, started, now time.Time) (api.Condition, bool) {
	if now.Sub(started) <= lateAfter || !scheduleIsLate(s, x, now) {
		return api.Condition{}, false
	}
	name, last := s.ScheduleSubject(x), s.LastScheduled(x)
	return scheduleLate.of(subjectOf(s, change.AboutName("schedule", name)),
		fmt.Sprintf("schedule %s is late: its newest snapshot is from %s", name, localTime(last)),
		look("look for other problems, and read the log of the node that runs the schedules (see `petal status jobs`)", "petal status --cluster")), true
}

func scheduleIsLate(s *meta.State, x *plans.Schedule, now time.Time) bool {
	last := s.LastScheduled(x)
	return !last.IsZero() && isLate(last, now, x.Every)
}

func scheduleFails(s *meta.State, x *plans.Schedule) bool {
	return s.Trouble(meta.ScheduleTrouble, s.ScheduleSubject(x)) != nil
}

// ScheduleProblem describes what is wrong with a schedule. It returns "" if the schedule works.
func ScheduleProblem(s *meta.State, x *plans.Schedule, started, now time.Time) string {
	if t := s.Trouble(meta.ScheduleTrouble, s.ScheduleSubject(x)); t != nil {
		return troubleCondition(s, t).String()
	}
	if c, late := lateSchedule(s, x, started, now); late {
		return c.String()
	}
	return ""
}

func (c *checker) checkReplications() {
	for _, x := range c.s.Replications() {
		r := Replication(c.s, x, c.Now)
		subject := subjectOf(c.s, disks.AboutDisk(c.s.DiskByID(x.Disks[0])))
		opening := fmt.Sprintf("%s %s not replicated to %s", phrase.Named("disk", r.Disks), phrase.Pick(len(r.Disks), "is", "are"), r.To[0])
		switch {
		case r.Failing != nil:
			c.add(replicationFailing, subject, fmt.Sprintf("%s (since %s): %s", opening, localTime(*r.Failing), r.Error), advice(r.Hint)...)
		case r.Late:
			c.add(replicationLate, subject, fmt.Sprintf("%s in time: %s", opening, r.Error), advice(r.Hint)...)
		}
	}
}

// promisedInterval returns how often the other cluster should get a snapshot, or 0 if no schedule applies.
//
// If the replication has no interval of its own, the result is the shortest interval among the schedules that
// include all of its disks. A schedule that includes only some of the disks never produces a snapshot that can be
// sent. If all schedules of the disks are of that kind, the result is their longest interval, so that the
// replication is eventually reported as late.
func promisedInterval(s *meta.State, x *plans.Replication) time.Duration {
	if x.Every > 0 {
		return x.Every
	}
	var complete, partial []time.Duration
	for _, schedule := range append(s.Schedules(), s.PolicySchedulesOf(x.Disks[0])...) {
		switch missing := slices.DeleteFunc(slices.Clone(x.Disks), func(id meta.ID) bool { return slices.Contains(schedule.Disks, id) }); {
		case len(missing) == 0:
			complete = append(complete, schedule.Every)
		case len(missing) < len(x.Disks):
			partial = append(partial, schedule.Every)
		}
	}
	if len(complete) > 0 {
		return slices.Min(complete)
	}
	return slices.Max(append(partial, 0))
}

// ownScheduleTrouble returns the failure of the schedule that `replicate set --every` has created, or nil.
func ownScheduleTrouble(s *meta.State, x *plans.Replication) *meta.Trouble {
	if own := x.Schedule(); own != nil {
		return s.Trouble(meta.ScheduleTrouble, s.ScheduleSubject(own))
	}
	return nil
}

// Replications describes all replications.
func Replications(s *meta.State, now time.Time) []api.Replication {
	out := []api.Replication{}
	for _, x := range s.Replications() {
		out = append(out, Replication(s, x, now))
	}
	return out
}

// Replication describes a replication, and whether it is late or failing.
func Replication(s *meta.State, x *plans.Replication, now time.Time) api.Replication {
	out := api.Replication{Disks: DiskNames(s, x.Disks), Names: x.Names, To: x.To, Every: uint64(x.Every / time.Second),
		Keep: x.Keep, Limit: x.Limit, Scheme: x.Scheme, Class: x.Class, SealedClass: x.SealedClass, Error: x.Failed, Hint: x.Advice, Failures: x.Failures}
	if sent := SnapshotOfCut(s, x.Disks[0], x.Sent); sent != nil {
		out.Snapshot, out.Made, out.Sent, out.Lag = sent.Name, &sent.Created, &x.SentAt, max(0, now.Sub(sent.Created).Seconds())
		every := promisedInterval(s, x)
		out.Late = every > 0 && isLate(sent.Created, now, every)
	}
	if next := SnapshotOfCut(s, x.Disks[0], x.Sending); next != nil {
		out.Sending = next.Name
	}
	if !x.Since.IsZero() {
		out.Failing = &x.Since
	}
	out.Pending = Pending(s, s.ReplicationChange(x), now)
	switch trouble := ownScheduleTrouble(s, x); {
	case x.Failed != "":
	case trouble != nil:
		out.Error, out.Hint, out.Failing = trouble.Text, trouble.Advice, &trouble.Since
	case out.Late:
		out.Error = "the newest snapshot in the other cluster is from " + localTime(*out.Made)
		out.Hint = "check that one schedule covers all these disks (`petal snapshot schedule list`), and that the network is fast enough for their changes"
	}
	return out
}

// DiskNames returns the names of the given disks, all of which must exist.
func DiskNames(s *meta.State, ids []meta.ID) (out []string) {
	for _, id := range ids {
		out = append(out, s.DiskByID(id).Name)
	}
	return out
}

// SnapshotOfCut returns the snapshot of a disk that belongs to the given cut, or nil. A cut is a set of
// snapshots of several disks that were made at the same instant.
func SnapshotOfCut(s *meta.State, disk, cut meta.ID) *disks.Snapshot {
	return s.SnapshotOfCut(disk, cut)
}
