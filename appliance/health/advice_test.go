package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// TestMaintenanceCountsAsOff puts one node after the other into maintenance.
func TestMaintenanceCountsAsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		agree(start(1), join("n2"), start(2), join("n3"), start(3), join("n4"), start(4), create("two", 1, "mirror"), create("three", 2, "mirror3"))
		for _, x := range []struct {
			node, stops, status string
		}{
			{"n3", "", "node n3 is in maintenance, and is running"},
			{"n2", "two", "while it is off together with n2 (also in maintenance), hosts cannot use disk two"},
			{"n4", "three two", "hosts cannot use disks three and two"},
		} {
			s := agree(meta.Command(&metapb.Maintain{Name: x.node}))
			if m := OfMaintenance(s, s.NodeByName(x.node)); strings.Join(m.Stops, " ") != x.stops {
				t.Errorf("with %s in maintenance: %+v, want %q", x.node, m, x.stops)
			}
			if text := fmt.Sprint(Members(s, Facts{Self: 1})); !strings.Contains(text, x.status) {
				t.Errorf("want %q in: %s", x.status, text)
			}
		}
	})
	votes := []voteView{{name: "n1"}, {name: "n2"}, {name: "n3", maintenance: true}}
	if got := needed(votes); !slices.Equal(got, []string{"n1", "n2"}) {
		t.Errorf("with n3 in maintenance, the needed voters are %v", got)
	}
	if votes[1].maintenance = true; !stopsWithout(votes, "n4") {
		t.Error("the cluster is said to keep its quorum while two of three voters are off")
	}
}

// TestPlannedAbsenceIsNoFailure checks that nothing advises checking, replacing or giving up a node that is off on purpose,
// and that this advice appears when the maintenance ends.
func TestPlannedAbsenceIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		maintain := func(name string, off bool) *metapb.Command {
			return meta.Command(&metapb.Maintain{Name: name, Off: off})
		}
		expect := func(s *meta.State, f Facts, failure bool, want string) {
			t.Helper()
			s = s.ApplyConf(s.Term(), s.Index()+1, layout.Conf{Voters: []placement.NodeID{1, 2, 3}}, nil)
			all := slices.Concat(Problems(s, f), Members(s, f))
			for _, d := range Unwell(s, f.Cluster.Quorum) {
				all = append(all, d.Health.Conditions...)
			}
			text := fmt.Sprint(all)
			if regexp.MustCompile("check the machine|replace|can lose data|add a node").MatchString(text) != failure || !strings.Contains(text, want) {
				t.Errorf("want %q, and advice for a failure: %t\n%s", want, failure, text)
			}
		}
		agree(start(1), join("n2"), start(2), join("n3"), start(3), create("one", 1, "stripe"), create("three", 2, "mirror3"))
		well, first := Facts{Self: 1, Cluster: working}, Facts{Self: 1, Silent: []placement.NodeID{2, 3}}
		expect(agree(maintain("n3", false), meta.Command(&metapb.Reconfigure{Down: []uint32{3}})), well, false, "`systemctl start petal` (run on n3)")
		expect(agree(maintain("n2", false)), first, true, "cluster recover")
		expect(agree(maintain("n1", false)), first, false, "this node waits for n2 and n3")
		expect(agree(), well, false, "petal node maintenance all off")
		expect(agree(maintain("n3", true)), well, true, "--replace n3")
	})
}

// TestFirstNodeAfterPowerFailure checks that a node advises no recovery while the others may still be booting.
func TestFirstNodeAfterPowerFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := agreeing(t)(start(1), join("n2"), start(2), join("n3"), start(3))
		s = s.ApplyConf(s.Term(), s.Index()+1, layout.Conf{Voters: []placement.NodeID{1, 2, 3}}, nil)
		for _, c := range []struct {
			waiting bool
			up      time.Duration
			want    string
		}{{true, time.Minute, "wait for the other nodes"}, {true, 5 * time.Minute, "cluster recover"}, {false, time.Minute, "cluster recover"}} {
			f := Facts{Self: 1, Silent: []placement.NodeID{2, 3}, Waiting: c.waiting, Started: time.Now().Add(-c.up), Now: time.Now(), Replace: 5 * time.Minute}
			if text := fmt.Sprint(Problems(s, f)); !strings.Contains(text, c.want) || strings.Contains(text, "--accept-loss") != (c.want == "cluster recover") {
				t.Errorf("%+v: %s", c, text)
			}
		}
	})
}

