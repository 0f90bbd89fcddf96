package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLongSteps checks that sealing, scrubbing and moving shards send the drives long requests, except on a node that
// serves hosts. That node refuses the long runs of the other heads, which must then continue with short ones.
func TestLongSteps(t *testing.T) {
	testenv.SlowRace(t)
	t.Run("idle", func(t *testing.T) { virtual(t, func(t *testing.T) { longSteps(t, 4, nil) }) })
	t.Run("hosts on one node", func(t *testing.T) { virtual(t, func(t *testing.T) { longSteps(t, 4, copyToRead) }) })
	t.Run("hosts read a shard", func(t *testing.T) { virtual(t, func(t *testing.T) { longSteps(t, 5, shardToRead) }) })
}

// copyToRead creates the disk "other", and returns the offset of a block and the node that has its only copy.
func copyToRead(d *modelled) (off uint64, at *memMachine) {
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "other", Size: 1 << 20, BlockSize: 512, Scheme: "stripe"})
	v := d.volume(0, "other")
	d.must(<-volumetest.Write(v, 0, make([]byte, 512), false))
	<-time.After(time.Second)
	d.must((<-volumetest.Read(v, 0, 512)).Err)
	return 0, d.nodes[slices.IndexFunc(d.nodes, func(s *memMachine) bool { return s.storage.Load().replica.HostsActive() })]
}

// shardToRead creates the disk "other", and returns the offset of a sealed block and the node that has its shard. That node
// is no member of the block's link, like a node that has only hard disks when the copies are on SSDs.
func shardToRead(d *modelled) (off uint64, at *memMachine) {
	const k = 4
	s := d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "other", Size: 1 << 20, BlockSize: 512, Scheme: "parity:4+1", Links: modelledLinks})
	family := s.Family(s.Disk("other").Family)
	d.must(<-volumetest.Write(d.volume(0, "other"), 0, volumetest.Pattern(1, k*placement.ChunkSize), false))
	<-time.After(time.Second)
	frozen := d.propose(&metapb.Freeze{Family: uint32(family.ID)}).Family(family.ID).Frozen
	d.reaches("sealed links", modelledLinks, func(s *memMachine) int { return s.SealedLinks(family.ID, frozen) })
	link := s.GMap(family.GMap).LinkOf(placement.BucketOf(family.ID, 0))
	places := s.Shards(link).Places[:k]
	i := slices.IndexFunc(places, func(p layout.ShardPlace) bool { return !slices.Contains(s.LinkNodes(link), p.At.Server) })
	return uint64(i) * placement.ChunkSize, d.nodes[places[i].At.Server-1]
}

func longSteps(t *testing.T, nodes int, toRead func(*modelled) (off uint64, at *memMachine)) {
	const run = 3 << 20 // the shards of one place; more than a brick would put in one batch of short runs
	const size = 2 * run * modelledLinks
	d := newModelled(t, nodes, "parity:2+1", size, 0)
	d.takes(2*size, 0)
	watched, hosts := d.nodes[0], toRead != nil
	if hosts {
		var off uint64
		off, watched = toRead(d)
		v, stop, stopped := d.volume(0, "other"), make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(50 * time.Millisecond):
					<-volumetest.Read(v, off, 512)
				}
			}
		}()
		defer func() { close(stop); <-stopped }()
	}
	var long, longReads atomic.Int64
	watched.spy(func(kind vfs.Kind, bytes int) {
		if kind == vfs.OpWrite && bytes >= run {
			long.Add(1)
		} else if kind == vfs.OpRead && bytes > brick.RunChunks*placement.ChunkSize {
			longReads.Add(1)
		}
	})
	check := func(what string) {
		d.takes(0, size*3/2)
		if n := long.Swap(0); (n == 0) != hosts {
			t.Errorf("%s: node %d had %d long writes", what, watched.id, n)
		}
	}
	d.seal()
	check("sealing")

	scrub := func(rate int64, repaired uint64, wantLong bool) {
		d.propose(&metapb.SetScrub{Rate: &rate})
		longReads.Store(0)
		if read := d.scrub(repaired); read>>20 != size*3/2>>20 { // the other disk has less than a MiB
			t.Errorf("the scrub at %d bytes/s has read %d bytes", rate, read)
		}
		if n := longReads.Load(); (n > 0) != wantLong {
			t.Errorf("the scrub at %d bytes/s: node %d had %d long reads", rate, watched.id, n)
		}
	}
	const last = size/placement.ChunkSize - 1 // it is at the end of a long step, in the second shard of its stripe
	s := d.nodes[0].State()
	places := s.Shards(s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, last))).Places
	d.flip(d.nodes[places[1].At.Server-1], d.block(last, 5))
	scrub(64<<20, 1, !hosts)
	scrub(16<<20, 0, false) // a long step would be a burst at this rate

	<-time.After(time.Minute) // virtual time, after which the heads try long steps again
	leaving := d.nodes[int(watched.id)%len(d.nodes)]
	d.drain(leaving.opt.Name, true)
	d.reaches("bytes of shards on the drained node", 0, func(s *memMachine) int {
		if s != leaving {
			return 0
		}
		usage := func(f placement.Family) int { return int(localBricks{s.Node}.Usage(f, 0)) }
		return usage(d.family.DataShards()) + usage(d.family.ParityShards())
	})
	check("moving")
	d.holds("data", d.want)
}
