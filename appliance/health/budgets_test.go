package health

import (
	"strings"
	"testing"

	"petal/cluster/meta"
)

func TestSessionsNearLimit(t *testing.T) {
	for room, fix := range map[SessionRoom]string{
		{Count: 899, Max: 1000, Files: 5000}: "",
		{Count: 900, Max: 1000, Files: 5000}: "petal session list",
		{Count: 89, Max: 1000, Files: 100}:   "",
		{Count: 90, Max: 1000, Files: 100}:   "systemctl restart petal",
		{}:                                   "",
	} {
		c := newChecker(&meta.State{}, Facts{Name: "n1", Sessions: room})
		var got []string
		c.checkSessions()
		for _, x := range c.found {
			got = append(got, x.Fixes[0].Command+x.Fixes[0].Suggested)
		}
		if strings.Join(got, ", ") != fix {
			t.Errorf("%+v: the fixes are %q, want %q", room, got, fix)
		}
	}
}

func TestMemoryNearLimit(t *testing.T) {
	for room, want := range map[MemoryRoom]int{
		{Used: 899, Needed: 899, Total: 1000}: 0,
		{Used: 900, Needed: 100, Total: 1000}: 1,
		{Used: 100, Needed: 900, Total: 1000}: 1,
		{Used: 100, Needed: 900}:              0,
	} {
		c := newChecker(&meta.State{}, Facts{Name: "n1", Memory: room})
		if c.checkMemory(); len(c.found) != want {
			t.Errorf("%+v: the conditions are %v", room, c.found)
		}
	}
}
