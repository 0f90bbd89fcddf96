package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
)

// TestLongSteps checks that sealing, scrubbing and moving shards send the drives long requests, except on a node that
// serves hosts. That node refuses the long runs of the other heads, which must then continue with short ones.
func TestLongSteps(t *testing.T) {
	t.Run("idle", func(t *testing.T) { virtual(t, func(t *testing.T) { longSteps(t, false) }) })
	t.Run("hosts on one node", func(t *testing.T) { virtual(t, func(t *testing.T) { longSteps(t, true) }) })
}

func longSteps(t *testing.T, hosts bool) {
	const run = 3 << 20 // the shards of one place; more than a brick would put in one batch of short runs
	const size = 2 * run * modelledLinks
	d := newModelled(t, 4, "parity:2+1", size, 0)
	d.takes(2*size, 0)
	watched := d.nodes[0]
	if hosts {
		d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "other", Size: 1 << 20, BlockSize: 512, Scheme: "stripe"})
		v, stop, stopped := d.volume(0, "other"), make(chan struct{}), make(chan struct{})
		d.must(<-volumetest.Write(v, 0, make([]byte, 512), false))
		<-time.After(time.Second)
		d.must((<-volumetest.Read(v, 0, 512)).Err)
		watched = d.nodes[slices.IndexFunc(d.nodes, func(s *memMachine) bool { return s.storage.Load().replica.HostsActive() })]
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(50 * time.Millisecond):
					<-volumetest.Read(v, 0, 512)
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
		if read := d.scrub(repaired); read/placement.ChunkSize != size*3/2/placement.ChunkSize { // the other disk has one block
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
