package plans_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

func trashCmd(name string) *metapb.Command {
	return meta.Command(&metapb.DeleteDisk{Name: name, Snapshots: true, Trash: metapb.TrashRule_TRASH_KEEP})
}

func untrashCmd(s *meta.State, name, as string) *metapb.Command {
	d, _ := s.FindInTrash(name)
	return meta.Command(&metapb.RestoreTrash{Entry: uint64(d.Trash.Number), Name: as})
}

func idsOf(s *meta.State, names ...string) []meta.ID {
	return conv.Map(names, func(name string) meta.ID { return s.Disk(name).ID })
}

func nightlyCmd(s *meta.State, keep int, names ...string) *metapb.Command {
	return meta.Command((&plans.Schedule{Name: "nightly", Disks: idsOf(s, names...), Every: LockDay, Keep: plans.Keep{Last: keep}}).Command())
}

func replicateCmd(s *meta.State, names ...string) *metapb.Command {
	replicas := conv.Map(names, func(name string) string { return "far-" + name })
	x := plans.Replication{Disks: idsOf(s, names...), Names: replicas, To: []string{"there"}, Token: []byte("token"), Every: time.Hour, Keep: 9}
	return meta.Command(x.Command())
}

// withAllPlans returns a state with a trash, in which the disks a and b share a schedule, a backup plan and a replication.
func withAllPlans(t *testing.T) *meta.State {
	s := WithStores(t)
	return With(t, s, meta.Command(&metapb.SetTrash{KeepS: 3600}), nightlyCmd(s, 9, "a", "b"), planCmd(s, 1, "far", true, "a", "b"), replicateCmd(s, "a", "b"))
}

// describePlans lists the settings and the disks of all plans, without the order of the disks.
func describePlans(s *meta.State) string {
	var lines []string
	add := func(ids []meta.ID, settings ...any) {
		names := conv.Map(ids, func(id meta.ID) string { return s.DiskByID(id).Name })
		lines = append(lines, fmt.Sprintln(slices.Sorted(slices.Values(names)), settings))
	}
	for _, x := range s.Schedules() {
		add(x.Disks, x.Name, x.Every, x.Keep)
	}
	for _, x := range s.BackupPlans() {
		add(x.Disks, x.ID, x.Store, x.Every, x.KeepFor, x.Lock)
	}
	for _, x := range s.Replications() {
		replicas := map[string]string{}
		for i, id := range x.Disks {
			replicas[s.DiskByID(id).Name] = x.Names[i]
		}
		add(x.Disks, replicas, x.To, string(x.Token), x.Every, x.Keep)
	}
	return strings.Join(lines, "")
}

// TestPlansReturnFromTheTrash deletes and restores disks in any order. Once all are back, so are their plans.
func TestPlansReturnFromTheTrash(t *testing.T) {
	testenv.PastLoss(t)
	first := With(t, withAllPlans(t), CreateCmd("c", 6, ""))
	first = With(t, first, nightlyCmd(first, 9, "a", "b", "c"), replicateCmd(first, "c", "a", "b"), planCmd(first, 2, "near", false, "c"))
	rapid.Check(t, func(t *rapid.T) {
		s, all := first, []string{"a", "b", "c"}
		for _, name := range rapid.SliceOf(rapid.SampledFrom(all)).Draw(t, "disks") {
			if s.Disk(name) != nil {
				s = Must(t, s, trashCmd(name))
			} else {
				s = Must(t, s, untrashCmd(s, name, name))
			}
			s = Reread(t, s)
		}
		for _, name := range all {
			if s.Disk(name) == nil {
				s = Must(t, s, untrashCmd(s, name, name))
			}
		}
		if got, want := describePlans(s), describePlans(first); got != want || len(Encode(s).FormerPlans) > 0 {
			t.Fatalf("the plans are\n%swant\n%sthe records are %v", got, want, Encode(s).FormerPlans)
		}
	})
}

// TestDeletedPlansStayDeleted checks that a disk does not recreate a plan that an administrator has deleted, and that the
// records end with its entry.
func TestDeletedPlansStayDeleted(t *testing.T) {
	s := With(t, withAllPlans(t), trashCmd("a"))
	if left := Encode(With(t, s, meta.Command(disks.EmptyTrash(metapb.EmptyTrash_REQUESTED, s.Trash())))).FormerPlans; len(left) > 0 {
		t.Errorf("the empty trash has the records %v", left)
	}
	s = With(t, s, meta.Command(&metapb.RemoveSchedule{Name: "nightly"}), meta.Command(&metapb.RemoveBackupPlan{Id: new(meta.ID{1})[:]}),
		meta.Command(&metapb.RemoveReplication{Disk: s.Disk("b").ID[:]}), untrashCmd(s, "a", "a"))
	if got := describePlans(s); got != "" {
		t.Errorf("the plans are\n%s", got)
	}
}

