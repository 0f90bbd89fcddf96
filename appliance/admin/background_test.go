package admin

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestWaitingWorkIsReported checks that the status lists a merge that waits, and that its events
// ask for attention and are resolved.
func TestWaitingWorkIsReported(t *testing.T) {
	node := loneNode(t)
	propose := func(cmd *metapb.Command) *meta.State {
		t.Helper()
		s, err := node.Propose(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if _, err := node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	lists := func(s *meta.State, want string) {
		t.Helper()
		if got := strings.Join(problemsAt(s, time.Now(), time.Now()), "\n"); !strings.Contains(got, want) {
			t.Errorf("the problems are %q, without %q", got, want)
		}
	}
	const text = "deleted snapshots of disk data keep their space: a block cannot be read"
	seen := health.LastEvent(node.State())
	s := propose(node.State().BeginTrouble(meta.MergeTrouble, "1", text))
	lists(s, text)
	s = propose(s.EndTrouble(meta.MergeTrouble, "1", "deleted snapshots of disk data no longer wait to be merged"))
	if got := health.Events(s, seen); len(got) != 2 || !got[0].Attention || !got[1].Resolved {
		t.Errorf("the events are %+v", got)
	}
}

// TestEventsShowNoToken gives a token as the name of a disk, which is refused with an event.
func TestEventsShowNoToken(t *testing.T) {
	node := loneNode(t)
	token := api.AccessToken{}.String()
	if _, err := node.CreateDisk(meta.WithCaller(t.Context(), "uid 7 on n1"), cluster.DiskSpec{Name: token, Size: 1 << 20, BlockSize: 512}); err == nil {
		t.Fatal("the name is accepted")
	}
	events := health.Events(node.State(), 0)
	at := slices.IndexFunc(events, func(e api.Event) bool { return e.Kind == "refused" })
	if at < 0 || strings.Contains(events[at].Text, token) || events[at].By != "uid 7 on n1" {
		t.Errorf("%+v", events)
	}
}

// problemsAt returns the problems of a node that has a majority and a lease.
func problemsAt(s *meta.State, started, now time.Time) []string {
	return health.Problems(s, health.Facts{Now: now, Started: started, Cluster: api.Cluster{Quorum: true, Lease: true}})
}
