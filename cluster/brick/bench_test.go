package brick

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
)

// benchOptions returns the default options, without a cache.
func benchOptions(b *testing.B) Options {
	dir := b.TempDir()
	fsys, err := vfs.NewOS(dir)
	if err != nil {
		b.Fatal(err)
	}
	return Options{FS: fsys, Path: dir, Pool: slab.New(512 << 20), CapacityBytes: 8 << 30}
}

// BenchmarkWrite appends and commits records of n blocks at random offsets within 1 or 8 GiB, 64 at a time.
// The CPU time includes destaging. The other metrics are per record, after all are destaged: destage requests
// and blocks, bytes written by the process, and extents used.
func BenchmarkWrite(b *testing.B) {
	for _, c := range []struct {
		name           string
		blocks, chunks int
	}{{"4K", 1, 1 << 14}, {"4K/8GiB", 1, 1 << 17}, {"16K", 4, 1 << 14}, {"64K", 16, 1 << 14}} {
		b.Run(c.name, func(b *testing.B) {
			o := benchOptions(b)
			o.CapacityBytes = 12 << 30
			k := openBench(b, o)
			defer k.Close()
			b.SetBytes(int64(c.blocks) * placement.BlockSize)
			before := written(b)
			benchWrite(b, k, 1, c.chunks, c.blocks, b.N)
			took := b.Elapsed()
			if err := k.drainIdle(); err != nil {
				b.Fatal(err)
			}
			st := k.Stats()
			for _, m := range []struct {
				unit string
				n    float64
			}{{"homewrites/op", float64(st.DestageWrites)}, {"homeblocks/op", float64(st.DestageBlocks)}, {"reads/op", float64(st.Reads)},
				{"written/op", float64(written(b) - before)}, {"extents/op", float64(k.alloc.Counts().Used)}} {
				b.ReportMetric(m.n/float64(b.N), m.unit)
			}
			b.ReportMetric(float64(b.N)/took.Seconds(), "iops")
		})
	}
}

// written returns how many bytes this process has caused to be written to drives.
func written(b *testing.B) (n int64) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		b.Fatal(err)
	}
	for _, line := range strings.Split(string(text), "\n") {
		fmt.Sscanf(line, "write_bytes: %d", &n)
	}
	return n
}

func openBench(b *testing.B, o Options) *Brick {
	if err := Create(o, testID); err != nil {
		b.Fatal(err)
	}
	k, _, err := Open(o)
	if err != nil {
		b.Fatal(err)
	}
	return k
}

// benchWrite writes n blocks at a time at random places of the first chunks.
func benchWrite(b *testing.B, k *Brick, epoch placement.Epoch, chunks, n, total int) {
	rng := rand.New(rand.NewPCG(1, 1))
	free := make(chan *Record, 64)
	for range cap(free) {
		r := record(k, rng, placement.Key{Family: 1, Node: epoch}, placement.Span(0, n), Write)
		r.Done = func(r *Record, err error) {
			if err != nil {
				b.Error(err)
			}
			k.Commit(r)
			free <- r
		}
		free <- r
	}
	b.ResetTimer()
	for range total {
		r := <-free
		r.Key.Chunk = placement.Chunk(rng.IntN(chunks))
		r.Mask = placement.Span(rng.IntN(placement.BlocksPerChunk/n)*n, n)
		r.Bucket = placement.BucketOf(1, r.Key.Chunk)
		if err := k.Append(r); err != nil {
			b.Fatal(err)
		}
	}
	for range cap(free) {
		<-free
	}
	b.StopTimer()
}

// BenchmarkDestage destages random 4 KiB blocks.
func BenchmarkDestage(b *testing.B) {
	o := benchOptions(b)
	o.Manual, o.PendingBytes = true, 1<<30
	if err := Create(o, testID); err != nil {
		b.Fatal(err)
	}
	k, _, err := Open(o)
	if err != nil {
		b.Fatal(err)
	}
	defer k.Close()
	const batch = 1 << 14
	for done := 0; done < b.N; done += batch {
		b.StopTimer()
		benchFill(b, k, min(batch, b.N-done))
		b.StartTimer()
		for k.StepDestage(0) {
		}
		if err := k.StepFlushMap(); err != nil {
			b.Fatal(err)
		}
	}
}

