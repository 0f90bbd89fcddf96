package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
)

const lockDay = 24 * time.Hour

var testNow = time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)

// dated gives commands the calendar time that is d after testNow.
func dated(d time.Duration, cmds ...*metapb.Command) []*metapb.Command {
	for _, c := range cmds {
		c.UnixMs = testNow.Add(d).UnixMilli()
	}
	return cmds
}

// onTime applies commands at the calendar time that matches the clock of s.
func onTime(t *testing.T, s *State, cmds ...*metapb.Command) *State {
	t.Helper()
	return s.with(t, dated(s.clock.Count, cmds...)...)
}

// elapse advances the clock by at least d, in one step and with a calendar that agrees.
func elapse(t *testing.T, s *State, d time.Duration) *State {
	t.Helper()
	return elapseAt(t, s, d, s.clock.Count+s.clock.Step+d)
}

// elapseAt is like elapse, but the calendar then shows the given time after testNow.
func elapseAt(t *testing.T, s *State, d, calendar time.Duration) *State {
	t.Helper()
	s = s.clone()
	s.clock.Step += d
	return s.with(t, dated(calendar, s.clock.Advance(0))...)
}

func lockCmd(disk, name string, d time.Duration) *metapb.Command {
	return dated(0, Command(&metapb.LockSnapshot{Disk: disk, Name: name, ForS: uint64(d / time.Second)}))[0]
}

// withLock returns a state in which the mirror "data" has the snapshots one, two and three. The second is locked
// for a day.
func withLock(t *testing.T) *State {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
	for i, name := range []string{"one", "two", "three"} {
		s = onTime(t, s, cutOf(s, "data", byte(11+i), &metapb.CutDisk{Snapshot: name})...)
	}
	return s.with(t, lockCmd("data", "two", lockDay))
}

// reloaded returns the state after encoding and decoding.
func reloaded(t *testing.T, s *State) *State {
	t.Helper()
	again, err := decode(s.encode())
	if err != nil || !slices.Equal(mapAll(again.AllLockedSnapshots(), lockOf), mapAll(s.AllLockedSnapshots(), lockOf)) || again.clock != s.clock {
		t.Fatalf("the locks do not survive a restart: %v", err)
	}
	return again
}

func lockOf(x *Snapshot) Deadline { return x.Lock }

func lockedNames(s *State, disk string) string {
	return strings.Join(mapAll(s.LockedSnapshots(s.Disk(disk).ID), func(x *Snapshot) string { return x.Name }), " ")
}

func wantLastEvent(t *testing.T, s *State, code EventCode, words string) {
	t.Helper()
	if e := s.events[len(s.events)-1]; e.Code != code || !strings.Contains(e.Text, words) {
		t.Errorf("the last event is %s %q, want %s with %q", e.Code, e.Text, code, words)
	}
}

// TestLockRefuses checks each command that could remove a locked snapshot or reduce its protection.
func TestLockRefuses(t *testing.T) {
	s := reloaded(t, withLock(t))
	const locked = `snapshot "data@two": it is locked until 2026-03-03 00:00 UTC`
	for _, c := range dated(0,
		Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}),
		Command(&metapb.DeleteDisk{Name: "data", Snapshots: true}),
		Command(&metapb.RenameSnapshot{Disk: "data", Name: "two", To: "other"}),
	) {
		refused(t, s, c, ErrInUse, locked)
	}
	refused(t, s, lockCmd("data", "two", time.Hour), ErrInvalid, "cannot be shortened")

	cloned := s.with(t, cloneCmd(0, "data", "one"))
	adopt := dated(0, cutOf(cloned, "vm0", 20, &metapb.CutDisk{BackTo: "two", TakenFrom: s.Disk("data").ID[:]})...)
	refused(t, cloned.with(t, adopt[0]), adopt[1], ErrInUse, locked)

	convert := copyOf("to", 2, "data", "stripe")
	convert.GetCreateDisk().Replaces, convert.GetCreateDisk().WithSnapshots = true, true
	refused(t, s, convert, ErrInUse, "fewer failures")
	convert.GetCreateDisk().Scheme = "parity:2+1"
	refused(t, s.with(t, convert), Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}), ErrInUse, "locked")

	weaker := s.with(t, diskOf("other", 2, "stripe")).clone()
	moved := *s.Snapshot(s.Disk("data").ID, "two")
	moved.Family = weaker.Disk("other").Family
	weaker.snapshots.set(snapshotKey{moved.Disk, moved.Name}, &moved)
	if checkLocks(s, weaker, testNow) == nil {
		t.Error("a locked snapshot can move to a scheme with fewer copies")
	}
}

