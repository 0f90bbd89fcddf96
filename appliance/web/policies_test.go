package web

import (
	"testing"
	"time"

	"petal/appliance/api"
)

func TestPoliciesAndLastBackups(t *testing.T) {
	s, made := newSite(t).as(api.Operator), time.Date(2026, 3, 2, 12, 0, 0, 0, time.Local)
	s.Lists.Disks = []api.Disk{{Name: "done", Policies: []string{"vms"}, BackedUpTo: []string{"offsite"}, LastBackup: &made},
		{Name: "new", BackedUpTo: []string{"offsite"}}, {Name: "bare"}}
	s.Lists.Policies = []api.Policy{{Disks: []string{"done"}, Unmatched: []string{"done"}, Behind: []string{"done"},
		NewPolicy: api.NewPolicy{Name: "vms", Labels: []string{"a=<b>"}, Store: "offsite", BackupEvery: 3600, BackupKeep: 7200}}}
	for path, texts := range map[string][]string{
		"disks":          {when(made), "in offsite", ">waiting<", ">none<"},
		"policies":       {"with a=&lt;b&gt;", "to offsite", "Failing or late: done", "do/release-disks?policy=vms", "do/set-policy?name=vms"},
		"disk?name=done": {"policies?q=vms"},
	} {
		for _, text := range texts {
			s.expect(s.get(root+path), 200, text)
		}
	}
}

// TestPendingChangesAreShown checks the pages of the objects that have no other test for that.
func TestPendingChangesAreShown(t *testing.T) {
	s, change := newSite(t).as(api.Viewer), api.PendingLock{Change: "it will keep fewer", At: time.Now()}
	s.Lists.Disks = []api.Disk{{Name: "data", Pending: []api.PendingLock{change}}}
	s.Lists.Policies = []api.Policy{{NewPolicy: api.NewPolicy{Name: "vms"}, Paused: &change}}
	s.Lists.Replications = []api.Replication{{Disks: []string{"other"}, Pending: &change}}
	for _, path := range []string{"disk?name=data", "policies", "replications"} {
		s.expect(s.get(root+path), 200, change.Change)
	}
}
