package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"petal/tools/testenv"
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

// TestLeaseIsRecordedOncePerInterval checks that a lease which is lost and regained does not add periodic writes.
func TestLeaseIsRecordedOncePerInterval(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		var ticks atomic.Int32
		l := &lastLease{base: newMemCluster(t, 2, 1).nodes[0].lastLease.base, leased: func() bool { ticks.Add(1); return true }}
		for _, leased := range []bool{true, false, true} {
			l.record(leased)
		}
		<-time.After(2*lastLeaseEvery + time.Second)
		if got := ticks.Load(); got != 2 {
			t.Errorf("%d timers have fired in two intervals", got)
		}
	})
}
