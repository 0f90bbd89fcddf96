package cluster

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRequestsToReadAMiB checks how many requests the drives get for a read of a MiB, after it was overwritten several
// times concurrently with other writes. On a mirrored disk, a MiB belongs to two links.
func TestRequestsToReadAMiB(t *testing.T) {
	testenv.SlowRace(t)
	t.Run("one node", func(t *testing.T) { virtual(t, func(t *testing.T) { requestsToReadAMiB(t, 1, "stripe", 1) }) })
	t.Run("mirror", func(t *testing.T) { virtual(t, func(t *testing.T) { requestsToReadAMiB(t, 3, "mirror", 2) }) })
}

func requestsToReadAMiB(t *testing.T, nodes int, scheme string, most uint64) {
	const mib, large = 1 << 20, 3 // the last MiB of the disk receives single chunks
	d := modelledIn(newMemClusterWith(t, nodes, 1, func(_ int, o *Options) { o.CacheBytes = 64 * mib }), scheme, (large+1)*mib)
	rng := rand.NewChaCha8([32]byte{})
	for round := range 3 {
		var results []<-chan error
		write := func(node, off, n int) {
			rng.Read(d.want[off : off+n])
			results = append(results, volumetest.Write(d.volume(node%nodes, "data"), uint64(off), d.want[off:off+n], false))
		}
		for i := range large {
			write(round+i, i*mib, mib)
			write(round, large*mib+i*placement.ChunkSize, placement.ChunkSize)
		}
		for _, r := range results {
			d.must(<-r)
		}
	}
	<-time.After(time.Second) // virtual time, in which all members learn of the commits (R4)
	requests := func() (n uint64) {
		for _, s := range d.nodes {
			s.cache.Clear()
			n += s.brickAt(0).Stats().Reads
		}
		return n
	}
	for node := range nodes {
		for off := (large - 1) * mib; off >= 0; off -= mib { // backwards, so that nothing is read ahead
			before := requests()
			r := <-volumetest.Read(d.volume(node, "data"), uint64(off), mib)
			if d.must(r.Err); !bytes.Equal(r.Data, d.want[off:off+mib]) {
				t.Fatalf("node %d reads wrong data at %d", node+1, off)
			}
			if n := requests() - before; n == 0 || n > most {
				t.Errorf("the read of node %d at %d takes %d requests, want at most %d", node+1, off, n, most)
			}
		}
	}
}
