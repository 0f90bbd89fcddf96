package cluster

import (
	"strings"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/meta"
	"petal/journal/record"
	"petal/placement"
	"petal/tools/testenv"
)

// TestCorruptMovesKeepOldWrites corrupts the moves of a merge in a brick's own journal, before they are in the map. The loss
// must be recorded, and the merge must start over, because the child still has all its blocks.
func TestCorruptMovesKeepOldWrites(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		d := modelledIn(newMemCluster(t, 1, 1), "stripe", 1<<20)
		n := d.nodes[0]
		d.snapshot("one")
		d.write(0, len(d.want))
		d.snapshot("two")
		d.holdUpDestager(20 * time.Second)
		var before, after uint64
		d.eachGroup(func(v record.View) { before = max(before, v.First()) })
		d.deleteSnapshots("one")
		d.until("all chunks are moved", func(*meta.State) bool {
			return int(n.brickAt(0).Stats().PendingMoves) == len(d.want)/placement.ChunkSize
		})
		<-time.After(2 * time.Second) // virtual time, in which the merge must not end
		d.eachGroup(func(v record.View) { after = max(after, v.First()) })
		d.write(0, placement.BlockSize) // its group proves that the moves were durable

		maps := n.maps.CrashClone(pebblefs.CrashCloneCfg{}) // kill would let the brick flush its map
		d.kill(0)
		d.eachGroup(func(v record.View) {
			if before < v.First() && v.First() <= after {
				v[17] ^= 1
			}
		})
		n.maps, n.opt.AcceptLoss = maps, true
		d.start(0)
		d.until("the loss is recorded", func(s *meta.State) bool { return s.Disk("data").LastWrites })
		d.until("the merge is complete", func(s *meta.State) bool { return len(s.Merges(s.Family(d.family))) == 0 })
		d.holds("data", d.want)
	})
}

// eachGroup calls f with the header of each group in the journal of the first node. f may change the header.
func (c *memCluster) eachGroup(f func(record.View)) {
	disk := c.nodes[0].disk
	for _, name := range disk.Files() {
		for at := int64(0); at < 1<<20 && strings.HasSuffix(name, ".seg"); at += placement.BlockSize {
			if err := disk.Damage(name, at, func(p []byte) {
				if string(p[:8]) == "petalgrp" {
					f(record.View(p))
				}
			}, record.HeaderSize); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}
