package plans_test

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestEarlierSnapshotsWait checks the ways in which snapshots come under a policy's retention without a change of that retention.
func TestEarlierSnapshotsWait(t *testing.T) {
	testenv.PastLoss(t)
	before := scheduled(t, scheduled(t, OnTime(t, WithStores(t), policyCmd(hourly("p", "?"))), "a", "policy/p", 1), "a", "policy/p", 2)
	id := before.Disk("a").ID
	short := hourly("p", "?", func(p *plans.Policy) { p.Snapshots.Keep = plans.Keep{Last: 1} })
	now := short.Command()
	now.Now = true
	held := func(s *meta.State, name string) bool { return s.Pins(id).Has(s.Snapshot(id, name), plans.AnyPin) }
	for way, cmds := range map[string][]*metapb.Command{
		"new policy":  {meta.Command(&metapb.RemovePolicy{Name: "p"}), policyCmd(short)},
		"off and on":  {policyCmd(hourly("p", "?", func(p *plans.Policy) { p.Snapshots = plans.Schedule{} })), policyCmd(short)},
		"joins again": {renameCmd("a", "aa"), releaseCmd("p", id), meta.Command(now), renameCmd("aa", "a")},
	} {
		s := scheduled(t, pass(t, OnTime(t, before, cmds...), disks.WeakeningDelay-time.Minute), "a", "policy/p", 3)
		if !held(s, "s1") || held(s, "s3") || countEvents(s, disks.DiskUnprotected) != 1 {
			t.Errorf("%s: not only the earlier snapshots are held, with one alert", way)
		}
		if held(pass(t, s, time.Minute), "s1") || held(OnTime(t, s, meta.Command(now)), "s1") {
			t.Errorf("%s: they are held after the delay, or after a confirmation", way)
		}
	}
}

// TestEarlierSnapshotsWaitWithWrongDate begins the pause while the calendar is behind that of an earlier snapshot.
func TestEarlierSnapshotsWaitWithWrongDate(t *testing.T) {
	testenv.PastLoss(t)
	for _, behind := range []time.Duration{time.Hour, 400 * LockDay} {
		s := scheduled(t, OnTime(t, WithStores(t), policyCmd(hourly("p", "?"))), "a", "policy/p", 1)
		s = With(t, s, Dated(-behind, meta.Command(&metapb.RemovePolicy{Name: "p"}), policyCmd(hourly("p", "?")))...)
		id := s.Disk("a").ID
		held := func(s *meta.State) bool { return s.Pins(id).Has(s.Snapshot(id, "s1"), plans.PinPaused) }
		if !held(s) || !held(pass(t, s, disks.WeakeningDelay-time.Minute)) || held(pass(t, s, disks.WeakeningDelay+time.Minute)) {
			t.Errorf("with a calendar that is %v behind, the snapshot is not held for exactly the delay", behind)
		}
	}
}

func TestReleaseOutlastsTheTrash(t *testing.T) {
	s := OnTime(t, WithStores(t), meta.Command(&metapb.SetTrash{KeepS: 3600}), policyCmd(hourly("p", "*", locking)))
	id := s.Disk("a").ID
	s = OnTime(t, s, DeleteCmd("a"), releaseCmd("p", id))
	s = OnTime(t, s, meta.Command(disks.EmptyTrash(metapb.EmptyTrash_REQUESTED, s.Trash())))
	if s = pass(t, s, disks.WeakeningDelay); s.ExpiringOf(id, "p") != nil {
		t.Error("the backups of the released disk will expire")
	}
}

func TestLongerRetentionReachesDeletedMembers(t *testing.T) {
	testenv.PastLoss(t)
	s := pass(t, OnTime(t, WithStores(t), policyCmd(hourly("p", "*")), DeleteCmd("a")), 8*LockDay)
	s = OnTime(t, s, policyCmd(hourly("p", "*", func(p *plans.Policy) { p.Backups.KeepFor = 100 * LockDay })))
	if s = pass(t, s, 90*LockDay); s.ExpiringBackups()[0].Announced {
		t.Error("the backups expire by the former retention")
	}
}

func TestFormerMemberCanBeDeleted(t *testing.T) {
	s := backedUp(t, OnTime(t, WithStores(t), policyCmd(hourly("p", "*"))), "a", 1)
	OnTime(t, s, meta.Command(&metapb.RemovePolicy{Name: "p"}), DeleteCmd("a"))
}

// TestTemporaryNameIsNoWayOut checks that a disk which hosts can use is protected, whatever its name.
func TestTemporaryNameIsNoWayOut(t *testing.T) {
	const name, target = "x.restore-0123456789ab", "iqn.2026-11.petal:t"
	s := OnTime(t, WithStores(t), policyCmd(hourly("p", "x*")), CreateCmd(name, 9, ""), meta.Command(&metapb.CreateTarget{Name: target}))
	wantGroups(t, s, "")
	wantGroups(t, OnTime(t, s, meta.Command(&metapb.MapLun{Target: target, Disk: name})), name)
}
