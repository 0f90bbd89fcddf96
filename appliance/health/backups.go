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

// firstBackupTime is how long the first backup of a plan may take before it is late, unless the interval is longer.
const firstBackupTime = 24 * time.Hour

// SortedBackupPlans returns all plans, sorted by the name of their first disk and then by their store.
func SortedBackupPlans(s *meta.State) []*plans.BackupPlan {
	all := s.BackupPlans()
	slices.SortFunc(all, func(a, b *plans.BackupPlan) int {
		return cmp.Or(cmp.Compare(s.DiskByID(a.Disks[0]).Name, s.DiskByID(b.Disks[0]).Name), cmp.Compare(a.Store, b.Store))
	})
	return all
}

// backupAge returns the time from which the age of a plan's backups counts, and the age above which they are late. The snapshot
// is that of the plan's first disk in the newest backup. It is nil if some disk has no backup yet.
func backupAge(s *meta.State, x *plans.BackupPlan) (sent *disks.Snapshot, from time.Time, most time.Duration) {
	from, most = cmp.Or(x.SentAt, x.Created), max(x.Every+x.Every/2, firstBackupTime)
	if !slices.ContainsFunc(x.Disks, func(id meta.ID) bool { return SnapshotOfCut(s, id, x.Sent) == nil }) { // a disk may have joined the plan since
		sent = SnapshotOfCut(s, x.Disks[0], x.Sent)
		from, most = sent.Created, greatestAge(x.Every)
	}
	if x.Policy != "" {
		from, most = memberBackupAge(s, x)
	}
	return sent, from, most
}

// BackupDue returns the time after which a plan is late, unless it has completed another backup.
func BackupDue(s *meta.State, x *plans.BackupPlan) time.Time {
	_, from, most := backupAge(s, x)
	return from.Add(most)
}

// BackupPlan describes a plan, and whether it is late or failing. It does not fill in Percent.
func BackupPlan(s *meta.State, x *plans.BackupPlan, now time.Time) api.BackupPlan {
	out := api.BackupPlan{Policy: x.Policy, Replicas: s.PlanFollows(x), Error: x.Failed, Hint: x.Advice, Failures: x.Failures,
		NewBackupPlan: api.NewBackupPlan{Disks: DiskNames(s, x.Disks), Store: x.Store, Every: uint64(x.Every / time.Second),
			At: TimeOfDay(x.Schedule), Zone: x.Zone, Keep: uint64(x.KeepFor / time.Second), Lock: x.Lock}}
	sent, from, most := backupAge(s, x)
	late := "the first backup is not complete"
	if out.Late = now.Sub(from).Abs() > most; sent != nil {
		out.Snapshot, out.Made, out.Sent, out.Age = sent.Name, &sent.Created, &x.SentAt, max(0, now.Sub(sent.Created).Seconds())
		out.Bytes, out.Full, out.Loss = x.Last.Bytes, x.Last.Full, x.Last.Loss
		late = "the newest backup is from " + localTime(sent.Created)
	}
	if next := SnapshotOfCut(s, x.Disks[0], x.Sending); next != nil {
		out.Sending = next.Name
	}
	out.Damage = backupDamage(s, x, SnapshotOfCut(s, x.Disks[0], x.Sent))
	if pause := Pending(s, s.BackupPlanChange(x, now), now); pause != nil {
		out.ExpiryPaused = &pause.At
	}
	describeProofs(s, x, &out)
	if !x.Since.IsZero() {
		out.Failing = &x.Since
	}
	switch trouble := s.Trouble(meta.ScheduleTrouble, s.ScheduleSubject(x.Schedule)); {
	case x.Failed != "":
	case trouble != nil:
		out.Error, out.Hint, out.Failing = trouble.Text, trouble.Advice, &trouble.Since
	case out.Late && out.Replicas && out.Sending == "":
		out.Error, out.Hint = late, "check that the replicas still receive snapshots, all from the same moment: `petal snapshot list`"
	case out.Late:
		out.Error, out.Hint = late, "`petal status jobs` shows the progress; raise the store's limit (`petal backup store set`), or choose a longer interval"
	}
	return out
}

