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
	const remote, drive, reads = 200 * time.Microsecond, 2 * time.Millisecond, 2000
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
