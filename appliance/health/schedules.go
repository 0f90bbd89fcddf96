package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
)

// lateAfter is the shortest time by which a snapshot may be late without being reported.
const lateAfter = time.Minute

// isLate reports whether the newest snapshot is older than an interval promises. Creating and sending
// it may take half of the interval. A time as far in the future says nothing about its age, so that
// counts as late too.
func isLate(made, now time.Time, every time.Duration) bool {
	return now.Sub(made).Abs() > every+max(every/2, lateAfter)
}

// ScheduleProblem says what is wrong with a schedule. It is empty if the schedule works. A node that has
// just started does not call a schedule late, since the snapshot that was missed is about to be made.
func ScheduleProblem(s *meta.State, x *meta.Schedule, started, now time.Time) string {
	subject := s.ScheduleSubject(x)
	if t := s.Trouble(meta.ScheduleTrouble, subject); t != nil {
		return t.Text
	}
	if last := s.LastScheduled(x); !last.IsZero() && isLate(last, now, x.Every) && now.Sub(started) > lateAfter {
		return fmt.Sprintf("schedule %s is late: its newest snapshot is from %s; see `petal cluster status` and the log of the first node that is up",
			subject, last.Local().Format(time.DateTime))
	}
	return ""
}

// scheduleProblems leaves out the schedules of replications: replicationProblems reports those.
func scheduleProblems(s *meta.State, started, now time.Time) (out []string) {
	for _, x := range s.Schedules() {
		if text := ScheduleProblem(s, x, started, now); text != "" {
			out = append(out, text)
		}
	}
	return out
}

func clockProblems(s *meta.State) (out []string) {
	for _, t := range s.Troubles(meta.ClockTrouble) {
		out = append(out, t.Text)
	}
	return out
}

// promisedInterval returns how often the other cluster should get a snapshot: the shortest interval of
// the schedules that include all disks of the replication. Schedules that include only some of the disks
// never produce a snapshot that can be sent; if there are no others, the longest of them counts. The
// result is 0 if only administrators make snapshots.
func promisedInterval(s *meta.State, x *meta.Replication) time.Duration {
	if x.Every > 0 {
		return x.Every
	}
	var complete, partial []time.Duration
	for _, schedule := range s.Schedules() {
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

// ownScheduleTrouble returns the failure of the schedule that `replicate set --every` has made, or nil.
func ownScheduleTrouble(s *meta.State, x *meta.Replication) *meta.Trouble {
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
func Replication(s *meta.State, x *meta.Replication, now time.Time) api.Replication {
	out := api.Replication{Disks: DiskNames(s, x.Disks), Names: x.Names, To: x.To, Every: uint64(x.Every / time.Second), Keep: x.Keep, Scheme: x.Scheme, Error: x.Failed, Hint: x.Advice, Failures: x.Failures}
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
	switch trouble := ownScheduleTrouble(s, x); {
	case x.Failed != "":
	case trouble != nil:
		out.Error, out.Hint, _ = strings.Cut(trouble.Text, "; ")
		out.Failing = &trouble.Since
	case out.Late:
		out.Error = "the newest snapshot there is from " + out.Made.Local().Format(time.DateTime)
		out.Hint = "check that the disks get snapshots together (`petal snapshot schedule list`), and that the network can send their changes in time"
	}
	return out
}

// DiskNames returns the names of disks that exist.
func DiskNames(s *meta.State, ids []meta.ID) (out []string) {
	for _, id := range ids {
		out = append(out, s.DiskByID(id).Name)
	}
	return out
}

// SnapshotOfCut returns the snapshot of a disk that was made in a cut, or nil.
func SnapshotOfCut(s *meta.State, disk, cut meta.ID) *meta.Snapshot {
	all := s.Snapshots(disk)
	if at := slices.IndexFunc(all, func(x *meta.Snapshot) bool { return x.Cut == cut }); at >= 0 {
		return all[at]
	}
	return nil
}

// replicationProblems are those that an operator should look at.
func replicationProblems(s *meta.State, now time.Time) (out []string) {
	for _, x := range Replications(s, now) {
		switch {
		case x.Failing != nil:
			out = append(out, fmt.Sprintf("%s not replicated to %s since %s: %s; %s", DisksAre(x.Disks), x.To[0], x.Failing.Local().Format(time.DateTime), x.Error, x.Hint))
		case x.Late:
			out = append(out, fmt.Sprintf("%s not replicated to %s in time: %s; %s", DisksAre(x.Disks), x.To[0], x.Error, x.Hint))
		}
	}
	return out
}

// DisksAre returns "disk a is" or "disks a and b are".
func DisksAre(disks []string) string {
	if len(disks) == 1 {
		return "disk " + disks[0] + " is"
	}
	return "disks " + listed(disks) + " are"
}
