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
	"petal/tools/testenv"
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
	testenv.PastLoss(t)
	testenv.CI(t)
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
			!slices.ContainsFunc(s.GMaps(), func(g *placement.GMap) bool {
				return slices.ContainsFunc(s.LinksIn(g.ID), func(id placement.LinkID) bool { return !s.FullyRedundant(id) })
			})
	})
	d.holds("data", d.want)
}

// TestNoSwitchToDamagedCopy damages blocks of which the new data has only one copy. The missing copy cannot be rebuilt, so the
// disk must keep its present data.
func TestNoSwitchToDamagedCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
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
		d.keptItsData()
	})
}

// oldData is the size of the data in slowlyCopied. It covers links on each node, and on each pair of nodes.
const oldData = 4 << 20

// slowlyCopied returns a disk with three copies and without scrubs, in a cluster that copies slowly and seals at once.
// Only the beginning of the disk has data.
func slowlyCopied(t *testing.T) *modelled {
	c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) { o.ColdAfter, o.ResyncRate = time.Second, 128<<10 })
	d := emptyModelledIn(c, "mirror3", 3*oldData)
	d.writeRange(0, oldData)
	d.pauseScrubs()
	return d
}

func (d *modelled) writeRange(from, to int) {
	for off := from; off < to; off += modelledCommand {
		d.write(off, min(to-off, modelledCommand))
	}
}

// beginConversion returns when the first pass has its snapshot.
func (d *modelled) beginConversion(scheme string) {
	d.propose(&metapb.CreateDisk{Id: []byte{15: 7}, Name: "new", FromDisk: "data", Copy: true, Replaces: true, WithSnapshots: true, Scheme: scheme, Links: 16})
	d.until("the copy has begun", func(s *meta.State) bool { return s.Disk("new").Copy.At > 0 })
}

// damageOldData damages one block in each chunk of data, wherever the given nodes store it.
func (d *modelled) damageOldData(data []byte, nodes ...int) {
	for off := 0; off < len(data); off += placement.ChunkSize {
		for _, i := range nodes {
			d.flip(d.nodes[i], data[off:][:placement.BlockSize])
		}
	}
	for _, s := range d.nodes {
		s.cache.Clear()
	}
}

// TestNoSwitchToUnnoticedDamage damages the new data during the first pass. No host, scrub or rebuild reads it.
func TestNoSwitchToUnnoticedDamage(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, c := range []struct {
		name, scheme string
		nodes        []int
	}{{"stripe", "stripe", []int{2}}, {"mirror", "mirror", []int{1, 2}}, {"parity", "parity:2+1", []int{1, 2}}, {"snapshot", "stripe", []int{2}}} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := slowlyCopied(t)
				old := slices.Clone(d.want[:oldData])
				if c.name == "snapshot" { // only the snapshot has the blocks that are damaged
					d.snapshot("old")
					d.writeRange(0, oldData)
				} else {
					d.writeRange(oldData, 2*oldData)
				}
				d.beginConversion(c.scheme)
				d.until("most of the first pass is done", func(s *meta.State) bool {
					x := s.Disk("new").Copy
					return x.At >= oldData*3/2 || x.Conversion.Base == "old" && x.At >= oldData/2
				})
				d.damageOldData(old, c.nodes...)
				d.keptItsData()
				if c.name == "snapshot" {
					d.propose(&metapb.CreateDisk{Id: []byte{15: 8}, Name: "clone", FromDisk: "data", FromSnapshot: "old"})
					d.holds("clone", old)
				}
			})
		})
	}
}

// TestVerificationRepairsAndResumes damages one copy of the new data, and restarts a node during the verification. The disk
// must switch to data that survives the loss of another node.
func TestVerificationRepairsAndResumes(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := slowlyCopied(t)
		d.writeRange(oldData, 2*oldData)
		d.beginConversion("mirror")
		d.until("most of the first pass is done", func(s *meta.State) bool { return s.Disk("new").Copy.At >= oldData*3/2 })
		d.damageOldData(d.want[:oldData], 2)
		var left int
		d.until("the verification has begun", func(s *meta.State) bool {
			if left = 0; s.Disk("new") != nil {
				left = len(s.Unverified(s.Disk("new")))
			}
			return left < 16
		})
		if left == 0 {
			t.Fatal("the verification has ended too soon")
		}
		d.die(1)
		d.start(1)
		d.until("the disk has switched", func(s *meta.State) bool {
			if x := s.Disk("new"); x != nil && len(s.Unverified(x)) > left {
				t.Fatal("the restart has undone the verification of a link")
			}
			return s.Disk("data").Family != d.family
		})
		d.die(1)
		d.holds("data", d.want)
	})
}

// TestNoSwitchToLaterDamage damages the new data after its verification, and loses the other copy or another shard. That is
// found by the rebuild, or by a scrub.
func TestNoSwitchToLaterDamage(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, scheme := range []string{"mirror", "parity:2+1"} {
		for _, finder := range []string{"rebuild", "scrub"} {
			t.Run(scheme+"/"+finder, func(t *testing.T) {
				virtual(t, func(t *testing.T) {
					d := slowlyCopied(t)
					d.beginConversion(scheme)
					d.writeRange(oldData, 3*oldData) // the second pass delays the switch
					d.until("the second pass runs", func(s *meta.State) bool { x := s.Disk("new").Copy; return x.Pass == 2 && x.At > oldData })
					if finder == "scrub" {
						d.damageOldData(d.want[:oldData], 1, 2)
						d.propose(&metapb.SetScrub{Now: true})
					} else {
						d.damageOldData(d.want[:oldData], 2)
						d.kill(1)
						d.nodes[1].opt.ResyncRate = 0
						d.startEmpty(1)
					}
					d.keptItsData()
				})
			})
		}
	}
}

// TestNoSwitchAfterLossInMerge deletes a snapshot during the first pass. The merge of its twin marks a damaged block of the new
// data as lost, which the verification cannot tell from a loss of the original.
func TestNoSwitchAfterLossInMerge(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := slowlyCopied(t)
		d.snapshot("parent")
		d.writeRange(0, oldData)
		d.snapshot("child")
		d.takes(3*2*oldData, 0)
		var blocks [][]byte
		for chunk := 0; chunk < oldData/placement.ChunkSize; chunk += 16 { // one chunk in each link
			d.rot(chunk, 1) // a merge copies the blocks of a chunk that has a lost seal, instead of moving them
			blocks = append(blocks, slices.Clone(d.block(chunk, 0)))
		}
		d.writeRange(0, 2*oldData)
		d.beginConversion("stripe")
		d.until("both twins exist", func(s *meta.State) bool {
			x := s.Disk("new").Copy
			return x.Conversion.Base == "child" && x.At > oldData/4
		})
		for _, block := range blocks {
			d.damageOldData(block, 2)
		}
		d.deleteSnapshots("parent")
		d.keptItsData()
	})
}

// TestSwitchWithInheritedLoss checks that a block which the source has lost too does not prevent the switch.
func TestSwitchWithInheritedLoss(t *testing.T) {
	testenv.SlowRace(t)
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
