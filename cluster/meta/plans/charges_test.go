package plans_test

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

func TestChargedSchedule(t *testing.T) {
	const size = 1 << 20
	token := logins.Access{Name: "ci", Role: "operator", Prefix: "ci.", Quota: 4 * size}
	s := With(t, ClusterOf(t, 3), meta.Command(token.Command()), SizedDisk("ci.a", 1, size))
	schedule := func(lock time.Duration) *metapb.Command {
		c := LockingSchedule(s, time.Hour, lock, "ci.a")
		c.GetSetSchedule().Charged = true
		return c
	}
	wantUsed := func(when string, disks uint64) {
		t.Helper()
		if s = Reloaded(t, s); s.QuotaUsed(token) != disks*size {
			t.Fatalf("%s, the token uses %d bytes, want %d", when, s.QuotaUsed(token), disks*size)
		}
	}
	Refused(t, s, schedule(2*time.Hour), change.ErrQuota, "the disks and locked snapshots of token ci")
	s = OnTime(t, s, schedule(time.Hour))
	wantUsed("with the reservation", 4)

	name := s.Schedules()[0].Name
	cut := func(i byte) []*metapb.Command {
		cmds := CutOf(s, "ci.a", 10+i, &metapb.CutDisk{Snapshot: string('a' + rune(i))})
		cmds[len(cmds)-1].GetCut().Labels = []string{disks.ScheduleLabel + name}
		return Dated(0, cmds...)
	}
	for i := range byte(3) {
		s = With(t, s, cut(i)...)
	}
	wantUsed("within the reservation", 4)
	more := cut(3)
	Refused(t, With(t, s, more[:len(more)-1]...), more[len(more)-1], change.ErrQuota, "locked snapshots")

	s = elapse(t, OnTime(t, s, meta.Command(&metapb.RemoveSchedule{Name: name})), disks.WeakeningDelay+time.Hour)
	wantUsed("after the schedule and its locks have ended", 1)
}

func TestShorterRetentionsApplyAfterTheDelay(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	ids := []meta.ID{s.Disk("data").ID}
	schedule := plans.Schedule{Name: "x", Disks: ids, Every: time.Hour, Keep: plans.Keep{Last: 9}}
	s = OnTime(t, s, meta.Command(schedule.Command()))
	shorter := schedule.Command()
	shorter.Last, shorter.Shortens = 2, true
	replication := plans.Replication{Disks: ids, Names: []string{"far"}, To: []string{"far:1"}, Token: []byte{1}, Keep: 9, NextKeep: disks.Pending[int]{To: 2}}
	for _, want := range []int{9, 2} {
		s = OnTime(t, s, meta.Command(shorter), meta.Command(replication.Command())) // the repetition does not restart the delay
		s = elapse(t, Reloaded(t, s), disks.WeakeningDelay/2+time.Minute)
		if last, keep := s.NamedSchedule("x").Keep.Last, s.Replication(ids[0]).Keep; last != want || keep != want {
			t.Fatalf("after %v, the schedule keeps %d and the replication %d, want %d", s.Clock().Count, last, keep, want)
		}
	}
	if s.ClockNeeded() {
		t.Error("a deadline is still open")
	}
}
