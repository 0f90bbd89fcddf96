package cluster

import (
	"context"
	"testing"

	"petal/cluster/volume/volumetest"
)

// BenchmarkOnDisk measures a node without iSCSI: a volume on a brick in a temporary directory, with 32
// commands in flight.
func BenchmarkOnDisk(b *testing.B) {
	dir := b.TempDir()
	n, err := Open(Options{Dir: dir + "/node", Name: "n1", CacheBytes: 128 << 20, MemoryBytes: 384 << 20,
		Bricks: []BrickOptions{{Path: dir + "/brick", Journal: 256 << 20, Capacity: 4 << 30}}})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Close(context.Background())
	d, err := n.CreateDisk(b.Context(), DiskSpec{Name: "data", Size: 1 << 30, BlockSize: 512})
	if err != nil {
		b.Fatal(err)
	}
	v, err := n.Volume(d.ID)
	if err != nil {
		b.Fatal(err)
	}
	const hot = 64 << 20 // fits in the cache
	for off := uint64(0); off < hot; off += 1 << 20 {
		if err := <-volumetest.Write(v, off, volumetest.Pattern(off, 1<<20), false); err != nil {
			b.Fatal(err)
		}
	}
	for _, x := range []struct {
		name string
		n    int
		read bool
	}{{"cached read4k", 4096, true}, {"write4k", 4096, false}, {"write64k", 65536, false}} {
		b.Run(x.name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(x.n))
			var loan any
			got := func(_ [][]byte, l any, err error) {
				if err != nil {
					b.Error(err)
				}
				loan = l
			}
			room := make(chan struct{}, 32)
			wrote := func(err error) {
				if err != nil {
					b.Error(err)
				}
				<-room
			}
			off := uint64(0)
			for b.Loop() {
				if x.read {
					v.Read(off, x.n, got)
					v.Release(loan)
				} else {
					room <- struct{}{}
					_, loan, _ := v.Reserve(off, x.n)
					v.Write(loan, false, wrote)
				}
				off = (off + 7919*uint64(x.n)) % hot
			}
			for range cap(room) {
				room <- struct{}{}
			}
		})
	}
}
