package cluster

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// labelsOn returns the keys of the labels that a node has for the disk.
func (d *modelled) labelsOn(s *memMachine) (keys []placement.Key) {
	for _, f := range []placement.Family{d.family.DataShards(), d.family.ParityShards()} {
		list, err := s.brickAt(0).List(f, func(c placement.Chunk) placement.Chunk { return c }, placement.Key{}, math.MaxInt)
		d.must(err)
		for _, x := range list {
			if x.Seals.Mask != 0 {
				keys = append(keys, x.Key)
			}
		}
	}
	return keys
}

func (d *modelled) hasLabels(want int) {
	d.t.Helper()
	d.reaches("labels", want, func(s *memMachine) int { return len(d.labelsOn(s)) })
}

// TestOrphanedShards checks that the shards which survive the loss of all members of their link are hidden like an outdated
// copy, and are served after the loss is cleared. The labels of the shards may be older than a merge, or may have been added to
// stripes that had none, like those of petal 0.2. A merge in a degraded link may have replaced newer stripes by older ones. The lost nodes
// are given up, or start with empty drives.
func TestOrphanedShards(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, history := range []string{"merged", "unlabelled", "degraded", "emptied"} {
		t.Run(history, func(t *testing.T) { virtual(t, func(t *testing.T) { orphanedShards(t, history) }) })
	}
}

func orphanedShards(t *testing.T, history string) {
	const size, chunk, k = 8 << 20, placement.ChunkSize, 4
	d := newModelled(t, 5, "parity:4+1", size, 0)
	d.seal()
	d.snapshot("one")
	for c := range size / chunk { // the rest of each chunk is padding in its shard, and must be read from the older epoch
		d.write(c*chunk, chunk/2)
	}
	d.snapshot("two")
	d.takes(0, 2*size*5/4)
	d.hasLabels(2 * size / chunk * 5 / 4)
	switch history {
	case "merged":
		d.propose(&metapb.DeleteSnapshot{Disk: "data", Name: "one"})
		for s := d.nodes[0].State(); s.Snapshot(s.Disk("data").ID, "two").Epoch != 1; s = d.nodes[0].State() {
			<-time.After(time.Millisecond)
		}
	case "degraded":
		for c := range size / chunk { // every other stripe is overwritten completely
			d.write(c*chunk, chunk>>(c/k%2))
		}
		d.snapshot("three")
		d.takes(0, 3*size*5/4)
		d.deleteSnapshots("one")
		d.takes(0, 2*size*5/4) // the first epoch is sealed again, later than the third
	case "unlabelled":
		for _, s := range d.nodes {
			for _, key := range d.labelsOn(s) {
				done := make(chan error, 1)
				r := &brick.Record{Kind: brick.Zero, Key: key, Mask: placement.Full, Done: func(_ *brick.Record, err error) { done <- err }}
				s.brickAt(0).AppendShards([]*brick.Record{r})
				d.must(<-done)
			}
		}
		d.propose(&metapb.SetScrub{Now: true}) // a tally follows
		d.hasLabels(2 * size / chunk * 5 / 4)
	}

	before := d.nodes[0].State()
	g := before.GMap(before.Family(d.family).GMap)
	links := before.LinksIn(g.ID)
	dead := before.LinkNodes(links[slices.IndexFunc(links, func(id placement.LinkID) bool { return !slices.Contains(before.LinkNodes(id), 1) })])
	dead = slices.Sorted(slices.Values(dead))
	d.kill(int(dead[0]) - 1)
	if history == "degraded" {
		d.without(int(dead[0]) - 1)
		d.mergeWithout(int(dead[0]) - 1)
		d.deleteSnapshots("two")
		d.until("the third epoch is merged", func(s *meta.State) bool { return s.Snapshot(s.Disk("data").ID, "three").Epoch == 1 })
		<-time.After(10 * time.Second) // virtual time, in which a tally updates the labels
	}
	d.die(int(dead[1]) - 1)
	d.until("both nodes are down", func(s *meta.State) bool { return len(s.AwaitedBricks()) == 2 })
	if history == "emptied" {
		for _, id := range dead {
			d.startEmpty(int(id) - 1)
		}
	} else {
		d.acceptLoss(dead...)
	}
	d.until("the seals are restored", func(s *meta.State) bool { return s.Family(d.family).Orphaned == placement.Positions{} })
	<-time.After(10 * time.Second) // a tally would delete the shards to which no seal refers

	var orphans []int // chunks that are hidden, and whose shard has survived
	for c := range size / chunk {
		id := g.LinkOf(placement.BucketOf(d.family, placement.Chunk(c)))
		if slices.Equal(slices.Sorted(slices.Values(before.LinkNodes(id))), dead) && !slices.Contains(dead, before.Shards(id).Places[c%k].At.Server) {
			orphans = append(orphans, c)
		}
	}
	if len(orphans) == 0 {
		t.Fatal("no shard is orphaned")
	}
	read := func(c int) volumetest.ReadResult {
		return <-volumetest.Read(d.volume(0, "data"), uint64(c*chunk), chunk)
	}
	for _, c := range orphans {
		if _, medium := errors.AsType[*volume.MediumError](read(c).Err); !medium {
			t.Fatalf("chunk %d is readable, although a lost member may have had a later write", c)
		}
	}
	d.write(orphans[0]*chunk, placement.BlockSize)
	d.clearLoss()
	d.until("the loss is cleared", func(*meta.State) bool { return read(orphans[len(orphans)-1]).Err == nil })
	for _, c := range orphans {
		if r := read(c); r.Err != nil || !bytes.Equal(r.Data, d.want[c*chunk:][:chunk]) {
			t.Fatalf("chunk %d does not hold what was written: %v", c, r.Err)
		}
	}
}

// TestLabelsAreDeleted checks that the labels of a stripe are deleted with its shards.
func TestLabelsAreDeleted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size = 1 << 20
		d := newModelled(t, 3, "parity:2+1", size, 0)
		d.seal()
		d.hasLabels(size / placement.ChunkSize * 3 / 2)
		d.discard(disks.Run{Count: size / 2 / placement.BlockSize})
		d.hasLabels(size / 2 / placement.ChunkSize * 3 / 2)
	})
}