// TestLockAllows checks that a locked snapshot does not obstruct the commands that leave its data alone.
func TestLockAllows(t *testing.T) {
	s := withLock(t).with(t, Command(&metapb.DeleteSnapshot{Disk: "data", Name: "one"}), Command(&metapb.DeleteSnapshot{Disk: "data", Name: "three"}))
	merge := s.Merges(s.Family(s.Disk("data").Family))[0]
	s = s.with(t, Command(&metapb.MergeEpoch{Family: uint32(merge.Family), Into: uint32(merge.Into), From: uint32(merge.From)}))
	s = s.with(t, cutOf(s, "data", 20, &metapb.CutDisk{BackTo: "two"})...)
	s = s.with(t, Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Size: new(uint64(512)), AllowShrink: true}), lockCmd("new", "two", 2*lockDay))
	s.recordLoss(s.Links()...)
	if x := s.Snapshot(s.Disk("new").ID, "two"); !x.Lock.At.Equal(testNow.Add(2*lockDay)) || x.Epoch != merge.Into || !s.HasLocks(x.Disk) {
		t.Errorf("the snapshot is %+v", x)
	}
}

// TestLockEnds checks that a lock ends only when both the clock and the calendar agree.
func TestLockEnds(t *testing.T) {
	for _, c := range []struct {
		what            string
		clock, calendar time.Duration
		locked          bool
	}{
		{"on time", lockDay, lockDay, false},
		{"just before", lockDay - time.Millisecond, lockDay, true},
		{"the calendar has jumped ahead", time.Minute, 1000 * lockDay, true},
		{"the calendar has jumped back", time.Minute, -1000 * lockDay, true},
		{"the clock has run fast", lockDay, lockDay - time.Second, true},
		{"the calendar was far ahead when the lock was set", lockDay, -1000 * lockDay, false},
	} {
		s := elapseAt(t, withLock(t), c.clock, c.calendar)
		_, err := apply(s, dated(c.calendar, Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}))[0])
		if (err != nil) != c.locked || s.ClockNeeded() != c.locked {
			t.Errorf("%s: the deletion returns %v, and ClockNeeded is %t", c.what, err, s.ClockNeeded())
		}
	}
}

// TestClockCountsOnce checks that a step counts once however many nodes measure it, and that the step in progress
// does not count for a new deadline.
func TestClockCountsOnce(t *testing.T) {
	s := withLock(t)
	s = onTime(t, s, s.clock.Advance(time.Hour))
	if s.clock.Count != 0 || s.clock.Step != MaxClockStep {
		t.Fatalf("after the first command the clock is %+v", s.clock)
	}
	other := s.clock.Advance(time.Second)
	s = s.with(t, lockCmd("data", "one", time.Second))
	s = reloaded(t, s.with(t, dated(time.Hour, s.clock.Advance(time.Second))...))
	refused(t, s, other, ErrStale)
	if got := lockedNames(s, "data"); got != "one two" || s.clock.Count != MaxClockStep {
		t.Errorf("after one step the count is %v, and the locks are %q", s.clock.Count, got)
	}
	if got := lockedNames(s.with(t, dated(time.Hour, s.clock.Advance(time.Second))...), "data"); got != "two" {
		t.Errorf("after two steps the locks are %q", got)
	}
	afterDowntime := testNow.Add(10 * lockDay)
	if got := s.LocksEnd(s.Disk("data").ID, afterDowntime); !got.Equal(afterDowntime.Add(lockDay - MaxClockStep)) {
		t.Errorf("after ten days of downtime the locks are expected to end at %v", got)
	}
}

// TestLockRequests checks the limit of locks, and what cannot be locked.
func TestLockRequests(t *testing.T) {
	s := withLock(t)
	refused(t, s, lockCmd("data", "one", 31*lockDay), ErrInvalid, "limit of 30d")
	refused(t, s, Command(&metapb.LockSnapshot{Disk: "data", Name: "one", ForS: 1 << 63}), ErrInvalid, "limit of 30d")
	refused(t, s, lockCmd("data", "one", 0), ErrInvalid, "no length")
	refused(t, s, Command(&metapb.SetLockLimit{LimitS: 1 << 63}), ErrInvalid, "3660d")
	refused(t, atRelease(s, 3), lockCmd("data", "one", lockDay), ErrInvalid, "upgrade")
	refused(t, atRelease(s, 3), lockingSchedule(s, time.Hour, lockDay, "data"), ErrInvalid, "upgrade")
	refused(t, s.with(t, cutOf(s, "data", 20, &metapb.CutDisk{Snapshot: "x"}, SourceLabel)...), lockCmd("data", "x", lockDay), ErrInvalid, "own use")
	refused(t, withTwin(t), lockCmd("to", "one", lockDay), ErrNotYet, "being copied")
	reloaded(t, s.with(t, Command(&metapb.SetLockLimit{LimitS: 31 * 86400}))).with(t, lockCmd("data", "one", 31*lockDay))
	refused(t, reloaded(t, s.with(t, Command(&metapb.SetLockLimit{}))), lockCmd("data", "one", time.Second), ErrInvalid, "limit of 0s")
}

