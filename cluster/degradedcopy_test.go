package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// convertWithout converts the disk while a node is dead, and waits until the copy is ready for the switch but refuses it.
func (d *modelled) convertWithout(node int, scheme string) {
	d.t.Helper()
	d.die(node)
	d.propose(&metapb.CreateDisk{Id: []byte{15: 7}, Name: "new", FromDisk: "data", Copy: true, Replaces: true, Scheme: scheme, Links: 16})
	d.until("the copy waits or has ended", func(s *meta.State) bool {
		return s.Disk("new") == nil || strings.Contains(s.Disk("new").Copy.Waits, "lacks copies or shards")
	})
	if d.nodes[0].State().Disk("data").Family != d.family {
		d.t.Fatal("the disk has switched to data that lacks a copy")
	}
}

// TestSwitchAwaitsRedundancy checks that a disk switches only when its copy has the redundancy of its scheme, and that the
// writes during the wait are copied.
func TestSwitchAwaitsRedundancy(t *testing.T) {
	for _, scheme := range []string{"mirror", "mirror3", "parity:2+1"} {
		t.Run(scheme, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 4, "mirror", 1<<20, time.Hour)
				d.convertWithout(3, scheme)
				d.write(0, 128<<10)
				d.start(3)
				d.until("the disk has switched", func(s *meta.State) bool { return s.Disk("data").Family != d.family })
				d.holds("data", d.want)
			})
		})
	}
}

// TestNoSwitchToDamagedCopy damages a block of which the new data has only one copy. The missing copy cannot be rebuilt, so the
// disk must keep its present data.
func TestNoSwitchToDamagedCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size = 4 << 20
		d := newModelled(t, 3, "mirror3", size, time.Hour)
		d.convertWithout(2, "mirror")
		for chunk := 0; chunk < size/placement.ChunkSize; chunk += 16 { // one block in each link, in the old and the new data
			d.flip(d.nodes[0], d.block(chunk, 0))
		}
		d.nodes[0].cache.Clear()
		d.start(2)
		d.until("the loss in the new data is known", func(s *meta.State) bool { return strings.HasPrefix(lostText(s), "new ") })
		<-time.After(time.Minute) // several attempts, in virtual time
		if s := d.nodes[0].State(); s.Disk("data").Family != d.family {
			t.Fatal("the disk has switched to damaged data")
		}
		d.propose(&metapb.DeleteDisk{Name: "new"})
		d.until("the links are complete", func(s *meta.State) bool {
			return !slices.ContainsFunc(s.GMaps(), func(g *placement.GMap) bool { return !s.FullyRedundant(g.ID) })
		})
		d.holds("data", d.want)
	})
}

// TestSwitchWithInheritedLoss checks that a block which the source has lost too does not prevent the switch.
func TestSwitchWithInheritedLoss(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror3", 1<<20, time.Hour)
		d.takes(3<<20, 0)
		d.rot(0, 0)
		d.propose(&metapb.CreateDisk{Id: []byte{0: 6, 15: 6}, Name: "first", FromDisk: "data", Copy: true, Replaces: true, Scheme: "mirror3"})
		d.until("the block is marked as lost", func(s *meta.State) bool { return s.Disk("first") == nil })
		d.family = d.nodes[0].State().Disk("data").Family
		d.convertWithout(2, "mirror3")
		d.start(2)
		d.until("the disk has switched", func(s *meta.State) bool { return s.Disk("data").Family != d.family })
		d.lacksOnly("data", 0)
	})
}
