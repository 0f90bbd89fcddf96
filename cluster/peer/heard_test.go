package peer

import (
	"testing"
	"time"

	"petal/placement"
)

// TestHeard checks that an idle peer is always heard, that a partitioned peer is missed within 1.2 s whenever
// the partition starts, and that a peer whose connections close is missed immediately.
func TestHeard(t *testing.T) {
	bubbleOfTwo(t, true, func(_ *fleet, n *pipes, start func(placement.NodeID, uint64) (*Peers, *recorder)) {
		one, r1 := start(1, 10)
		two, _ := start(2, 20)
		r1.want("up")
		for offset := range 7 {
			pass(5 * time.Second)
			for range 100 + offset {
				if pass(37 * time.Millisecond); !one.Heard(2) || !two.Heard(1) {
					t.Fatal("an idle peer is not heard")
				}
			}
			n.setCut(true)
			if pass(500 * time.Millisecond); !one.Heard(2) {
				t.Error("half a second of delay counts as silence")
			}
			if pass(700 * time.Millisecond); one.Heard(2) || two.Heard(1) {
				t.Error("a peer is still heard 1.2 s after the cut")
			}
			n.setCut(false)
		}
		pass(5 * time.Second)
		two.Close()
		if pass(time.Millisecond); one.Heard(2) || one.Heard(3) {
			t.Error("a peer that has ended, or that never was, is heard")
		}
	})
}
