package metatest

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// LockDay is the usual length of a lock in tests.
const LockDay = 24 * time.Hour

// Today is the date at which the tests of locks begin.
var Today = time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)

// Dated gives commands the calendar time that is d after Today.
func Dated(d time.Duration, cmds ...*metapb.Command) []*metapb.Command {
	for _, c := range cmds {
		c.UnixMs = Today.Add(d).UnixMilli()
	}
	return cmds
}

// OnTime applies commands at the calendar time that matches the clock of s.
func OnTime(t *testing.T, s *meta.State, cmds ...*metapb.Command) *meta.State {
	t.Helper()
	return With(t, s, Dated(s.Clock().Count, cmds...)...)
}

// ElapseAt is like elapse, but the calendar then shows the given time after Today.
func ElapseAt(t *testing.T, s *meta.State, d, calendar time.Duration) *meta.State {
	t.Helper()
	s = Clone(s)
	Alter(s, func(p *metapb.Snapshot) {
		p.State.Clock = cmp.Or(p.State.Clock, &metapb.Clock{})
		p.State.Clock.StepMs += d.Milliseconds()
	})
	return With(t, s, Dated(calendar, s.Clock().Advance(0))...)
}

// LockCmd locks a snapshot for the time d, beginning Today.
func LockCmd(disk, name string, d time.Duration) *metapb.Command {
	return Dated(0, meta.Command(&metapb.LockSnapshot{Disk: disk, Name: name, ForS: uint64(d / time.Second)}))[0]
}

// WithLock returns a state in which the mirror "data" has the snapshots one, two and three. The second is locked
// for a day.
func WithLock(t *testing.T) *meta.State {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	for i, name := range []string{"one", "two", "three"} {
		s = OnTime(t, s, CutOf(s, "data", byte(11+i), &metapb.CutDisk{Snapshot: name})...)
	}
	return With(t, s, LockCmd("data", "two", LockDay))
}

// Reloaded returns the state after encoding and decoding.
func Reloaded(t *testing.T, s *meta.State) *meta.State {
	t.Helper()
	again, err := Decode(Encode(s))
	if err != nil || !slices.Equal(conv.Map(again.AllLockedSnapshots(), lockOf), conv.Map(s.AllLockedSnapshots(), lockOf)) || again.Clock() != s.Clock() {
		t.Fatalf("the locks do not survive a restart: %v", err)
	}
	return again
}

func lockOf(x *disks.Snapshot) disks.Deadline { return x.Lock }

// LockedNames lists the locked snapshots of a disk.
func LockedNames(s *meta.State, disk string) string {
	return strings.Join(conv.Map(s.LockedSnapshots(s.Disk(disk).ID), func(x *disks.Snapshot) string { return x.Name }), " ")
}

// LockingSchedule sets the schedule "plan", which locks its snapshots.
func LockingSchedule(s *meta.State, every, lock time.Duration, disks ...string) *metapb.Command {
	x := plans.Schedule{Name: "plan", Every: every, Lock: lock, Keep: plans.Keep{Last: 1},
		Disks: conv.Map(disks, func(name string) meta.ID { return s.Disk(name).ID })}
	return meta.Command(x.Command())
}
