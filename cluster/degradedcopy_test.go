package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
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

// pauseScrubs keeps the heads from scrubbing for twelve hours, unless a scrub is requested.
func (d *modelled) pauseScrubs() {
	now := uint32(time.Now().Unix() % 86400)
	d.propose(&metapb.SetScrub{Window: &metapb.ScrubWindow{FromS: (now + 12*3600) % 86400, UntilS: (now + 13*3600) % 86400}})
}

// keptItsData waits until the conversion is canceled, and checks that the disk is unchanged and becomes fully redundant.
func (d *modelled) keptItsData() {
	d.t.Helper()
	d.until("the copy is gone", func(s *meta.State) bool { return s.Disk("new") == nil })
	if d.nodes[0].State().Disk("data").Family != d.family {
		d.t.Fatal("the disk has switched to damaged data")
	}
	d.until("the event is logged, and all links are complete", func(s *meta.State) bool {
		return slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Code == "disk.copy-lost" }) &&
			!slices.ContainsFunc(s.GMaps(), func(g *placement.GMap) bool { return !s.FullyRedundant(g.ID) })
	})
	d.holds("data", d.want)
}

// TestNoSwitchToDamagedCopy damages blocks of which the new data has only one copy. The missing copy cannot be rebuilt, so the
// disk must keep its present data, even if the scrub that cancels the conversion comes late.
func TestNoSwitchToDamagedCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size = 4 << 20
		d := newModelled(t, 3, "mirror3", size, time.Hour)
		d.pauseScrubs()
		d.convertWithout(2, "mirror")
		for chunk := 0; chunk < size/placement.ChunkSize; chunk += 16 { // one block in each link, in the old and the new data
			d.flip(d.nodes[0], d.block(chunk, 0))
		}
		d.nodes[0].cache.Clear()
		d.start(2)
		<-time.After(time.Minute) // the rebuild gives up, in virtual time
		d.propose(&metapb.SetScrub{Window: &metapb.ScrubWindow{}})
		d.keptItsData()
	})
}

// TestNoSwitchToDamagedShards damages a data shard of the new data, and loses another shard of its stripe. That is found by
// the rebuild, or by a scrub.
func TestNoSwitchToDamagedShards(t *testing.T) {
	for _, finder := range []string{"rebuild", "scrub"} {
		t.Run(finder, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				const size = 10 << 20
				c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) { o.ColdAfter, o.ResyncRate = time.Second, 96<<10 })
				d := modelledIn(c, "mirror3", size)
				d.pauseScrubs()
				d.propose(&metapb.CreateDisk{Id: []byte{15: 7}, Name: "new", FromDisk: "data", Copy: true, Replaces: true, Scheme: "parity:2+1", Links: 16})
				d.until("half is copied", func(s *meta.State) bool { return s.Disk("new").Copy.At >= size/2 })
				for chunk := range 4 << 20 / placement.ChunkSize { // these links have their data shards on each pair of nodes
					d.flip(d.nodes[2], d.block(chunk, 0))
					if finder == "scrub" {
						d.flip(d.nodes[1], d.block(chunk, 0))
					}
				}
				if finder == "scrub" {
					d.propose(&metapb.SetScrub{Now: true})
				} else {
					d.kill(1)
					d.nodes[1].opt.ResyncRate = 0
					d.startEmpty(1)
				}
				for _, s := range d.nodes {
					s.cache.Clear()
				}
				d.keptItsData()
			})
		})
	}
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
