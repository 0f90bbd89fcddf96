package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestTimeScale raises the time scale under verified load while a node is down, and lowers it while the leader
// is killed. Both nodes must start again although their petal.toml has another scale. A node with yet another
// scale must be able to join, and changes without failures must interrupt no node.
func TestTimeScale(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "0.5", "--unsupervised")
	l := d.loadOn(1, 2)
	await := func(node int, what string, ok func(api.TimeScale) bool) {
		t.Helper()
		eventually(t, healLimit, fmt.Sprintf("n%d: %s", node, what), func() bool {
			st, err := d.clientOf(node).Status(t.Context())
			return err == nil && st.Cluster.Lease && ok(*st.Cluster.TimeScale)
		})
		l.flows()
	}
	set := func(scale string, args ...string) (said string) {
		t.Helper()
		eventually(t, healLimit, "the cluster has a leader, and accepts the scale", func() bool {
			o := d.at(1, append([]string{"cluster", "set", "--time-scale", scale}, args...)...)
			said = o.stdout
			return o.status == 0
		})
		return said
	}

	d.play("kill", 3)
	if said := set("1.2"); !strings.Contains(said, "0.5, changing to 1.2; a host that loses a path must wait 6 s") {
		t.Errorf("petal cluster set says %q", said)
	}
	await(2, "the scale has risen", func(x api.TimeScale) bool { return x.Scale == 1.2 })
	d.play("start", 3)
	await(3, "the scale has risen", func(x api.TimeScale) bool { return x.Scale == 1.2 })
	d.awaitHealthy()

	leader := d.leader()
	set("0.8")
	d.play("kill", leader)
	await(leader%3+1, "the scale has fallen", func(x api.TimeScale) bool { return x.Scale == 0.8 })
	d.play("start", leader)
	await(leader, "the scale has fallen", func(x api.TimeScale) bool { return x.Scale == 0.8 })

	joined := d.join(4)
	eventually(t, healLimit, "n4 has a lease", func() bool { // a slow start counts as an outage
		st, err := joined.client().Status(t.Context())
		return err == nil && st.Cluster.Lease
	})
	d.awaitHealthy()
	set("0.8", "--wait")
	events := func() []api.Event {
		list, err := d.client().Events(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		return list
	}
	before := events()
	set("4", "--wait")
	set("1", "--wait")
	for _, e := range events() {
		if e.Number > before[len(before)-1].Number && slices.Contains([]string{"lease.regained", "member.down"}, e.Code) {
			t.Errorf("a change without failures has interrupted a node: %s", e.Text)
		}
	}
	l.flows()
	t.Logf("longest stall %v", stall(l.finish()))
	d.awaitHealthy()
	d.wantWhole(1)
}
