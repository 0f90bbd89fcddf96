package cluster

import (
	"bytes"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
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

// sealedDisk creates a disk with parity 2+1 and copies on the SSDs, fills it, and seals it to the given class.
func (f *figures) sealedDisk(size int, links uint32, shards string) *volume.Volume {
	family := f.propose(&metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: uint64(size), BlockSize: placement.BlockSize,
		Scheme: "parity:2+1", Links: links, Classes: &metapb.Classes{Copies: "ssd", Shards: shards}}).Disk("data").Family
	f.rest()
	v := f.volume(0, "data")
	hostLoad{write: true, bytes: 1 << 20, depth: 32, span: size}.once(f.t, v)
	f.rest()
	f.propose(&metapb.Freeze{Family: uint32(family)})
	f.until("the sealing", func() bool {
		return !slices.ContainsFunc(f.nodes, func(s *memMachine) bool { return localBricks{s.Node}.Usage(family, 0) > 0 })
	})
	f.rest()
	return v
}

// TestSealedReadAhead checks that a sequential read of shards needs few requests on hard disks, whatever the size of its
// commands, and that SSDs do not read ahead.
func TestSealedReadAhead(t *testing.T) {
	testenv.Long(t)
	const (
		size   = 44 << 20
		links  = 4
		visits = 2 * size >> 20 // to a place
	)
	for _, class := range []string{"hdd", "ssd"} {
		virtual(t, func(t *testing.T) {
			f := &figures{newMixedCluster(t, onSharedSSD)}
			v := f.sealedDisk(size, links, class)
			requests := func(command int) (n uint64) {
				add := func(sign int) {
					for _, s := range f.nodes {
						for _, b := range s.storage.Load().bricks {
							n += uint64(sign) * b.Stats().Reads
						}
					}
				}
				f.rest()
				add(-1)
				hostLoad{bytes: command, depth: 1, span: size}.once(t, v)
				add(1)
				return n
			}
			if class == "ssd" {
				if n := requests(1 << 20); n < visits {
					t.Errorf("SSDs took %d requests for %d visits", n, visits)
				}
				return
			}
			for command, most := range map[int]uint64{1 << 20: visits / 2, placement.ChunkSize: 2 * visits} {
				if n := requests(command); n > most {
					t.Errorf("commands of %d bytes took %d requests, want at most %d", command, n, most)
				}
			}
		})
	}
}

// TestLateShardOnHardDisk checks that a read waits for a busy hard disk, and uses parity if the drive takes far longer. If
// the drive hangs, only the first reads wait that long.
func TestLateShardOnHardDisk(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		f := &figures{newMixedCluster(t, onSharedSSD)}
		v := f.sealedDisk(4<<20, 4, "hdd")
		load := hostLoad{bytes: 1 << 20, depth: 4, span: 4 << 20}
		longestRead := func() time.Duration { return slices.Max(load.run(t, v, func(n int) bool { return n < 4 })) }
		for _, latency := range []time.Duration{700 * time.Millisecond, 8 * time.Second} {
			f.rest()
			slow := f.hdds[0]
			slow.mu.Lock()
			slow.latency = latency
			slow.mu.Unlock()
			if longest := longestRead(); longest < 700*time.Millisecond || longest > 2*time.Second {
				t.Errorf("with a drive that takes %v, the longest read took %v", latency, longest)
			}
		}
		load.run(t, v, during(4*time.Second)) // each member must notice by itself that the drive hangs
		if longest := longestRead(); longest > 500*time.Millisecond {
			t.Errorf("a read took %v although the drive has long been hanging", longest)
		}
	})
}

// longSealedReadFigures measures a quarter-scale model of a 4 GiB read from nodes with 2 GiB of cache, which is the default
// for 16 GiB of memory. The disk has a quarter of the links, so each place is visited as often as at full scale.
func longSealedReadFigures(f *figures) {
	const size = figureBytes
	for i, s := range f.nodes {
		f.kill(i)
		s.opt.CacheBytes = 512 << 20
		f.start(i)
	}
	v := f.sealedDisk(size, uint32(placement.LinksFor(mixedNodes)/4), "hdd")
	f.measure("long read of sealed data", floors{45, 45}, f.hdds, func() int {
		hostLoad{bytes: 1 << 20, depth: 32, span: size}.once(f.t, v)
		return size
	})
}
