package meta

import (
	"reflect"
	"testing"

	"petal/cluster/meta/metapb"
)

func storeCmd(name string, locks bool) *metapb.Command {
	return Command((&BackupStore{Name: name, URL: "s3://b", Recipients: []string{"age1"}, Secrets: []byte(name), Locks: locks}).Command(nil))
}

func planCmd(s *State, id byte, store string, lock bool, disks ...string) *metapb.Command {
	key := ID{id}
	return Command(&metapb.BackupPlan{Id: key[:], Store: store, EveryS: 3600, KeepS: 86400, Lock: lock,
		Disks: encodeIDs(mapAll(disks, func(name string) ID { return s.Disk(name).ID }))})
}

func withStores(t *testing.T) *State {
	first := initCmd()
	first.GetInit().Release = Release
	s, err := FirstState(first)
	if err != nil {
		t.Fatal(err)
	}
	return s.with(t, createCmd("a", 4, ""), createCmd("b", 5, ""), storeCmd("near", false), storeCmd("far", true))
}

func countEvents(s *State, code EventCode) (n int) {
	for _, e := range s.Events() {
		if e.Code == code {
			n++
		}
	}
	return n
}

// TestBackupPlans checks the rules for changing plans and stores, and that a plan follows the deletion of its disks.
func TestBackupPlans(t *testing.T) {
	s := withStores(t)
	refused(t, s, storeCmd("near", false), ErrExists)
	refused(t, s, planCmd(s, 1, "nowhere", false, "a"), ErrNotFound, "petal backup store add")
	refused(t, s, planCmd(s, 1, "near", true, "a"), ErrInvalid, "cannot lock")
	s = s.with(t, planCmd(s, 1, "near", false, "a"), planCmd(s, 2, "far", true, "a", "b"))
	refused(t, s, planCmd(s, 3, "far", true, "a"), ErrInUse, "name disk b too")
	refused(t, s, Command(&metapb.RemoveBackupStore{Name: "far"}), ErrInUse, "petal backup delete a --to far")
	refused(t, s, Command(&metapb.Schedule{Name: "backup:far", Disks: encodeIDs([]ID{s.Disk("a").ID}), EveryS: 60, Last: 1}), ErrInvalid, "reserved")
	if all := s.AllSchedules(); len(all) != 2 || s.ScheduleSubject(all[1]) != "backup:far/a" {
		t.Errorf("the schedules are %+v", all)
	}

	s = s.with(t, Command(s.BackupPlanByID(ID{2}).Note(Replicated{Sent: ID{7}}, BackupResult{Bytes: 9})), planCmd(s, 3, "far", false, "b", "a"))
	if x := s.BackupPlanByID(ID{2}); x == nil || x.Lock || x.Sent != (ID{7}) || x.Last.Bytes != 9 || countEvents(s, BackupWeakened) != 1 {
		t.Errorf("a plan that no longer locks must keep its identity and progress, and cause an alert: %+v", x)
	}
	s = s.with(t, Command(&metapb.Reencrypt{Secrets: []*metapb.Reencrypted{{Token: true, Was: []byte("far"), Now: []byte("new")}}}))
	if far, near := s.BackupStoreNamed("far"), s.BackupStoreNamed("near"); string(far.Secrets) != "new" || string(near.Secrets) != "near" {
		t.Errorf("the secrets are %q and %q", far.Secrets, near.Secrets)
	}
	if again, err := decode(s.encode()); err != nil || !reflect.DeepEqual(again.BackupPlans(), s.BackupPlans()) ||
		!reflect.DeepEqual(again.BackupStores(), s.BackupStores()) {
		t.Errorf("the stores and plans do not survive encoding: %v", err)
	}

	s = s.with(t, Command(&metapb.DeleteDisk{Name: "a"}))
	if all := s.BackupPlans(); len(all) != 1 || len(all[0].Disks) != 1 || countEvents(s, BackupPlanRemoved) != 1 {
		t.Errorf("after the deletion of a disk, the plans are %+v", all)
	}
}

// TestDeletionWeakensBackups checks that the deletion of a disk causes an alert if, and only if, its backups are locked.
func TestDeletionWeakensBackups(t *testing.T) {
	s := withStores(t)
	s = s.with(t, planCmd(s, 1, "near", false, "a", "b"), planCmd(s, 2, "far", true, "a", "b"))
	for i, name := range []string{"a", "b"} {
		if s = s.with(t, Command(&metapb.DeleteDisk{Name: name})); countEvents(s, BackupWeakened) != i+1 {
			t.Errorf("after the deletion of disk %s, there are %d alerts", name, countEvents(s, BackupWeakened))
		}
	}
}