// TestPlansThatCannotReturn checks that the disk returns all the same, and that each missing plan alerts.
func TestPlansThatCannotReturn(t *testing.T) {
	s := With(t, withAllPlans(t), trashCmd("a"), trashCmd("b"), meta.Command(&metapb.RemoveBackupStore{Name: "far"}), CreateCmd("a", 6, ""))
	s = With(t, s, replicateCmd(s, "a"))
	alerts := countEvents(s, plans.ProtectionReduced)
	s = With(t, s, untrashCmd(s, "a", "old"))
	if got := countEvents(s, plans.ProtectionReduced) - alerts; got != 2 || len(s.Schedules()) != 1 || s.Replication(s.Disk("old").ID) != nil {
		t.Errorf("%d alerts, and the plans\n%s", got, describePlans(s))
	}
}

// TestReturnedDiskKeepsItsDestination checks that whoever redirects the rest of a replication does not get the data of an absent disk.
func TestReturnedDiskKeepsItsDestination(t *testing.T) {
	s := With(t, withAllPlans(t), trashCmd("a"))
	redirect := replicateCmd(s, "b")
	redirect.GetSetReplication().To = []string{"elsewhere", "there"}
	s = With(t, s, redirect)
	for _, s := range []*meta.State{s, With(t, s, trashCmd("b"))} {
		s = With(t, s, untrashCmd(s, "a", "a"))
		if x := s.Replication(s.Disk("a").ID); !slices.Equal(x.To, []string{"there"}) {
			t.Errorf("the disk is replicated to %v", x.To)
		}
	}
}

// TestShorterRetentionWaitsForReturnedDisk checks that a new schedule of the same name does not delete the disk's snapshots at once.
func TestShorterRetentionWaitsForReturnedDisk(t *testing.T) {
	s := With(t, withAllPlans(t), trashCmd("a"), trashCmd("b"), CreateCmd("c", 6, ""))
	s = OnTime(t, s, nightlyCmd(s, 2, "c"), untrashCmd(s, "a", "a"))
	if x := s.NamedSchedule("nightly"); x.Keep.Last != 9 || len(x.Disks) != 2 {
		t.Errorf("after the restore: %+v", x)
	}
	s = elapse(t, OnTime(t, s, untrashCmd(s, "b", "b")), disks.WeakeningDelay)
	if x := s.NamedSchedule("nightly"); x.Keep.Last != 2 || len(x.Disks) != 3 {
		t.Errorf("after the delay: %+v", x)
	}
}

// TestReturnToWeakerPlan checks that a disk alerts if its replication has become rarer meanwhile, and that its replica's
// snapshots are counted before a shorter retention applies.
func TestReturnToWeakerPlan(t *testing.T) {
	s := With(t, withAllPlans(t), trashCmd("a"))
	x := *s.Replication(s.Disk("b").ID)
	x.Every, x.Keep = 2*time.Hour, 2
	s = elapse(t, OnTime(t, s, meta.Command(x.Command())), disks.WeakeningDelay)
	alerts := countEvents(s, plans.ProtectionReduced)
	s = OnTime(t, s, untrashCmd(s, "a", "a"))
	if got, now := countEvents(s, plans.ProtectionReduced)-alerts, s.Replication(s.Disk("a").ID); got != 1 || !now.Uncounted {
		t.Errorf("%d alerts, and the replication is %+v", got, now)
	}
}

// TestReturnedDiskKeepsItsBase checks that the last snapshot that a disk shares with its replica stays, although the
// replication has advanced without the disk.
func TestReturnedDiskKeepsItsBase(t *testing.T) {
	sent := func(s *meta.State, cut byte, names ...string) *meta.State {
		id := meta.ID{15: cut}
		for i, name := range names {
			s = MustCut(t, s, name, &metapb.CutDisk{Snapshot: fmt.Sprint("s", cut), OfCut: id[:]}, 10*cut+byte(i))
		}
		return With(t, s, meta.Command(s.Replication(s.Disk("b").ID).Note(plans.Replicated{Sent: id})))
	}
	s := sent(With(t, sent(withAllPlans(t), 1, "a", "b"), trashCmd("a")), 2, "b")
	s = Reread(t, With(t, s, untrashCmd(s, "a", "a")))
	deleteBase := meta.Command(&metapb.DeleteSnapshot{Disk: "a", Name: "s1"})
	Refused(t, sent(s, 3, "b"), deleteBase, change.ErrInUse, "needs it as the base")
	With(t, sent(s, 3, "a", "b"), deleteBase)
}

// TestFormerReplicationIsReencrypted checks that a change of the cluster's key includes the token of a disk in the trash.
func TestFormerReplicationIsReencrypted(t *testing.T) {
	reencrypt := meta.Command(&metapb.Reencrypt{Secrets: []*metapb.Reencrypted{{Token: true, Was: []byte("token"), Now: []byte("new")}}})
	s := With(t, withAllPlans(t), trashCmd("a"), trashCmd("b"), reencrypt)
	if got := With(t, s, untrashCmd(s, "a", "a")).Replications()[0].Token; string(got) != "new" {
		t.Errorf("the token is %q", got)
	}
}
