package appliance

import (
	"strings"
	"testing"
	"time"

	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestWaitingWorkIsReported checks that the status lists a merge that waits, and that its events
// ask for attention and are resolved.
func TestWaitingWorkIsReported(t *testing.T) {
	e, _ := exporting(t)
	propose := func(cmd *metapb.Command) *meta.State {
		t.Helper()
		s, err := e.node.Propose(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if _, err := e.node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	lists := func(s *meta.State, want string) {
		t.Helper()
		if got := strings.Join(problemsAt(s, time.Now(), time.Now()), "\n"); !strings.Contains(got, want) {
			t.Errorf("the problems are %q, without %q", got, want)
		}
	}
	const text = "deleted snapshots of disk data keep their space: a block cannot be read"
	seen := health.LastEvent(e.node.State())
	s := propose(e.node.State().BeginTrouble(meta.FoldTrouble, "1", text))
	lists(s, text)
	s = propose(s.EndTrouble(meta.FoldTrouble, "1", "deleted snapshots of disk data no longer wait to be merged"))
	if got := health.Events(s, seen); len(got) != 2 || !got[0].Attention || !got[1].Resolved {
		t.Errorf("the events are %+v", got)
	}
}
