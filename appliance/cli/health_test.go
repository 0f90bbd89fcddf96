package cli

import (
	"bytes"
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestHealthOfSeveralDisks checks that what holds for several disks is printed once, and that disks with different
// fixes stay apart.
func TestHealthOfSeveralDisks(t *testing.T) {
	down := func(node string) api.Condition {
		return api.Condition{Code: "node-down", Message: node + " is down", Fixes: []api.Fix{{Description: "start " + node}}}
	}
	bad := func(disk, state, link string, causes ...api.Condition) api.Unwell {
		part := api.Condition{Code: "disk-unavailable", Subject: api.Subject{Kind: "disk"}, Message: `5% of disk "` + disk + `" is unavailable`,
			Fixes: []api.Fix{{Description: "force " + link, LosesData: true}}}
		return api.Unwell{Disk: disk, Health: api.Health{State: state, Conditions: append(causes, part), Risks: []api.Risk{{Node: disk[:1], Percent: 20}}}}
	}
	var got bytes.Buffer
	showHealth(&got, []api.Unwell{
		bad("a1", "degraded", "1.1", down("n3")), bad("a2", "degraded", "1.1", down("n3"), down("n4")), bad("b", "unknown", "2.1", down("n3")),
	})
	const want = `disks a1 and a2: degraded
disk b: unknown
  why   [node-down] n3 is down
  fix   start n3
  why   [disk-unavailable] 5% of disk "a1" is unavailable (the same applies to disk a2)
  fix   force 1.1 (can lose data)
  why   [node-down] n4 is down (affects disk a2)
  fix   start n4
  why   [disk-unavailable] 5% of disk "b" is unavailable
  fix   force 2.1 (can lose data)
  risk  if a fails too, 20% of the disk becomes unavailable (affects disks a1 and a2)
  risk  if b fails too, 20% of the disk becomes unavailable (affects disk b)
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}

// TestStatusOfAnOlderNode checks that the problems of a node that sends no conditions are shown.
func TestStatusOfAnOlderNode(t *testing.T) {
	var got bytes.Buffer
	showStatus(&got, statusReport{Status: api.Status{Problems: []string{"no lease"},
		Unhealthy: []api.Unwell{{Disk: "d", Health: api.Health{State: "degraded", Why: []string{"n3 is down"}, Fix: []string{"start n3"}}}}}})
	for _, want := range []string{" no lease\n", "why   disk \"d\": n3 is down\n  fix   start n3\n"} {
		if !strings.Contains(got.String(), want) {
			t.Errorf("%q is missing in\n%s", want, &got)
		}
	}
}
