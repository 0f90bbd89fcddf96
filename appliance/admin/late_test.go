package admin

import (
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

// problemsAt returns the problems of a node that has a majority and a lease, each with its code.
func problemsAt(s *meta.State, started, now time.Time) (out []string) {
	for _, c := range health.Problems(s, health.Facts{Now: now, Started: started, Cluster: api.Cluster{Quorum: true, Lease: true}}) {
		out = append(out, health.Tagged(c.Code, c.Message))
	}
	return out
}

// TestLate checks when a replication and a schedule count as late.
func TestLate(t *testing.T) {
	node, ctx := loneNode(t), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	must(nil, err)
	must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "sent"}}, nil))
	sent := node.State().Snapshot(d.ID, "sent")
	must(nil, node.SetReplication(ctx, plans.Replication{Disks: []meta.ID{d.ID}, Names: []string{"data"}, To: []string{"there:1"}, Keep: 1}, "token"))
	must(nil, node.Submit(ctx, node.State().Replication(d.ID).Note(plans.Replicated{Sent: sent.Cut, SentAt: sent.Created})))
	says := func(got []string, want string) {
		t.Helper()
		if text := strings.Join(got, "\n"); !strings.Contains(text, want) || want == "" && text != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	after := func(hours time.Duration) time.Time { return sent.Created.Add(hours * time.Hour) }
	const late = "[replication-late] disk data is not replicated to there:1 in time"

	says(problemsAt(node.State(), after(1000), after(1000)), "") // nothing is promised
	daily := &plans.Schedule{Name: "daily", Disks: []meta.ID{d.ID}, Every: 24 * time.Hour, Keep: plans.Keep{Last: 1}}
	must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "scheduled"}}, []string{disks.ScheduleLabel + "daily"}))
	must(node.Propose(ctx, meta.Command(daily.Command())))
	s := node.State()
	says(problemsAt(s, after(35), after(35)), "")
	says(problemsAt(s, after(37), after(37)), late)
	says(problemsAt(s, after(-37), after(-37)), late)
	says(problemsAt(s, after(0), after(35)), "")
	says(problemsAt(s, after(0), after(37)), "[schedule-late] schedule daily")
	if got := problemsAt(s, after(37), after(37)); len(got) != 1 {
		t.Errorf("a node that has just started reports more than the replication: %q", got)
	}
}

// TestBackupLate checks when a backup counts as late, before and after the first one.
func TestBackupLate(t *testing.T) {
	node, ctx := loneNode(t), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512})
	must(err)
	store := &plans.BackupStore{Name: "far", URL: "/b", Recipients: []string{"age1"}, Secrets: []byte{1}}
	plan := &plans.BackupPlan{Schedule: &plans.Schedule{Disks: []meta.ID{d.ID}, Every: 2 * time.Hour}, Store: "far", KeepFor: time.Hour}
	must(node.Submit(ctx, store.Command(nil)))
	must(node.Submit(ctx, plan.Command()))
	lateAfter := func(hours time.Duration, want bool) {
		t.Helper()
		at := time.Now().Add(hours * time.Hour)
		got := strings.Join(problemsAt(node.State(), at, at), "\n")
		if strings.Contains(got, "[backup-late] disk data is not backed up to store far in time") != want {
			t.Errorf("after %d hours, want late = %v: %q", hours, want, got)
		}
	}
	lateAfter(23, false)
	lateAfter(25, true)

	s, err := node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "sent"}}, nil)
	must(err)
	must(node.Submit(ctx, plan.Note(plans.Replicated{Sent: s.Snapshot(d.ID, "sent").Cut, SentAt: time.Now()}, plans.BackupResult{})))
	lateAfter(2, false)
	lateAfter(4, true)
	lateAfter(-4, true) // the clock was set back
}
