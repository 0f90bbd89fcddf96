package volume

import (
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// TestCachedReadsStayLocal checks that reads return to this node's copy once they hit its cache, although its
// drive is slower than the other node.
func TestCachedReadsStayLocal(t *testing.T) {
	const remote, drive, reads = 200 * time.Microsecond, 2 * promptTime, 2000
	b := readBench(t, []placement.NodeID{1, 2}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) { return remote, wire.OK })
	sentAway := func() uint64 {
		before := b.c.counts.remote.Load()
		for i := range uint64(reads) {
			b.v.Read(i*placement.ChunkSize*2, placement.BlockSize, func(_ [][]byte, loan any, err error) {
				if err != nil {
					t.Fatal(err)
				}
				b.v.Release(loan)
			})
			b.run(2 * drive)
		}
		return b.c.counts.remote.Load() - before
	}
	hit := b.local.deliverRead
	b.local.deliverRead = func(f func()) { b.clock.AfterFunc(drive, f) }
	if n := sentAway(); n < reads*9/10 {
		t.Errorf("with a cold cache and a slow drive, only %d of %d reads went to the other node", n, reads)
	}
	b.local.deliverRead = hit
	sentAway() // the probes find the warm cache
	if n := sentAway(); n > reads/10 {
		t.Errorf("with a warm cache, %d of %d reads went to the other node", n, reads)
	}
}

// TestPromptCopyKeepsItsReads checks that concurrent reads stay on this node while its drive answers promptly, although
// the other node is faster. They must go to the other node once the drive has stalled.
func TestPromptCopyKeepsItsReads(t *testing.T) {
	const remote, drive, depth, rounds = 200 * time.Microsecond, 800 * time.Microsecond, 8, 50
	b := readBench(t, []placement.NodeID{1, 2}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) { return remote, wire.OK })
	b.local.deliverRead = func(f func()) { b.clock.AfterFunc(drive, f) }
	// round starts concurrent reads, and returns the number of those that were sent to the other node at once.
	round := func() uint64 {
		before := b.c.counts.remote.Load()
		for i := range uint64(depth) {
			b.v.Read((depth-i)*placement.ChunkSize*2, placement.BlockSize, func(_ [][]byte, loan any, err error) {
				if err != nil {
					t.Fatal(err)
				}
				b.v.Release(loan)
			})
		}
		defer b.run(drive + remote)
		return b.c.counts.remote.Load() - before
	}
	var away uint64
	for range rounds {
		away += round()
	}
	if away > depth*rounds/10 {
		t.Errorf("%d of %d reads went to the other node", away, depth*rounds)
	}
	var held []func()
	b.local.deliverRead = func(f func()) { held = append(held, f) }
	round()
	b.run(promptTime)
	if away := round(); away < depth-1 {
		t.Errorf("with a stalled drive, only %d of %d reads went to the other node", away, depth)
	}
	for _, f := range held {
		f()
	}
	b.run(time.Second)
}
