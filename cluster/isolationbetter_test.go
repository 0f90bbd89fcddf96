package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"petal/placement"
)

// TestIsolatedOnlyIfAnotherReachesMore checks that a node counts as isolated only while the leader reports that
// another node reaches more, and the unreachable node has a lease. Watchers are notified of exactly these
// changes.
func TestIsolatedOnlyIfAnotherReachesMore(t *testing.T) { virtual(t, isolatedOnlyIfAnotherReachesMore) }

func isolatedOnlyIfAnotherReachesMore(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	n := c.nodes[0].Node
	n.Close(context.Background()) // so that only the test reports leases
	c.nodes[0].Node = nil
	told, all := 0, []placement.NodeID{1, 2}
	n.Isolation.Watch(func() { told++ })
	n.coord.Up(2)
	for _, step := range []struct {
		what   string
		after  time.Duration
		live   []placement.NodeID
		better bool
		want   []string
		told   int
	}{
		{"n2 is reachable", 0, all, true, nil, 0},
		{"n2 is briefly unreachable", n.opt.Times.Lease + n.opt.Times.Renewal, all, true, nil, 0},
		{"no node is better", time.Minute, all, false, nil, 0},
		{"another is better", 0, all, true, []string{"n2"}, 1},
		{"another is still better", time.Minute, all, true, []string{"n2"}, 1},
		{"none is better any more", time.Minute, all, false, nil, 2},
		{"another is better again", time.Minute, all, true, []string{"n2"}, 3},
		{"n2 may be dead", time.Minute, all[:1], true, nil, 4},
	} {
		<-time.After(step.after)
		n.Isolation.leasesChanged(step.live, step.better)
		if got := n.Isolation.From(); !slices.Equal(got, step.want) || told != step.told {
			t.Errorf("%s: cut off from %v, notified %d times; want %v, %d", step.what, got, told, step.want, step.told)
		}
		if step.after == 0 {
			n.coord.Down(2)
		}
	}
	n.opt.Witness = true // a witness has no portals
	n.Isolation.leasesChanged(all, true)
	<-time.After(time.Minute)
	n.Isolation.leasesChanged(all, true)
	if got := n.Isolation.From(); got != nil {
		t.Errorf("a witness is cut off from %v", got)
	}
}
