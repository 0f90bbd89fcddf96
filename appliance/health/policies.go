package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// Policies describes all policies, sorted by name.
func Policies(s *meta.State, now time.Time) []api.Policy {
	out, byName := make([]api.Policy, len(s.Policies())), map[string]*api.Policy{}
	for i, p := range s.Policies() {
		out[i], byName[p.Name] = api.Policy{NewPolicy: policySettings(p), Disks: []string{}}, &out[i]
		out[i].Pending = Pending(s, s.PolicyChange(p.Name), now)
	}
	members := map[string][]*plans.Member{}
	for _, d := range s.Disks() {
		for _, m := range s.MembersOf(d.ID) {
			p := byName[m.Policy]
			members[m.Policy] = append(members[m.Policy], m)
			if p.Disks = append(p.Disks, d.Name); !s.Policy(m.Policy).Selects(d) {
				p.Unmatched = append(p.Unmatched, d.Name)
			}
			if m.Backups.Store != p.Store {
				p.OtherPlan = append(p.OtherPlan, d.Name)
			}
		}
	}
	for _, x := range s.PolicySchedules() {
		if p := byName[x.PolicyName()]; scheduleFails(s, x) || scheduleIsLate(s, x, now) {
			p.Behind = append(p.Behind, DiskNames(s, x.Disks)...)
		}
	}
	for _, x := range s.BackupPlans() {
		if p := byName[x.Policy]; p != nil && (x.Failed != "" || scheduleFails(s, x.Schedule) || now.After(BackupDue(s, x))) {
			p.Behind = append(p.Behind, DiskNames(s, x.Disks)...)
		}
	}
	for _, x := range s.ExpiringBackups() {
		p := byName[x.Policy]
		p.Deleted = append(p.Deleted, api.DeletedMember{ID: meta.UUID(x.Disk), Name: x.Name, Expires: s.ExpectedExpiry(x, now)})
	}
	for _, p := range byName {
		p.Paused = Pending(s, s.MembersChange(members[p.Name]...), now)
		p.Behind = slices.Compact(slices.Sorted(slices.Values(p.Behind)))
		slices.SortStableFunc(p.Deleted, func(a, b api.DeletedMember) int { return strings.Compare(a.Name, b.Name) })
	}
	return out
}

func policySettings(p *plans.Policy) api.NewPolicy {
	seconds := func(d time.Duration) uint64 { return uint64(d / time.Second) }
	x, b := &p.Snapshots, p.Backups
	return api.NewPolicy{Name: p.Name, Match: p.Match, Except: p.Except, Labels: p.Labels,
		Every: seconds(x.Every), At: TimeOfDay(x), Zone: x.Zone, Keep: api.Keep(x.Keep), Lock: seconds(x.Lock),
		Store: b.Store, BackupEvery: seconds(b.Every), BackupKeep: seconds(b.KeepFor), BackupLock: b.Lock}
}

// memberBackupAge is backupAge for the member of a policy's plan that is due first. Members move between plans, so the age of a plan's
// own last backup could hide one that is never backed up.
func memberBackupAge(s *meta.State, x *plans.BackupPlan) (from time.Time, most time.Duration) {
	for i, id := range x.Disks {
		since, limit := cmp.Or(s.BackupsIn(x, id).Joined, x.Created), max(x.Every+x.Every/2, firstBackupTime)
		if last := s.LastBackup(x, id); last != nil {
			since, limit = last.Created, greatestAge(x.Every)
		}
		if i == 0 || since.Add(limit).Before(from.Add(most)) {
			from, most = since, limit
		}
	}
	return from, most
}

// checkPolicies reports pending changes, and abridges the conditions that one cause can raise for thousands of members. It must
// follow the checks of schedules and backups.
func checkPolicies(c *checker) {
	for _, x := range c.s.PendingPolicies() {
		c.addPending(plans.AboutPolicy(x.Name), c.s.PolicyChange(x.Name), look("to cancel the change", "petal policy set "+x.Name))
	}
	if len(c.s.Policies()) > 0 {
		c.abridge(scheduleFailing, "schedule", "failing", "petal policy list")
		c.abridge(scheduleLate, "schedule", "late", "petal policy list")
		c.abridge(backupFailing, "backup plan", "failing", "petal backup plan list")
		c.abridge(backupLate, "backup plan", "late", "petal backup plan list")
	}
}

// abridge replaces all but the first conditions of a code by one that counts them. It keeps those that have an open alert.
func (c *checker) abridge(code Code, noun, state, command string) {
	const most = maxRecorded / 2 // so that the count alerts too
	seen, omitted := 0, 0
	c.found = slices.DeleteFunc(c.found, func(x api.Condition) bool {
		if x.Code != string(code) {
			return false
		}
		if seen++; seen <= most || c.s.Trouble(x.Code, keyOf(x).subject) != nil {
			return false
		}
		omitted++
		return true
	})
	if omitted > 0 {
		c.add(code, wholeCluster, fmt.Sprintf("%s %s %s", phrase.Count(omitted, "more "+noun), phrase.Pick(omitted, "is", "are"), state),
			look("see which", command))
	}
}