// backupDamage returns the latest report of damaged backups since the plan's last snapshot was taken, or "". The report
// thus remains while the damaged backups are replaced, and until one more backup is complete. sent may be nil.
func backupDamage(s *meta.State, x *plans.BackupPlan, sent *disks.Snapshot) string {
	for _, e := range slices.Backward(s.Events()) {
		if sent != nil && e.Time.Before(sent.Created) {
			break
		}
		if e.Code == plans.BackupChainBroken && e.ID == meta.UUID(x.ID) {
			return e.Text
		}
	}
	return ""
}

// TimeOfDay returns the time of day of a schedule, such as "02:00", or "" if the schedule has the default.
func TimeOfDay(x *plans.Schedule) string {
	if x.At == 0 && x.Zone == "" {
		return ""
	}
	return time.Time{}.Add(x.At).Format("15:04")
}

// planCommand returns the command that creates a plan with its present settings.
func planCommand(s *meta.State, x *plans.BackupPlan) string {
	command := fmt.Sprintf("petal backup plan set %s --store %s --every %s --keep %s", strings.Join(DiskNames(s, x.Disks), ","), x.Store,
		phrase.Duration(x.Every), phrase.Duration(x.KeepFor))
	if at := TimeOfDay(x.Schedule); at != "" {
		command += " --at " + at + " --zone " + cmp.Or(x.Zone, "UTC")
	}
	if x.Lock {
		command += " --backup-lock"
	}
	return command
}

func (c *checker) lacksData(disk meta.ID) bool {
	d := c.s.DiskByID(disk)
	return !d.LostSince.IsZero() || slices.ContainsFunc(c.Lost, func(x api.LostData) bool { return x.Disk == d.Name && x.Snapshot == "" })
}

func checkBackups(c *checker) {
	c.checkUnplannedBackups()
	for _, x := range SortedBackupPlans(c.s) {
		b, subject := BackupPlan(c.s, x, c.Now), subjectOf(c.s, c.s.AboutPlan(x))
		opening := fmt.Sprintf("%s %s not backed up to store %s", phrase.Named("disk", b.Disks), phrase.Pick(len(b.Disks), "is", "are"), b.Store)
		switch {
		case x.Failed != "": // a failing schedule has its own condition
			c.add(backupFailing, subject, fmt.Sprintf("%s (since %s): %s", opening, localTime(x.Since), b.Error), advice(b.Hint)...)
		case b.Late:
			c.add(backupLate, subject, fmt.Sprintf("%s in time: %s", opening, b.Error), advice(b.Hint)...)
		}
		again := fmt.Sprintf("petal backup now %s --store %s", b.Disks[0], b.Store)
		if b.Loss != "" {
			c.add(backupIncomplete, subject, fmt.Sprintf("the newest backup in store %s lacks data: %s", b.Store, b.Loss),
				look("restore the lost data from the last whole backup, which is kept if there is one", "petal backup list "+b.Store),
				look("when the disk is whole again, make a new backup", again))
		}
		if !c.s.Supports(change.TravellingLoss) && slices.ContainsFunc(x.Disks, c.lacksData) {
			c.add(backupIncomplete, subject, fmt.Sprintf("a disk that is backed up to store %s has lost data, "+
				"and nodes of petal 0.3 let its last whole backup expire like any other", b.Store),
				look("restore the lost data, or upgrade all nodes; until then, keep the backups for longer",
					fmt.Sprintf("petal backup plan set %s --store %s --keep DURATION", strings.Join(b.Disks, ","), b.Store)))
		}
		if b.Damage != "" {
			c.add(backupDamaged, subject, b.Damage,
				findDamage(b.Store),
				look("when the damaged backups have been replaced, the next backup ends this condition", again))
		}
	}
}
