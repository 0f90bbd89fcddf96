package cluster

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

// TestSwitchToRenamedCopy checks that a disk switches to its copy, and not to another disk that has taken the name of the
// copy during the last pass.
func TestSwitchToRenamedCopy(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		const size = 256 << 10 // so small that the first pass is the last
		d := modelledIn(newWithSSD(t, 1, 0).memCluster, "stripe", size)
		d.holdUpDestager(10 * time.Second) // the pass waits for a checkpoint
		d.propose(&metapb.CreateDisk{Id: []byte{15: 7}, Name: "new", FromDisk: "data", Copy: true, Replaces: true, Scheme: "stripe"})
		d.until("the pass begins", func(s *meta.State) bool { return len(s.Snapshots(s.Disk("data").ID)) > 0 })
		d.propose(&metapb.UpdateDisk{Name: "new", Rename: "renamed"})
		d.propose(&metapb.CreateDisk{Id: []byte{15: 8}, Name: "new", Size: size, BlockSize: 512, Scheme: "stripe"})
		d.until("the disk has switched", func(s *meta.State) bool { return s.Disk("data").Family != d.family })
		if d.nodes[0].State().Disk("new") == nil {
			t.Error("the switch has deleted the other disk")
		}
		d.holds("data", d.want)
	})
}
