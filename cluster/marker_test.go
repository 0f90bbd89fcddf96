package cluster

import (
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
	"petal/tools/testenv"
)

// TestMarkerFollowsTheLastWrite checks how long an acknowledged write stays indistinguishable from a torn one.
func TestMarkerFollowsTheLastWrite(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, markerFollowsTheLastWrite)
}

func markerFollowsTheLastWrite(t *testing.T) {
	d := newModelled(t, 1, "stripe", placement.ChunkSize, 0)
	for i := range 20 {
		<-time.After(time.Duration(i) * 7 * time.Millisecond) // virtual time, so that the writes meet the timers in many phases
		d.write(0, []int{placement.ChunkSize, placement.BlockSize}[i%2])
		<-time.After(2*brick.MarkerTick + time.Millisecond)
		if !d.nodes[0].brickAt(0).MarkerWritten() {
			t.Fatalf("no marker follows write %d", i)
		}
	}
}
