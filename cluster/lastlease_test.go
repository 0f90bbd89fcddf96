package cluster

import (
	"testing"
	"time"
)

// TestLeasedNoLaterThanTheLease checks that a node that notices the end of its lease an hour late records the
// real end.
func TestLeasedNoLaterThanTheLease(t *testing.T) { virtual(t, leasedNoLaterThanTheLease) }

func leasedNoLaterThanTheLease(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	n := c.nodes[0].Node
	end := n.env.Wall().Add(-time.Hour)
	n.leaseChanged(n.env.Clock.Now()-time.Hour, n.State().Index())
	n.lastLease.write()
	if got, err := readLastLease(n.env.FS); err != nil || got.Sub(end).Abs() > 2*time.Second {
		t.Errorf("%v, %v; want %v", got, err, end)
	}
}
