package plans_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
)

// elapse advances the clock by at least d, in one step and with a calendar that agrees.
func elapse(t *testing.T, s *meta.State, d time.Duration) *meta.State {
	t.Helper()
	return ElapseAt(t, s, d, s.Clock().Count+s.Clock().Step+d)
}

func wantLastEvent(t *testing.T, s *meta.State, code change.EventCode, words string) {
	t.Helper()
	if e := s.Events()[len(s.Events())-1]; e.Code != code || !strings.Contains(e.Text, words) {
		t.Errorf("the last event is %s %q, want %s with %q", e.Code, e.Text, code, words)
	}
}

func withLockingSchedule(t *testing.T) *meta.State {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"), DiskOf("b", 2, "mirror"))
	s = With(t, s, LockingSchedule(s, time.Hour, 2*LockDay, "a", "b"))
	return OnTime(t, s, CutOf(s, "a", 11, &metapb.CutDisk{Snapshot: "first"}, disks.ScheduleLabel+"plan")...)
}

// TestWeakeningWaits checks that each way to weaken a schedule alerts immediately and takes effect after a day.
func TestWeakeningWaits(t *testing.T) {
	start := withLockingSchedule(t)
	same := LockingSchedule(start, time.Hour, 2*LockDay, "a", "b")
	Refused(t, start, LockingSchedule(start, time.Minute, 2*LockDay, "a"), change.ErrInvalid, "2880 snapshots")
	Refused(t, start, LockingSchedule(start, LockDay, 40*LockDay, "a"), change.ErrInvalid, "limit of 30d")
	for words, c := range map[string]*metapb.Command{
		"be deleted":               meta.Command(&metapb.RemoveSchedule{Name: "plan"}),
		"stop locking":             LockingSchedule(start, time.Hour, 0, "a", "b"),
		"for 1h instead of 2d":     LockingSchedule(start, time.Hour, time.Hour, "a", "b"),
		"every 2h instead of ever": LockingSchedule(start, 2*time.Hour, 2*LockDay, "a", "b"),
		"leave out disk a":         LockingSchedule(start, time.Hour, 2*LockDay, "b"),
	} {
		s := OnTime(t, With(t, start, meta.Command(&metapb.SetLockLimit{})), c)
		wantLastEvent(t, s, disks.WeakeningRequested, words)
		s = Reloaded(t, OnTime(t, ElapseAt(t, s, disks.WeakeningDelay-time.Second, 100*LockDay), c))
		s = OnTime(t, s, CutOf(s, "a", 12, &metapb.CutDisk{Snapshot: "second"}, disks.ScheduleLabel+"plan")...)
		if x := s.Snapshot(s.Disk("a").ID, "second"); x.Lock.Encode().LengthMs != (2*LockDay).Milliseconds() ||
			s.NamedSchedule("plan").Command().String() != same.GetSetSchedule().String() {
			t.Errorf("%s: the change has taken effect early", words)
		}
		canceled := OnTime(t, s, same)
		if !slices.ContainsFunc(canceled.Events(), func(e *change.Event) bool { return e.Code == disks.WeakeningCanceled }) ||
			canceled.PendingScheduleOf("plan") != nil {
			t.Errorf("%s: the change cannot be canceled", words)
		}
		s = elapse(t, s, time.Second)
		wantLastEvent(t, s, disks.WeakeningApplied, "after the delay")
		if x := s.NamedSchedule("plan"); (x == nil) != (c.GetSetSchedule() == nil) || x != nil && x.Command().String() != c.GetSetSchedule().String() {
			t.Errorf("%s: after the delay the schedule is %+v", words, x)
		}
	}
	if s := With(t, start, LockingSchedule(start, 30*time.Minute, 3*LockDay, "a", "b")); s.NamedSchedule("plan").Lock != 3*LockDay {
		t.Error("a stronger schedule has to wait")
	}
}

