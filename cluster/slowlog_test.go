package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"petal/cluster/consensus"
	"petal/cluster/meta/change"
	"petal/tools/testenv"
)

// stallLog makes the system drive of a node complete no write for the given virtual time.
func (s *memMachine) stallLog(d time.Duration) { time.AfterFunc(d, s.dirStall.begin()) }

// TestRequestsOutlastSlowLogs stalls the system drives for longer than a lease. The requests of a user must wait for them, within a limit.
// Those of the node itself must not, because hosts may be waiting for their results.
func TestRequestsOutlastSlowLogs(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, requestsOutlastSlowLogs)
}

func requestsOutlastSlowLogs(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	own, user, n := t.Context(), change.WithCaller(t.Context(), "root on n3"), c.nodes[2]
	lease := n.Times().Current().Lease
	stallAll := func(d time.Duration) {
		c.settled()
		for _, m := range c.nodes {
			m.stallLog(d)
		}
	}
	create := func(ctx context.Context, m *memMachine, name string) error {
		_, err := m.CreateDisk(ctx, DiskSpec{Name: name, Size: 1 << 20, BlockSize: 512})
		return err
	}
	failsWithin := func(what string, limit time.Duration, request func() error) {
		began := time.Now()
		if err := request(); !errors.Is(err, change.ErrNoQuorum) || time.Since(began) > limit {
			t.Errorf("%s: %v after %v, want no quorum within %v", what, err, time.Since(began), limit)
		}
	}

	stallAll(5 * time.Second)
	if err := create(user, n, "a"); err != nil {
		t.Fatal("a change:", err)
	}
	c.whole(2)
	stallAll(3 * time.Second)
	if _, err := n.Snapshots().Take(user, []CutDisk{{Disk: "a", Snapshot: "s"}}, nil); err != nil {
		t.Error("a snapshot:", err)
	}

	n.stallLog(6 * time.Second)
	c.must(create(own, c.nodes[0], "b"))
	failsWithin("the node's own Sync", lease, func() error { return n.Sync(own) })
	if err := n.Sync(user); err != nil || n.State().Disk("b") == nil {
		t.Error("Sync:", err)
	}

	n.stallLog(20 * time.Second)
	failsWithin("the node's own change", lease, func() error { return create(own, n, "c") })
	failsWithin("a change during a long stall", consensus.Patience+lease/10, func() error { return create(user, n, "d") })
	failsWithin("Sync during a long stall", consensus.Patience, func() error { return n.Sync(user) })

	c.must(n.Sync(user))
	c.kill(0)
	c.kill(1)
	failsWithin("a change without a majority", lease, func() error { return create(user, n, "e") })
	failsWithin("Sync without a majority", lease, func() error { return n.Sync(user) })
}
