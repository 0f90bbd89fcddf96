package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal"
	"petal/tools/testenv"
)

// holdUpDestager flushes the maps of the first node, and then lets the destager of its first brick pause, as a busy hard disk does.
func (d *modelled) holdUpDestager(pause time.Duration) {
	var held atomic.Bool
	d.stop(0)
	usual := d.nodes[0].opt.brick
	d.nodes[0].opt.brick = func(o *brick.Options) {
		usual(o)
		o.OnCheckpoint = func(journal.LSN) {
			if o.Path == "/brick" && !held.Swap(true) {
				<-time.After(pause)
			}
		}
	}
	d.start(0)
	<-d.nodes[0].Ready()
	d.nodes[0].brickAt(0).DropEpoch(d.family, 1000, func(error) {}) // a record that changes no data, and leads to a flush
	d.until("the destager pauses", func(*meta.State) bool { return held.Load() })
}

// TestLostJournalKeepsOldWrites loses the journal of the only copy just after background work has rewritten old data.
func TestLostJournalKeepsOldWrites(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, c := range map[string]struct {
		nodes int
		work  func(*modelled)
	}{
		"merge": {1, func(d *modelled) {
			d.deleteSnapshots("one")
			d.until("the merge is complete", func(s *meta.State) bool { return len(s.Merges(s.Family(d.family))) == 0 })
		}},
		"drain": {3, func(d *modelled) {
			d.drain("n2", true)
			d.until("the node is empty", func(s *meta.State) bool { return len(s.PartsOf(2)) == 0 })
		}},
		"conversion": {1, func(d *modelled) {
			d.propose(&metapb.CreateDisk{Id: slices.Repeat([]byte{7}, 16), Name: "new", FromDisk: "data", Copy: true, Replaces: true, Scheme: "stripe"})
			d.until("the disk has switched", func(s *meta.State) bool { return len(s.Copies()) == 0 })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				ssd := newWithSSD(t, c.nodes, 0)
				d := modelledIn(ssd.memCluster, "stripe", modelledLinks<<20)
				d.snapshot("one")
				d.write(0, len(d.want))
				d.snapshot("two")
				d.holdUpDestager(20 * time.Second)
				c.work(d)
				ssd.crashWithoutSSD()
				d.holds("data", d.want)
			})
		})
	}
}

// TestLostJournalKeepsSalvagedBlocks loses the journal just after a salvage, which lets the older copy be released.
func TestLostJournalKeepsSalvagedBlocks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		ssd := newWithSSD(t, 3, 0)
		d := &flaky{modelled: ssd.flushedDisk("stripe")}
		d.propose(&metapb.Rebalance{Off: true})
		d.giveUpAndReturn(d.nodes[1])
		d.holdUpDestager(20 * time.Second)
		d.beginSalvage()
		d.salvageEnds()
		ssd.crashWithoutSSD()
		d.holds("data", d.want)
	})
}

// crashWithoutSSD cuts the power of the first node, and starts it without its journal.
func (c *withSSD) crashWithoutSSD() {
	maps := c.nodes[0].maps.CrashClone(pebblefs.CrashCloneCfg{}) // kill would let the brick flush its map
	c.kill(0)
	c.nodes[0].maps = maps
	c.openWithoutSSD()
}