// benchFill journals and commits n random blocks of a Manual brick.
func benchFill(b *testing.B, k *Brick, n int) {
	rng := rand.New(rand.NewPCG(2, 2))
	var records []*Record
	for range n {
		r := record(k, rng, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(rng.IntN(1 << 14))}, placement.Span(rng.IntN(16), 1), Write)
		r.Done = func(r *Record, err error) {
			if err != nil {
				b.Error(err)
			}
			k.Commit(r)
			r.Buf.Release()
		}
		if err := k.Append(r); err != nil {
			b.Fatal(err)
		}
		if records = append(records, r); len(records)%64 == 0 {
			for k.Step() {
			}
		}
	}
	for k.Step() {
	}
}

// BenchmarkRead reads random 4 KiB blocks within 128 MiB, from extents and from the cache, on a disk without
// snapshots and on one with eight. Both disks were first written whole and then in parts.
func BenchmarkRead(b *testing.B) {
	const chunks = 1 << 11
	for _, memory := range []bool{false, true} {
		for _, epochs := range []int{0, 8} {
			b.Run(fmt.Sprintf("memory=%t/epochs=%d", memory, epochs), func(b *testing.B) {
				o := benchOptions(b)
				if memory {
					o.Cache = cache.New(o.Pool, 256<<20)
				}
				k := openBench(b, o)
				defer k.Close()
				benchWrite(b, k, 1, chunks, 16, 8*chunks)
				lineage := []placement.Epoch{1}
				for i := range 8 {
					if i < epochs {
						lineage = slices.Insert(lineage, 0, lineage[0]+1)
					}
					benchWrite(b, k, lineage[0], chunks, 1, chunks/4)
				}
				if err := k.drainIdle(); err != nil {
					b.Fatal(err)
				}
				if memory {
					benchRead(b, k, lineage, chunks, 16*chunks*8)
				}
				before := k.Stats().Reads
				b.SetBytes(placement.BlockSize)
				b.ReportAllocs()
				b.ResetTimer()
				b.StartTimer() // benchWrite has stopped it
				benchRead(b, k, lineage, chunks, b.N)
				b.ReportMetric(float64(k.Stats().Reads-before)/float64(b.N), "reads/op")
			})
		}
	}
}

// benchRead reads n random blocks, 16 at a time.
func benchRead(b *testing.B, k *Brick, lineage []placement.Epoch, chunks, n int) {
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), uint64(n)))
			done := make(chan struct{}, 1)
			op := &ReadOp{Family: 1, Lineage: lineage, Count: 1, Done: func(*ReadOp) { done <- struct{}{} }}
			for range (n + 15) / 16 {
				op.Chunk, op.First = placement.Chunk(rng.IntN(chunks)), rng.IntN(16)
				k.Read(op)
				<-done
				if op.Err != nil {
					b.Error(op.Err)
				}
				op.Bufs.Release()
			}
		})
	}
	wg.Wait()
}

// drainIdle waits until all records are destaged.
func (b *Brick) drainIdle() error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for b.Stats().PendingChunks > 0 && b.Failed() == nil {
		b.kickDestage()
		<-tick.C
	}
	return b.Failed()
}

// BenchmarkRecovery opens a brick whose journal of 1 GiB is full of 4 KiB records, none of which is
// destaged. It should take less than 3 s.
func BenchmarkRecovery(b *testing.B) {
	o := benchOptions(b)
	o.Manual, o.PendingBytes = true, 1
	if err := Create(o, testID); err != nil {
		b.Fatal(err)
	}
	k, _, err := Open(o)
	if err != nil {
		b.Fatal(err)
	}
	for used, capacity := k.JournalFill(); used < capacity/100*85; used, capacity = k.JournalFill() {
		benchFill(b, k, 1<<12)
	}
	kill(k)
	b.ResetTimer()
	for range b.N {
		k, rec, err := Open(o)
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(rec.Replayed), "records")
		b.ReportMetric(rec.Took.Seconds(), "s/open")
		b.StopTimer()
		kill(k)
		b.StartTimer()
	}
}

// kill stops a brick without destaging anything.
func kill(b *Brick) {
	b.failure.Store(new(error(ErrClosed))) // a brick that has failed is not drained
	b.Close()
}
