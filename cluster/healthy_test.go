package cluster

import "testing"

// TestStandstillEndsTheLease checks that a node stops renewing its lease when its brick has not answered a
// flush for two leases (R5).
func TestStandstillEndsTheLease(t *testing.T) { virtual(t, standstillEndsTheLease) }

func standstillEndsTheLease(t *testing.T) {
	n := newMemoryNode(t, nil).Node
	n.Close(t.Context()) // so that only the test probes the brick
	lease := n.opt.Times.Lease
	for _, c := range []struct {
		since  int64 // age of the flush, in tenths of a lease
		leases bool
	}{{1, true}, {19, true}, {21, false}, {100, false}, {1, true}} {
		n.storage.Load().bricks[0].probed.Store(int64(n.env.Clock.Now()) - c.since*int64(lease)/10)
		if got := n.healthy(); got != c.leases {
			t.Errorf("after %d tenths of a lease: healthy: %t", c.since, got)
		}
	}
}
