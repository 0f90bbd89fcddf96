package cluster

import (
	"sync/atomic"
	"testing"

	"petal/cluster/brick"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLongSteps checks that sealing, scrubbing and moving shards send the drives long requests.
func TestLongSteps(t *testing.T) {
	testenv.Long(t)
	virtual(t, longSteps)
}

func longSteps(t *testing.T) {
	const run = 3 << 20 // the shards of one place; more than a brick would put in one batch of short runs
	const size = 2 * run * modelledLinks
	d := newModelled(t, 4, "parity:2+1", size, 0)
	d.takes(2*size, 0)
	watched := d.nodes[0]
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
		if n := long.Swap(0); n == 0 {
			t.Errorf("%s: node %d had %d long writes", what, watched.id, n)
		}
	}
	d.seal()
	check("sealing")

	scrub := func(rate int64, repaired uint64, wantLong bool) {
		d.propose(&metapb.SetScrub{Rate: &rate})
		longReads.Store(0)
		if read := d.scrub(repaired); read>>20 != size*3/2>>20 {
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
	scrub(64<<20, 1, true)
	scrub(16<<20, 0, false) // a long step would be a burst at this rate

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
