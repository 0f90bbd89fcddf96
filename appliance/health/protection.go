package health

import (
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

// Protection returns the conditions of settings that protect less than they did, or than they seem to. An administrator may have
// chosen them, so they do not make the status degraded.
func Protection(s *meta.State, now time.Time) []api.Condition {
	return append(recentReductions(s, now), shortRetentions(s)...)
}

// IsNotice reports whether the code is that of a condition of Protection.
func (c Code) IsNotice() bool { return c == ProtectionReduced || c == retentionShort }

// recentReductions shows a reduction of protection for as long as a shorter retention would have been shown as pending.
func recentReductions(s *meta.State, now time.Time) []api.Condition {
	var recent []*change.Event
	for _, e := range slices.Backward(s.Events()) {
		if e.Code == plans.ProtectionReduced && now.Sub(e.Time).Abs() < disks.WeakeningDelay {
			recent = append(recent, e)
		}
	}
	if len(recent) == 0 {
		return nil
	}
	text := fmt.Sprintf("%s (at %s)", recent[0].Text, localTime(recent[0].Time))
	if len(recent) > 1 {
		text += fmt.Sprintf("; the events have %s of the last day", phrase.Count(len(recent)-1, "more such change"))
	}
	return []api.Condition{ProtectionReduced.of(wholeCluster, text, whoAsked)}
}

// shortRetentions reports the retentions and locks that are shorter than their intervals, which petal 0.4 has accepted.
func shortRetentions(s *meta.State) (out []api.Condition) {
	check := func(about change.About, what string, length, every time.Duration, command string) {
		if length > 0 && length < every {
			out = append(out, retentionShort.of(subjectOf(s, about),
				fmt.Sprintf("%s for only %s, which is less than the interval of %s", what, phrase.Duration(length), phrase.Duration(every)),
				look("give a longer time, such as 180d for six months", command)))
		}
	}
	for _, x := range s.BackupPlans() {
		if x.Policy == "" && x.KeepFor < x.Every {
			names := DiskNames(s, x.Disks)
			check(s.AboutPlan(x), fmt.Sprintf("the backups of %s in store %s are kept", phrase.Named("disk", names), x.Store), x.KeepFor, x.Every,
				fmt.Sprintf("petal backup plan set %s --store %s --keep TIME", strings.Join(names, ","), x.Store))
		}
	}
	for _, x := range s.Schedules() {
		check(change.AboutName("schedule", x.Name), "schedule "+x.Name+" locks its snapshots", x.Lock, x.Every,
			fmt.Sprintf("petal snapshot schedule set %s %s --lock TIME", x.Name, strings.Join(DiskNames(s, x.Disks), ",")))
	}
	for _, p := range s.Policies() {
		about := plans.AboutPolicy(p.Name)
		if b := p.Backups; b.KeepFor < b.Every {
			check(about, "policy "+p.Name+" keeps its backups", b.KeepFor, b.Every, "petal policy set "+p.Name+" --backup-keep TIME")
		} else {
			check(about, "policy "+p.Name+" locks its snapshots", p.Snapshots.Lock, p.Snapshots.Every, "petal policy set "+p.Name+" --lock TIME")
		}
	}
	for _, x := range s.AutoLocks() {
		if d := s.DiskByID(x.Disk); d.Trash == nil {
			check(disks.AboutDisk(d), "the automatic lock of disk "+d.Name+" locks its snapshots", x.For, plans.MinAutoLock,
				"petal snapshot lock auto "+d.Name+" --for TIME")
		}
	}
	return out
}