// TestPrintedDeletionsWork loses a brick under snapshots that are locked, needed by a backup plan, or neither. Every printed
// command must be accepted, and the locked snapshots must be explained.
func TestPrintedDeletionsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		s := agree(start(1), join("n2"), start(2), create("one", 1, "stripe"))
		disk, plan := s.Disk("one").ID, meta.ID{9}
		for i, name := range []string{"locked", "based", "free"} {
			cut := &metapb.Cut{Cut: append(make([]byte, 15), byte(i+1)), Disks: []*metapb.CutDisk{{Disk: disk[:], Snapshot: name}},
				Versions: []*metapb.GMapVersions{{Gmap: s.GMaps()[0].ID, Sum: s.Versions(s.GMaps()[0].ID)}}}
			s = agree(meta.Command(&metapb.Hold{Cut: cut.Cut, Disks: [][]byte{disk[:]}}), meta.Command(cut))
		}
		s = agree(meta.Command(&metapb.LockSnapshot{Disk: "one", Name: "locked", ForS: 3600}),
			meta.Command((&plans.BackupStore{Name: "nas", URL: "s3://b", Recipients: []string{"age1"}, Secrets: []byte("x")}).Command(nil)),
			meta.Command(&metapb.BackupPlan{Id: plan[:], Store: "nas", EveryS: 3600, KeepS: 86400, Disks: [][]byte{disk[:]}}))
		agree(meta.Command(s.BackupPlanByID(plan).Note(plans.Replicated{Sent: s.Snapshot(disk, "based").Cut}, plans.BackupResult{})))
		s = agree(meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: 1}), meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 2}})))
		var fixes []api.Fix
		for _, c := range Problems(s, Facts{Self: 1, Cluster: working, Lost: Lost(s)}) {
			fixes = union(fixes, c.Fixes)
		}
		for _, f := range fixes {
			for command := range strings.SplitSeq(strings.ReplaceAll(f.Command, "; ", " && "), " && ") {
				if words := strings.Fields(command); strings.HasPrefix(command, "petal backup plan delete") {
					s = agree(meta.Command(&metapb.RemoveBackupPlan{Id: plan[:]}))
				} else if strings.HasPrefix(command, "petal snapshot delete") {
					for _, name := range words[3:] {
						s = agree(meta.Command(&metapb.DeleteSnapshot{Disk: "one", Name: strings.TrimPrefix(name, "one@")}))
					}
				}
			}
		}
		if !strings.Contains(fmt.Sprint(fixes), "`petal backup plan set one --store nas --every 1h --keep 24h`") {
			t.Errorf("the fixes do not say how to restore the plan: %v", fixes)
		}
		if !strings.Contains(fmt.Sprint(fixes), "replaces snapshot one@based: `petal backup now one --store nas`") {
			t.Errorf("the fixes do not say how to keep the plan: %v", fixes)
		}
		if left := s.Snapshots(s.Disk("one").ID); len(left) != 1 || !strings.Contains(fmt.Sprint(fixes), "one@locked can be deleted only after") {
			t.Errorf("%d snapshots are left after the fixes %v", len(left), fixes)
		}
	})
}

// TestNoBackupNowForReplicas checks that the advice for a plan of replicas avoids `petal backup now`, which refuses such a plan.
func TestNoBackupNowForReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		replica := create("one", 1, "stripe")
		replica.GetCreateDisk().Replica = true
		s := agree(start(1), replica)
		disk := s.Disk("one").ID
		plan := &plans.BackupPlan{Store: "nas", Schedule: &plans.Schedule{Disks: []meta.ID{disk}}}
		if got := backupCommand(s, plan, &disks.Snapshot{Disk: disk}, " --full"); got != "petal backup plan list" {
			t.Errorf("the command is %q", got)
		}
	})
}

// TestLastWritesAreNotCalledLost checks what the status says after a brick with the only copy has lost its journal.
func TestLastWritesAreNotCalledLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		s := agree(start(1), create("one", 1, "stripe"))
		note := change.Note(change.JournalLoss, change.AboutNode(1), "test")
		note.GetNote().Lost, note.GetNote().LastWrites = []*metapb.SeenLink{{Gmap: s.Links()[0].GMap}}, true
		status := func(s *meta.State) string {
			return fmt.Sprint(Problems(s, Facts{Self: 1, Cluster: working}), NewDisks(s, true).Of(s.Disk("one")).Conditions)
		}
		text := status(agree(note))
		if strings.Contains(text, "permanently") || strings.Contains(text, "delete") || strings.Contains(text, "%") ||
			!strings.Contains(text, "may lack the last writes") || !strings.Contains(text, "fsck") {
			t.Errorf("after the loss of a journal: %s", text)
		}
		note = change.Note(change.JournalLoss, change.AboutNode(1), "test")
		note.GetNote().Lost = []*metapb.SeenLink{{Gmap: s.Links()[0].GMap}}
		if text := status(agree(note)); !strings.Contains(text, "permanently lost") {
			t.Errorf("after a larger loss: %s", text)
		}
	})
}
