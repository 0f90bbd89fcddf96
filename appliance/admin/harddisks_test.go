package admin

import (
	"testing"

	"petal/appliance/api"
	"petal/placement"
)

func TestRenamedClassKeepsHardDisks(t *testing.T) {
	a, from := loneService(t), placement.Class("")
	for _, step := range []struct {
		to   placement.Class
		want bool
	}{{"slow", false}, {"hdd", true}, {"archive", true}, {"", true}, {"ssd", false}, {"archive", false}} {
		if err := (classes{a}).RenameClass(t.Context(), from.String(), api.ClassChoice{Class: step.to.String()}); err != nil {
			t.Fatal(err)
		}
		if got := a.node.State().HardDisks(step.to); got != step.want {
			t.Errorf("after renaming %s to %s, HardDisks is %v", from, step.to, got)
		}
		from = step.to
	}
}
