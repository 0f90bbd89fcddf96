package cluster

import (
	"sync/atomic"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
)

// TestVolumeOfCompletedCopy checks that a volume stays usable if it is opened with the state that completes a copy, before the
// coordinator has applied that state. The volume of the copy job must be closed.
func TestVolumeOfCompletedCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 1, "stripe", 256<<10, 0)
		n, id := d.nodes[0].Node, meta.ID{15: 2}
		var copying atomic.Pointer[meta.State]
		n.Watch(func(s *meta.State) {
			if x := s.DiskByID(id); x != nil && x.Copy != nil {
				copying.Store(s)
			}
		})
		d.snapshot("one")
		d.propose(&metapb.CreateDisk{Id: id[:], Name: "copy", FromDisk: "data", FromSnapshot: "one", Copy: true, Scheme: "stripe"})
		d.until("the copy is complete", func(s *meta.State) bool { return len(s.Copies()) == 0 })

		n.applying.Lock()
		complete := n.State()
		n.coord.Apply(copying.Load())
		ofJob, _ := n.coord.Volume(copying.Load(), id)
		ofHosts, _ := n.coord.Volume(complete, id)
		n.coord.Apply(complete)
		n.applying.Unlock()
		if err := <-volumetest.Write(ofHosts, 0, make([]byte, 4096), false); err != nil {
			t.Errorf("a host cannot write: %v", err)
		}
		if err := <-volumetest.Write(ofJob, 0, make([]byte, 4096), false); err == nil {
			t.Error("the copy job can still write")
		}
	})
}
