package transfer

import (
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
)

// problemsAt returns the problems of a node that has a majority and a lease.
func problemsAt(s *meta.State, started, now time.Time) []string {
	return health.Problems(s, health.Facts{Now: now, Started: started, Cluster: api.Cluster{Quorum: true, Lease: true}})
}

// TestLateAndFailing follows a replication and a schedule through status and events.
func TestLateAndFailing(t *testing.T) {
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
	must(nil, node.SetReplication(ctx, meta.Replication{Disks: []meta.ID{d.ID}, Names: []string{"data"}, To: []string{"there:1"}, Keep: 1}, "token"))
	must(nil, node.Submit(ctx, node.State().Replication(d.ID).Note(meta.Replicated{Sent: sent.Cut, SentAt: sent.Created})))
	says := func(got []string, want string) {
		t.Helper()
		if text := strings.Join(got, "\n"); !strings.Contains(text, want) || want == "" && text != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	after := func(hours time.Duration) time.Time { return sent.Created.Add(hours * time.Hour) }
	const late = "disk data is not replicated to there:1 in time"

	says(problemsAt(node.State(), after(1000), after(1000)), "") // nothing is promised
	daily := &meta.Schedule{Name: "daily", Disks: []meta.ID{d.ID}, Every: 24 * time.Hour, Keep: meta.Keep{Last: 1}}
	must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: "scheduled"}}, []string{meta.ScheduleLabel + "daily"}))
	must(node.Propose(ctx, meta.Command(daily.Command())))
	s := node.State()
	says(problemsAt(s, after(35), after(35)), "")
	says(problemsAt(s, after(37), after(37)), late)
	says(problemsAt(s, after(-37), after(-37)), late)
	says(problemsAt(s, after(0), after(35)), "")
	says(problemsAt(s, after(0), after(37)), "schedule daily is late")
	if got := problemsAt(s, after(37), after(37)); len(got) != 1 {
		t.Errorf("a node that has just started reports more than the replication: %q", got)
	}

	seen := health.LastEvent(s)
	events := func(want string, err error) {
		t.Helper()
		must(nil, err)
		var got []string
		for _, e := range health.Events(node.State(), seen) {
			if seen = e.Number; e.Attention || e.Resolved {
				got = append(got, map[bool]string{true: "+", false: "-"}[e.Attention]+e.Subject)
			}
		}
		if strings.Join(got, ",") != want {
			t.Errorf("events %q, want %q", got, want)
		}
	}
	var watch lateReplications
	events("", watch.report(ctx, node, after(37)))
	events("+late-replication data", watch.report(ctx, node, after(38)))
	events("", watch.report(ctx, node, after(39)))
	events("-late-replication data", watch.report(ctx, node, after(1)))
	_, err = node.Propose(ctx, s.BeginTrouble(meta.ClockTrouble, "n 1", "the clock of node n 1 differs from the other nodes"))
	events("+clock n 1", err)
	says(problemsAt(node.State(), after(0), after(0)), "the clock of node n 1 differs")
	_, err = node.Propose(ctx, node.State().EndTrouble(meta.ClockTrouble, "n 1", "the clock of node n 1 agrees with the other nodes again"))
	events("-clock n 1", err)
}
