package cli

import (
	"bytes"
	"testing"

	"petal/appliance/api"
)

// TestHealthOfSeveralDisks: what holds for several disks is said once, and names them if it does
// not hold for all.
func TestHealthOfSeveralDisks(t *testing.T) {
	bad := func(disk, state string, why ...string) api.Unwell {
		return api.Unwell{Disk: disk, Health: api.Health{State: state, Why: why, Fix: []string{"start n3"}, Risks: []api.Risk{{Node: disk[:1], Percent: 20}}}}
	}
	var got bytes.Buffer
	showHealth(&got, []api.Unwell{bad("a1", "degraded", "n3 is down"), bad("a2", "degraded", "n3 is down", "n4, too"), bad("b", "unavailable", "n3 is down")})
	const want = `disks a1, a2: degraded
disk b: UNAVAILABLE, 0 % served
  why   n3 is down
  why   a2: n4, too
  fix   start n3
  risk  a1, a2: if a fails too, 20 % of the disk is not served
  risk  b: if b fails too, 20 % of the disk is not served
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}
