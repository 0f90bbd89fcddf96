package meta

import (
	"testing"
	"time"

	"petal/cluster/meta/metapb"
)

func TestChargedSchedule(t *testing.T) {
	const size = 1 << 20
	token := Access{Name: "ci", Role: "operator", Prefix: "ci.", Quota: 4 * size}
	s := clusterOf(t, 3).with(t, Command(token.Command()), sizedDisk("ci.a", 1, size))
	schedule := func(lock time.Duration) *metapb.Command {
		c := lockingSchedule(s, time.Hour, lock, "ci.a")
		c.GetSetSchedule().Charged = true
		return c
	}
	wantUsed := func(when string, disks uint64) {
		t.Helper()
		if s = reloaded(t, s); s.QuotaUsed(token) != disks*size {
			t.Fatalf("%s, the token uses %d bytes, want %d", when, s.QuotaUsed(token), disks*size)
		}
	}
	refused(t, s, schedule(2*time.Hour), ErrQuota, "the disks and locked snapshots of token ci")
	s = onTime(t, s, schedule(time.Hour))
	wantUsed("with the reservation", 4)

	name := s.Schedules()[0].Name
	cut := func(i byte) []*metapb.Command {
		cmds := cutOf(s, "ci.a", 10+i, &metapb.CutDisk{Snapshot: string('a' + rune(i))})
		cmds[len(cmds)-1].GetCut().Labels = []string{ScheduleLabel + name}
		return dated(0, cmds...)
	}
	for i := range byte(3) {
		s = s.with(t, cut(i)...)
	}
	wantUsed("within the reservation", 4)
	more := cut(3)
	refused(t, s.with(t, more[:len(more)-1]...), more[len(more)-1], ErrQuota, "locked snapshots")

	s = elapse(t, onTime(t, s, Command(&metapb.RemoveSchedule{Name: name})), WeakeningDelay+time.Hour)
	wantUsed("after the schedule and its locks have ended", 1)
}

func TestShorterRetentionsApplyAfterTheDelay(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
	disks := []ID{s.Disk("data").ID}
	schedule := Schedule{Name: "x", Disks: disks, Every: time.Hour, Keep: Keep{Last: 9}}
	s = onTime(t, s, Command(schedule.Command()))
	shorter := schedule.Command()
	shorter.Last, shorter.Shortens = 2, true
	replication := Replication{Disks: disks, Names: []string{"far"}, To: []string{"far:1"}, Token: []byte{1}, Keep: 9, NextKeep: 2}
	for _, want := range []int{9, 2} {
		s = onTime(t, s, Command(shorter), Command(replication.Command())) // the repetition does not restart the delay
		s = elapse(t, reloaded(t, s), WeakeningDelay/2+time.Minute)
		if last, keep := s.NamedSchedule("x").Keep.Last, s.Replication(disks[0]).Keep; last != want || keep != want {
			t.Fatalf("after %v, the schedule keeps %d and the replication %d, want %d", s.clock.Count, last, keep, want)
		}
	}
	if s.ClockNeeded() {
		t.Error("a deadline is still open")
	}
}

func TestListVersions(t *testing.T) {
	const name = "iqn.2026-11.petal:t"
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"), Command(&metapb.MapLun{Target: name, Disk: "data", Make: true}))
	read, disk, list := s.Target(name).Version(), s.Disk("data").ID, []string{"iqn.2026-11.host:a"}
	changes := []*metapb.Command{Command(&metapb.SetAcl{Target: name, Acl: list, IfVersion: read}),
		Command(&metapb.MaskLun{Target: name, Disk: disk[:], Mask: list, IfVersion: read})}
	for _, first := range changes {
		for _, second := range changes {
			refused(t, s.with(t, first), second, ErrStale, "another request has changed")
		}
	}
}