func lockingSchedule(s *State, every, lock time.Duration, disks ...string) *metapb.Command {
	x := Schedule{Name: "plan", Every: every, Lock: lock, Keep: Keep{Last: 1}, Disks: mapAll(disks, func(name string) ID { return s.Disk(name).ID })}
	return Command(x.Command())
}

func withLockingSchedule(t *testing.T) *State {
	s := clusterOf(t, 3).with(t, diskOf("a", 1, "mirror"), diskOf("b", 2, "mirror"))
	s = s.with(t, lockingSchedule(s, time.Hour, 2*lockDay, "a", "b"))
	return onTime(t, s, cutOf(s, "a", 11, &metapb.CutDisk{Snapshot: "first"}, ScheduleLabel+"plan")...)
}

// TestWeakeningWaits checks that each way to weaken a schedule alerts immediately and takes effect after a day.
func TestWeakeningWaits(t *testing.T) {
	start := withLockingSchedule(t)
	same := lockingSchedule(start, time.Hour, 2*lockDay, "a", "b")
	refused(t, start, lockingSchedule(start, time.Minute, 2*lockDay, "a"), ErrInvalid, "2880 snapshots")
	refused(t, start, lockingSchedule(start, lockDay, 40*lockDay, "a"), ErrInvalid, "limit of 30d")
	for words, c := range map[string]*metapb.Command{
		"be deleted":               Command(&metapb.RemoveSchedule{Name: "plan"}),
		"stop locking":             lockingSchedule(start, time.Hour, 0, "a", "b"),
		"for 1h instead of 2d":     lockingSchedule(start, time.Hour, time.Hour, "a", "b"),
		"every 2h instead of ever": lockingSchedule(start, 2*time.Hour, 2*lockDay, "a", "b"),
		"leave out disk a":         lockingSchedule(start, time.Hour, 2*lockDay, "b"),
	} {
		s := onTime(t, start.with(t, Command(&metapb.SetLockLimit{})), c)
		wantLastEvent(t, s, WeakeningRequested, words)
		s = reloaded(t, onTime(t, elapseAt(t, s, WeakeningDelay-time.Second, 100*lockDay), c))
		s = onTime(t, s, cutOf(s, "a", 12, &metapb.CutDisk{Snapshot: "second"}, ScheduleLabel+"plan")...)
		if x := s.Snapshot(s.Disk("a").ID, "second"); x.Lock.length != 2*lockDay ||
			s.NamedSchedule("plan").Command().String() != same.GetSetSchedule().String() {
			t.Errorf("%s: the change has taken effect early", words)
		}
		canceled := onTime(t, s, same)
		if !slices.ContainsFunc(canceled.events, func(e *Event) bool { return e.Code == WeakeningCanceled }) || canceled.PendingScheduleOf("plan") != nil {
			t.Errorf("%s: the change cannot be canceled", words)
		}
		s = elapse(t, s, time.Second)
		wantLastEvent(t, s, WeakeningApplied, "after the delay")
		if x := s.NamedSchedule("plan"); (x == nil) != (c.GetSetSchedule() == nil) || x != nil && x.Command().String() != c.GetSetSchedule().String() {
			t.Errorf("%s: after the delay the schedule is %+v", words, x)
		}
	}
	if s := start.with(t, lockingSchedule(start, 30*time.Minute, 3*lockDay, "a", "b")); s.NamedSchedule("plan").Lock != 3*lockDay {
		t.Error("a stronger schedule has to wait")
	}
}

