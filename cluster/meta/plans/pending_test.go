package plans_test

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
)

// TestAllChangesOfADiskWaitAlike requests each kind of weakening for one disk. All are described, and end after the same delay, although
// the requests are repeated.
func TestAllChangesOfADiskWaitAlike(t *testing.T) {
	s := scheduled(t, withAllPlans(t), "a", "policy/p", 1)
	s = OnTime(t, s, policyCmd(hourly("p", "a", locking)), meta.Command(&metapb.SetAutoLock{Disk: "a", ForS: 7200}))
	schedule, replication, backups := nightlyCmd(s, 2, "a", "b"), replicateCmd(s, "a", "b"), planCmd(s, 1, "far", true, "a", "b")
	schedule.GetSetSchedule().Shortens = true
	replication.GetSetReplication().NextKeep = 2
	backups.GetSetBackupPlan().Expiry = metapb.ExpiryRule_PAUSE_EXPIRY
	requests := []*metapb.Command{schedule, replication, meta.Command(&metapb.RemovePolicy{Name: "p"}), meta.Command(&metapb.SetAutoLock{Disk: "a"})}
	s = OnTime(t, OnTime(t, s, backups), requests...)
	s = Reread(t, OnTime(t, elapse(t, s, disks.WeakeningDelay-time.Minute), requests...))

	subjects := func(s *meta.State) []string {
		return conv.Map(s.ChangesOf(s.Disk("a").ID, Today.Add(s.Clock().Count)), func(x *plans.PendingChange) string { return x.Subject })
	}
	want := []string{"schedule nightly", "policy p", "policy p", "the backup plan for store far", "the automatic lock of disk a", "the replication to there"}
	if got := subjects(s); !slices.Equal(got, want) {
		t.Errorf("before the end of the delay, the changes are those of %q", got)
	}
	if got := subjects(elapse(t, s, 2*time.Minute)); len(got) > 0 {
		t.Errorf("after the delay, the changes of %q remain", got)
	}
}
