package disks_test

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

// TestLockRefuses checks each command that could remove a locked snapshot or reduce its protection.
func TestLockRefuses(t *testing.T) {
	s := Reloaded(t, WithLock(t))
	const locked = `snapshot "data@two": it is locked until 2026-03-03 00:00 UTC`
	for _, c := range Dated(0,
		meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}),
		meta.Command(&metapb.DeleteDisk{Name: "data", Snapshots: true}),
		meta.Command(&metapb.RenameSnapshot{Disk: "data", Name: "two", To: "other"}),
	) {
		Refused(t, s, c, change.ErrInUse, locked)
	}
	Refused(t, s, LockCmd("data", "two", time.Hour), change.ErrInvalid, "cannot be shortened")

	cloned := With(t, s, cloneCmd(0, "data", "one"))
	adopt := Dated(0, CutOf(cloned, "vm0", 20, &metapb.CutDisk{BackTo: "two", TakenFrom: s.Disk("data").ID[:]})...)
	Refused(t, With(t, cloned, adopt[0]), adopt[1], change.ErrInUse, locked)

	convert := CopyOf("to", 2, "data", "stripe")
	convert.GetCreateDisk().Replaces, convert.GetCreateDisk().WithSnapshots = true, true
	Refused(t, s, convert, change.ErrInUse, "fewer failures")
	convert.GetCreateDisk().Scheme = "parity:2+1"
	Refused(t, With(t, s, convert), meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}), change.ErrInUse, "locked")

	weaker := Clone(With(t, s, DiskOf("other", 2, "stripe")))
	moved := *s.Snapshot(s.Disk("data").ID, "two")
	moved.Family = weaker.Disk("other").Family
	weaker.PutSnapshot(&moved)
	if disks.CheckLocks(&s.Catalog, &weaker.Catalog, Today) == nil {
		t.Error("a locked snapshot can move to a scheme with fewer copies")
	}
}

// TestLockAllows checks that a locked snapshot does not obstruct the commands that leave its data alone.
func TestLockAllows(t *testing.T) {
	s := With(t, WithLock(t), meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "one"}),
		meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "three"}))
	merge := s.Merges(s.Family(s.Disk("data").Family))[0]
	s = With(t, s, meta.Command(&metapb.MergeEpoch{Family: uint32(merge.Family), Into: uint32(merge.Into), From: uint32(merge.From)}))
	s = With(t, s, CutOf(s, "data", 20, &metapb.CutDisk{BackTo: "two"})...)
	s = With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Size: new(uint64(512)), AllowShrink: true}), LockCmd("new", "two", 2*LockDay))
	EditDisks(s).MarkLost(false, s.Links()...)
	if x := s.Snapshot(s.Disk("new").ID, "two"); !x.Lock.At.Equal(Today.Add(2*LockDay)) || x.Epoch != merge.Into || !s.HasLocks(x.Disk) {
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
		{"on time", LockDay, LockDay, false},
		{"just before", LockDay - time.Millisecond, LockDay, true},
		{"the calendar has jumped ahead", time.Minute, 1000 * LockDay, true},
		{"the calendar has jumped back", time.Minute, -1000 * LockDay, true},
		{"the clock has run fast", LockDay, LockDay - time.Second, true},
		{"the calendar was far ahead when the lock was set", LockDay, -1000 * LockDay, false},
	} {
		s := ElapseAt(t, WithLock(t), c.clock, c.calendar)
		_, err := s.Apply(Dated(c.calendar, meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "two"}))[0])
		if (err != nil) != c.locked || s.ClockNeeded() != c.locked {
			t.Errorf("%s: the deletion returns %v, and ClockNeeded is %t", c.what, err, s.ClockNeeded())
		}
	}
}

// TestClockCountsOnce checks that a step counts once however many nodes measure it, and that the step in progress
// does not count for a new deadline.
func TestClockCountsOnce(t *testing.T) {
	s := WithLock(t)
	s = OnTime(t, s, s.Clock().Advance(time.Hour))
	if s.Clock().Count != 0 || s.Clock().Step != disks.MaxClockStep {
		t.Fatalf("after the first command the clock is %+v", s.Clock())
	}
	other := s.Clock().Advance(time.Second)
	s = With(t, s, LockCmd("data", "one", time.Second))
	s = Reloaded(t, With(t, s, Dated(time.Hour, s.Clock().Advance(time.Second))...))
	Refused(t, s, other, change.ErrStale)
	if got := LockedNames(s, "data"); got != "one two" || s.Clock().Count != disks.MaxClockStep {
		t.Errorf("after one step the count is %v, and the locks are %q", s.Clock().Count, got)
	}
	if got := LockedNames(With(t, s, Dated(time.Hour, s.Clock().Advance(time.Second))...), "data"); got != "two" {
		t.Errorf("after two steps the locks are %q", got)
	}
	afterDowntime := Today.Add(10 * LockDay)
	if got := s.LocksEnd(s.Disk("data").ID, afterDowntime); !got.Equal(afterDowntime.Add(LockDay - disks.MaxClockStep)) {
		t.Errorf("after ten days of downtime the locks are expected to end at %v", got)
	}
}

// TestLockRequests checks the limit of locks, and what cannot be locked.
func TestLockRequests(t *testing.T) {
	s := WithLock(t)
	Refused(t, s, LockCmd("data", "one", 31*LockDay), change.ErrInvalid, "limit of 30d")
	Refused(t, s, meta.Command(&metapb.LockSnapshot{Disk: "data", Name: "one", ForS: 1 << 63}), change.ErrInvalid, "limit of 30d")
	Refused(t, s, LockCmd("data", "one", 0), change.ErrInvalid, "no length")
	Refused(t, s, meta.Command(&metapb.SetLockLimit{LimitS: 1 << 63}), change.ErrInvalid, "3660d")
	Refused(t, AtRelease(s, 3), LockCmd("data", "one", LockDay), change.ErrInvalid, "upgrade")
	Refused(t, AtRelease(s, 3), LockingSchedule(s, time.Hour, LockDay, "data"), change.ErrInvalid, "upgrade")
	Refused(t, With(t, s, CutOf(s, "data", 20, &metapb.CutDisk{Snapshot: "x"}, disks.SourceLabel)...), LockCmd("data", "x", LockDay),
		change.ErrInvalid, "own use")
	Refused(t, withTwin(t), LockCmd("to", "one", LockDay), change.ErrNotYet, "being copied")
	With(t, Reloaded(t, With(t, s, meta.Command(&metapb.SetLockLimit{LimitS: 31 * 86400}))), LockCmd("data", "one", 31*LockDay))
	Refused(t, Reloaded(t, With(t, s, meta.Command(&metapb.SetLockLimit{}))), LockCmd("data", "one", time.Second), change.ErrInvalid, "limit of 0s")
}

// BenchmarkLocks measures a command and a step of the clock in a cluster with 48,000 locked snapshots.
func BenchmarkLocks(b *testing.B) {
	s := withClones(b, 2000, 24)
	n := EditDisks(s)
	n.UnixMs = Today.UnixMilli()
	for _, x := range s.AllSnapshots() {
		n.ExtendLock(x, n.NewDeadline(LockDay), false)
	}
	longer := Dated(0, meta.Command(&metapb.LockSnapshot{Disk: "template", Name: "gold", ForS: 2 * 86400}))[0]
	for name, c := range map[string]*metapb.Command{"lock": longer, "step": Dated(0, s.Clock().Advance(time.Second))[0]} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := s.Apply(c); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