// TestYieldKeepsProtection checks that turning a disk into a replica is no way around the delay.
func TestYieldKeepsProtection(t *testing.T) {
	s := withLockingSchedule(t)
	s = OnTime(t, s, LockingSchedule(s, time.Hour, time.Hour, "a"))
	s = OnTime(t, s, CutOf(s, "a", 12, &metapb.CutDisk{Replica: metapb.ReplicaRule_YIELD})...)
	if e := s.Events()[len(s.Events())-2]; e.Code != disks.DiskUnprotected || !strings.Contains(e.Text, "a@first is locked until 2026-03-05 00:00 UTC") {
		t.Errorf("the last event but one is %+v", e)
	}
	wantLastEvent(t, s, plans.ProtectionReduced, "the snapshots of schedule plan have ended")
	if s = elapse(t, s, 2*LockDay); LockedNames(s, "a") != "first" || s.NamedSchedule("plan") != nil {
		t.Errorf("the locks are %q, and the schedule is %+v", LockedNames(s, "a"), s.NamedSchedule("plan"))
	}
}

// TestAutoLock checks the life of an automatic lock: an alarm, its end, and the delay of turning it off.
func TestAutoLock(t *testing.T) {
	s := WithLock(t)
	id := s.Disk("data").ID
	set := func(d time.Duration) *metapb.Command {
		return meta.Command(&metapb.SetAutoLock{Disk: "data", ForS: uint64(d / time.Second)})
	}
	alarm := meta.Command(&metapb.RecordRewrites{Disk: id[:], History: []byte{7}, Alarm: "too much"})
	Refused(t, s, alarm, change.ErrStale)
	Refused(t, s, set(31*LockDay), change.ErrInvalid, "limit")
	s = OnTime(t, s, set(7*LockDay), set(0))
	wantLastEvent(t, s, disks.WeakeningRequested, "be turned off")
	if x := elapse(t, s, disks.WeakeningDelay).AutoLockOf(id); x != nil {
		t.Errorf("after the delay the automatic lock is %+v", x)
	}
	s = Reloaded(t, OnTime(t, s, alarm))
	wantLastEvent(t, s, disks.AlarmRaised, "too much; locked its 3 snapshots for 7d")
	Refused(t, s, alarm, change.ErrStale)
	s = elapse(t, OnTime(t, s, set(7*LockDay)), 6*LockDay)
	if x := s.AutoLockOf(id); x == nil || x.Alarm == "" || x.History[0] != 7 || LockedNames(s, "data") != "one three two" {
		t.Fatalf("after six days the automatic lock is %+v, and the locks are %q", x, LockedNames(s, "data"))
	}
	if dismissed := With(t, s, meta.Command(&metapb.RecordRewrites{Disk: id[:], Revision: 1, Dismiss: true})); !dismissed.HasLocks(id) {
		t.Error("dismissing the alarm has ended the locks")
	}
	s = elapse(t, s, LockDay)
	wantLastEvent(t, s, disks.AlarmCleared, "locks have ended")
	if s = With(t, s, meta.Command(&metapb.DeleteDisk{Name: "data", Snapshots: true})); len(s.AutoLocks()) > 0 || s.ClockNeeded() {
		t.Error("the automatic lock has outlived its disk")
	}
}

// TestAutoLockHeld checks that snapshots are released by examinations, and not by the passing of time.
func TestAutoLockHeld(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	id := s.Disk("data").ID
	s = OnTime(t, s, meta.Command(&metapb.SetAutoLock{Disk: "data", ForS: 3600}))
	for i := range 120 {
		s = With(t, s, Dated(time.Duration(i)*30*time.Minute, CutOf(s, "data", byte(i), &metapb.CutDisk{Snapshot: fmt.Sprint(i)})...)...)
	}
	if held := s.AutoLockHeld(id); len(held) != plans.MaxHeld || held[0].Name != "0" || held[1].Name != "2" || held[plans.MaxHeld-1].Name != "118" {
		t.Errorf("without an examination, %d snapshots from %s on are held", len(held), held[0].Name)
	}
	s = With(t, s, Dated(59*time.Hour+time.Minute, meta.Command(&metapb.RecordRewrites{Disk: id[:]}))...)
	if held := s.AutoLockHeld(id); len(held) != 25 || held[0].Name != "70" {
		t.Errorf("after an examination, %d snapshots from %s on are held", len(held), held[0].Name)
	}
	s = With(t, s, CutOf(s, "data", 200, &metapb.CutDisk{BackTo: "72"})...)
	if held := s.AutoLockHeld(id); len(held) != 2 {
		t.Errorf("after a rollback, %d snapshots are held", len(held))
	}
}