// TestBackupLocksAreLimited checks that the limit for locks applies to a new plan with locks, but not to a repeated one.
func TestBackupLocksAreLimited(t *testing.T) {
	s := withStores(t)
	s = s.with(t, planCmd(s, 1, "far", true, "a"), Command(&metapb.SetLockLimit{LimitS: 1}))
	refused(t, s, planCmd(s, 2, "far", true, "b"), ErrInvalid, "petal lock limit")
	s.with(t, planCmd(s, 2, "far", false, "b"), planCmd(s, 3, "far", true, "a"))
}

// TestBackupHoldsSnapshots checks that the base, the snapshot in transit and a request for a full backup cannot be deleted.
func TestBackupHoldsSnapshots(t *testing.T) {
	s := withStores(t)
	s = s.with(t, planCmd(s, 1, "near", false, "a")).clone()
	for i, name := range []string{"old", "base", "sending", "full", "newest"} {
		labels := []string{ScheduleLabel + "backup:near"}
		if name == "full" || name == "old" {
			labels = append(labels, FullBackupLabel)
		}
		if err := s.cutDisk(new(*s.Disk("a")), &metapb.CutDisk{Snapshot: name}, ID{byte(i + 1)}, labels); err != nil {
			t.Fatal(err)
		}
	}
	x := s.BackupPlanByID(ID{1})
	remove := func(name string) *metapb.Command { return Command(&metapb.DeleteSnapshot{Disk: "a", Name: name}) }
	s = s.with(t, Command(x.Note(Replicated{Sent: ID{2}, Sending: ID{3}}, BackupResult{})), remove("old"))
	for _, name := range []string{"base", "sending", "full"} {
		refused(t, s, remove(name), ErrInUse, "petal backup delete a --to near")
	}
	s.with(t, Command(x.Note(Replicated{Sent: ID{5}}, BackupResult{})), remove("base"), remove("sending"), remove("full"))
}

// TestExpiryPause checks that a pause lasts for WeakeningDelay, survives other changes and the merging of plans, and can be ended.
func TestExpiryPause(t *testing.T) {
	s := withStores(t)
	plan := func(id byte, keep uint64, rule metapb.ExpiryRule, disks ...string) *metapb.Command {
		cmd := planCmd(s, id, "near", false, disks...)
		cmd.GetSetBackupPlan().KeepS, cmd.GetSetBackupPlan().Expiry = keep, rule
		return cmd
	}
	const ifShorter = metapb.ExpiryRule_PAUSE_IF_SHORTER
	s = s.with(t, plan(1, 600, ifShorter, "a"), plan(1, 900, ifShorter, "a"), plan(1, 60, metapb.ExpiryRule_EXPIRY_UNCHANGED, "a"),
		plan(2, 600, ifShorter, "b"), plan(2, 60, ifShorter, "b"))
	if !s.BackupPlanByID(ID{1}).ExpiryPaused.IsZero() {
		t.Error("a new plan, a longer time or a command of petal 0.3 has paused the expiry")
	}
	want := s.BackupPlanByID(ID{2}).ExpiryPaused
	if want.length != WeakeningDelay || s.Passed(want, want.At) || !s.ClockNeeded() {
		t.Fatalf("the pause is %+v, and must not end by the calendar alone", want)
	}
	s, err := decode(s.with(t, plan(3, 60, ifShorter, "a", "b")).encode())
	if err != nil || s.BackupPlanByID(ID{1}).ExpiryPaused != want {
		t.Fatalf("the merged plan lacks the pause: %v", err)
	}
	if s = s.with(t, plan(3, 60, metapb.ExpiryRule_RESUME_EXPIRY, "a", "b")); !s.BackupPlanByID(ID{1}).ExpiryPaused.IsZero() {
		t.Error("the pause has not ended")
	}
}

// TestReceivedLoss checks that a snapshot and its disk follow the loss of their source, but keep a loss of this cluster.
func TestReceivedLoss(t *testing.T) {
	s := withStores(t).clone()
	receive := func(name string, ms int64, want bool) {
		t.Helper()
		if err := s.cutDisk(new(*s.Disk("a")), &metapb.CutDisk{Snapshot: name, SourceLostMs: &ms}, ID{name[0]}, nil); err != nil {
			t.Fatal(err)
		}
		again, err := decode(s.encode())
		if err != nil {
			t.Fatal(err)
		}
		if d := again.Disk("a"); d.MayBeOld(0) != want || again.Snapshot(d.ID, name).MayBeOld(0) != want {
			t.Errorf("after snapshot %s, the loss is %+v", name, d.Loss)
		}
	}
	receive("marked", 1000, true)
	receive("cleared", 0, false)
	receive("again", 2000, true)
	s.recordLoss(s.Links()...)
	receive("local", 0, true)
}