// TestYieldKeepsProtection checks that turning a disk into a replica is no way around the delay.
func TestYieldKeepsProtection(t *testing.T) {
	s := withLockingSchedule(t)
	s = onTime(t, s, lockingSchedule(s, time.Hour, time.Hour, "a"))
	s = onTime(t, s, cutOf(s, "a", 12, &metapb.CutDisk{Replica: metapb.ReplicaRule_YIELD})...)
	wantLastEvent(t, s, DiskUnprotected, "a@first is locked until 2026-03-05 00:00 UTC")
	if s = elapse(t, s, 2*lockDay); lockedNames(s, "a") != "first" || s.NamedSchedule("plan") != nil {
		t.Errorf("the locks are %q, and the schedule is %+v", lockedNames(s, "a"), s.NamedSchedule("plan"))
	}
}

// TestAutoLock checks the life of an automatic lock: an alarm, its end, and the delay of turning it off.
func TestAutoLock(t *testing.T) {
	s := withLock(t)
	id := s.Disk("data").ID
	set := func(d time.Duration) *metapb.Command {
		return Command(&metapb.SetAutoLock{Disk: "data", ForS: uint64(d / time.Second)})
	}
	alarm := Command(&metapb.RecordRewrites{Disk: id[:], History: []byte{7}, Alarm: "too much"})
	refused(t, s, alarm, ErrStale)
	refused(t, s, set(31*lockDay), ErrInvalid, "limit")
	s = onTime(t, s, set(7*lockDay), set(0))
	wantLastEvent(t, s, WeakeningRequested, "be turned off")
	if x := elapse(t, s, WeakeningDelay).AutoLockOf(id); x != nil {
		t.Errorf("after the delay the automatic lock is %+v", x)
	}
	s = reloaded(t, onTime(t, s, alarm))
	wantLastEvent(t, s, AlarmRaised, "too much; locked its 3 snapshots for 7d")
	refused(t, s, alarm, ErrStale)
	s = elapse(t, onTime(t, s, set(7*lockDay)), 6*lockDay)
	if x := s.AutoLockOf(id); x == nil || x.Alarm == "" || x.History[0] != 7 || lockedNames(s, "data") != "one three two" {
		t.Fatalf("after six days the automatic lock is %+v, and the locks are %q", x, lockedNames(s, "data"))
	}
	if dismissed := s.with(t, Command(&metapb.RecordRewrites{Disk: id[:], Revision: 1, Dismiss: true})); !dismissed.HasLocks(id) {
		t.Error("dismissing the alarm has ended the locks")
	}
	s = elapse(t, s, lockDay)
	wantLastEvent(t, s, AlarmCleared, "locks have ended")
	if s = s.with(t, Command(&metapb.DeleteDisk{Name: "data", Snapshots: true})); len(s.AutoLocks()) > 0 || s.ClockNeeded() {
		t.Error("the automatic lock has outlived its disk")
	}
}

// TestAutoLockHeld checks that snapshots are released by examinations, and not by the passing of time.
func TestAutoLockHeld(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
	id := s.Disk("data").ID
	s = onTime(t, s, Command(&metapb.SetAutoLock{Disk: "data", ForS: 3600}))
	for i := range 120 {
		s = s.with(t, dated(time.Duration(i)*30*time.Minute, cutOf(s, "data", byte(i), &metapb.CutDisk{Snapshot: fmt.Sprint(i)})...)...)
	}
	if held := s.AutoLockHeld(id); len(held) != maxHeld || held[0].Name != "0" || held[1].Name != "2" || held[maxHeld-1].Name != "118" {
		t.Errorf("without an examination, %d snapshots from %s on are held", len(held), held[0].Name)
	}
	s = s.with(t, dated(59*time.Hour+time.Minute, Command(&metapb.RecordRewrites{Disk: id[:]}))...)
	if held := s.AutoLockHeld(id); len(held) != 25 || held[0].Name != "70" {
		t.Errorf("after an examination, %d snapshots from %s on are held", len(held), held[0].Name)
	}
	s = s.with(t, cutOf(s, "data", 200, &metapb.CutDisk{BackTo: "72"})...)
	if held := s.AutoLockHeld(id); len(held) != 2 {
		t.Errorf("after a rollback, %d snapshots are held", len(held))
	}
}

// BenchmarkLocks measures a command and a step of the clock in a cluster with 48,000 locked snapshots.
func BenchmarkLocks(b *testing.B) {
	s := withClones(b, 2000, 24)
	s.now = testNow.UnixMilli()
	for _, x := range s.snapshots.values() {
		s.extendLock(x, s.newDeadline(lockDay), false)
	}
	longer := dated(0, Command(&metapb.LockSnapshot{Disk: "template", Name: "gold", ForS: 2 * 86400}))[0]
	for name, c := range map[string]*metapb.Command{"lock": longer, "step": dated(0, s.clock.Advance(time.Second))[0]} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := apply(s, c); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
