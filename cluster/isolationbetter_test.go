package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"petal/placement"
)

// A node that does not reach another one is cut off only where a third does, by the
// leader's word; it is so no longer when there is none, or when that other one may
// be dead. Whoever listens hears of each change, and of nothing else.
func TestCutOffWhereThereIsABetter(t *testing.T) { virtual(t, cutOffWhereThereIsABetter) }

func cutOffWhereThereIsABetter(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	n := c.nodes[0].Node
	n.Close(context.Background()) // nobody else tells it anything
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
		{"it is reached", 0, all, true, nil, 0},
		{"for a moment", n.opt.Times.Lease + n.opt.Times.Renewal, all, true, nil, 0},
		{"nobody is better", time.Minute, all, false, nil, 0},
		{"another is better", 0, all, true, []string{"n2"}, 1},
		{"and still is", time.Minute, all, true, []string{"n2"}, 1},
		{"none is better any more", time.Minute, all, false, nil, 2},
		{"one is again", time.Minute, all, true, []string{"n2"}, 3},
		{"it may be dead", time.Minute, all[:1], true, nil, 4},
	} {
		<-time.After(step.after)
		n.Isolation.leasesChanged(step.live, step.better)
		if got := n.Isolation.From(); !slices.Equal(got, step.want) || told != step.told {
			t.Errorf("%s: cut off from %v, told %d times; want %v, %d", step.what, got, told, step.want, step.told)
		}
		if step.after == 0 {
			n.coord.Down(2)
		}
	}
	n.opt.Witness = true // has no portals
	n.Isolation.leasesChanged(all, true)
	<-time.After(time.Minute)
	n.Isolation.leasesChanged(all, true)
	if got := n.Isolation.From(); got != nil {
		t.Errorf("a witness is cut off from %v", got)
	}
}
