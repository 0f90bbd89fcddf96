package cluster

import (
	"bytes"
	"sync/atomic"
	"testing"

	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
)

// TestSealedReadRequests checks that a read of sealed data takes one request for each place, and reads nothing extra.
func TestSealedReadRequests(t *testing.T) { virtual(t, sealedReadRequests) }

func sealedReadRequests(t *testing.T) {
	const size = 2 << 20
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	off := int(16-placement.BucketOf(d.family, 0)%16) * placement.ChunkSize // the start of a link's MiB
	for n, want := range map[int]int64{placement.BlockSize: 1, placement.ChunkSize: 1, 1 << 20: 2} {
		var requests, read atomic.Int64
		for _, s := range d.nodes {
			s.cache.Clear()
			s.spy(func(kind vfs.Kind, bytes int) {
				if kind == vfs.OpRead {
					requests.Add(1)
					read.Add(int64(bytes))
				}
			})
		}
		if r := <-volumetest.Read(d.volume(0, "data"), uint64(off), n); r.Err != nil || !bytes.Equal(r.Data, d.want[off:off+n]) {
			t.Fatalf("a read of %d bytes returns wrong data: %v", n, r.Err)
		}
		if requests.Load() != want || read.Load() != int64(n) {
			t.Errorf("a read of %d bytes took %d requests for %d bytes, want %d requests", n, requests.Load(), read.Load(), want)
		}
	}
}
