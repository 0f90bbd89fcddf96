package brick

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/cluster/cache"
	"petal/cluster/loop"
	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

func newLoop(t testing.TB) *loop.Loop {
	l, err := loop.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return l
}

// withChunks returns a brick whose first n chunks are in extents, and their contents.
func withChunks(t testing.TB, o Options, n int) (*Brick, [][]byte) {
	b, rng := openNew(t, o), rand.New(rand.NewPCG(1, 2))
	var data [][]byte
	for c := range n {
		r := record(b, rng, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}, placement.Full, Write)
		write(t, b, r)
		data = append(data, bytes.Clone(r.Buf.Bytes()))
		r.Buf.Release()
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b = reopen(t, o)
	t.Cleanup(func() {
		b.Close()
		for range 3 { // enough intervals for any request to age
			if b.hangWatch.requests.advance() > 0 {
				t.Fatal("a request is still counted, and would take the drive out of service")
			}
		}
	})
	return b, data
}

// readBlock starts a read of one block of a brick from withChunks.
func readBlock(b *Brick, chunk, i int, done func(*ReadOp)) {
	b.Read(&ReadOp{Family: 1, Lineage: []placement.Epoch{1}, Chunk: placement.Chunk(chunk), First: i, Count: 1, Done: func(op *ReadOp) {
		done(op)
		op.Bufs.Release()
	}})
}

// TestAsyncReads checks on a real drive that reads whose locations are in memory need no reader, even if there are more
// than the kernel's queue holds, and that damaged and truncated data is still reported.
func TestAsyncReads(t *testing.T) {
	o := realOptions(t)
	o.Loop, o.Cache, o.Readers = newLoop(t), nil, 1
	b, data := withChunks(t, o, 4)
	if b.reader.async.queue == nil {
		testenv.Lacks(t, "the temporary directory does not support O_DIRECT, or the kernel lacks AIO")
	}
	readAll := func(rounds int, want func(op *ReadOp) bool) {
		var all sync.WaitGroup
		for n := range rounds * len(data) * placement.BlocksPerChunk {
			all.Add(1)
			readBlock(b, n%len(data), n/len(data)%placement.BlocksPerChunk, func(op *ReadOp) {
				defer all.Done()
				if !want(op) {
					t.Errorf("block %d of chunk %d: error %v, repeated by a reader: %v", op.First, op.Chunk, op.Err, op.retried)
				}
			})
		}
		all.Wait()
	}
	intact := func(op *ReadOp) bool {
		return op.Err == nil && bytes.Equal(op.Bufs[0].Bytes(), block(data[op.Chunk], op.First))
	}
	readAll(1, intact)
	var retried atomic.Int32
	readAll(2*asyncDepth/len(data)/placement.BlocksPerChunk, func(op *ReadOp) bool {
		if op.retried {
			retried.Add(1)
		}
		return intact(op)
	})
	if retried.Load() == 2*asyncDepth && !b.reader.async.off.Load() {
		t.Error("no read has completed asynchronously")
	}

	var at places
	if err := b.find(&ReadOp{Family: 1, Lineage: []placement.Epoch{1}, Chunk: 2, First: 5, Count: 1}, &at); err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(filepath.Join(o.Path, extent.FileName(0)), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte("damage"), at[5].slot.Offset()); err != nil {
		t.Fatal(err)
	}
	if err := file.Sync(); err != nil {
		t.Fatal(err)
	}
	bad := func(op *ReadOp) bool {
		medium, ok := errors.AsType[*MediumError](op.Err)
		return ok && medium.Blocks == 1<<op.First
	}
	readAll(1, func(op *ReadOp) bool {
		if op.Chunk == 2 && op.First == 5 {
			return bad(op)
		}
		return intact(op)
	})
	if err := file.Truncate(0); err != nil {
		t.Fatal(err)
	}
	readAll(1, bad)
}

// TestConcurrentReadsOfBadBlock checks that reads which wait for each other's fill of the cache all report a bad
// block. Each may try an asynchronous read only once, or they would repeat these attempts in turn indefinitely.
func TestConcurrentReadsOfBadBlock(t *testing.T) {
	const reads, requestsEach = 16, 3 // one asynchronous request, and two of a reader
	o := realOptions(t)
	o.Loop = newLoop(t)
	b, _ := withChunks(t, o, 1)
	if b.reader.async.queue == nil {
		testenv.Lacks(t, "the temporary directory does not support O_DIRECT, or the kernel lacks AIO")
	}
	if err := os.Truncate(filepath.Join(o.Path, extent.FileName(0)), 0); err != nil {
		t.Fatal(err)
	}
	results, before := make(chan error, reads), b.stats.reads.Load()
	key := placement.Key{Family: 1, Node: 1}
	o.Cache.Drop(key, placement.Full)
	fill := o.Cache.BeginFill(key, 0, nil) // makes the reads start together
	for range reads {
		readBlock(b, 0, 0, func(op *ReadOp) { results <- op.Err })
	}
	fill.End()
	for n := range reads {
		select {
		case err := <-results:
			if _, ok := errors.AsType[*MediumError](err); !ok {
				t.Errorf("a read returned %v", err)
			}
		case <-time.After(20 * time.Second):
			t.Fatalf("%d of %d reads have completed, after %d requests", n, reads, b.stats.reads.Load()-before)
		}
	}
	if n := b.stats.reads.Load() - before; n > reads*requestsEach {
		t.Errorf("%d reads took %d requests", reads, n)
	}
}

// slowReads returns the options of a brick in memory, whose reads of extents first call wait.
func slowReads(t testing.TB, wait func()) Options {
	fsys := vfs.NewFault(vfs.NewMemory(1<<30), vfs.Plan{}, 1)
	fsys.OnOp = func(op vfs.Op) error {
		if op.Kind == vfs.OpRead && strings.HasPrefix(op.Name, "data/") {
			wait()
		}
		return nil
	}
	return Options{FS: fsys, MapFS: pebblefs.NewMem(), Path: "brick", Pool: slab.New(64 << 20), Loop: newLoop(t),
		JournalBytes: 4 << 20, SegmentBytes: 1 << 20, CapacityBytes: 1 << 30}
}

// TestReadsThatHang checks that a brick without AIO has many reads in flight, and that reads which hang delay neither
// other reads nor writes.
func TestReadsThatHang(t *testing.T) {
	const hanging = 200
	var hang atomic.Bool
	arrived, release := make(chan struct{}, hanging), make(chan struct{})
	b, _ := withChunks(t, slowReads(t, func() {
		if hang.Load() {
			arrived <- struct{}{}
			<-release
		}
	}), 1)
	var all sync.WaitGroup
	defer all.Wait()
	defer close(release)
	hang.Store(true)
	for n := range hanging {
		all.Add(1)
		readBlock(b, 0, 0, func(*ReadOp) { all.Done() })
		select {
		case <-arrived:
		case <-time.After(time.Minute):
			hang.Store(false)
			t.Fatalf("only %d reads are in flight", n)
		}
	}
	hang.Store(false)
	write(t, b, record(b, rand.New(rand.NewPCG(3, 4)), placement.Key{Family: 1, Node: 1, Chunk: 1}, 1, Write))
	if _, err := read(b, 1, []placement.Epoch{1}, 0); err != nil {
		t.Error(err)
	}
}

// BenchmarkReadDepth reads blocks from a drive in memory that takes 2 ms for each read, however many are in flight. The
// rate must grow with the depth.
func BenchmarkReadDepth(bench *testing.B) {
	for _, depth := range []int{32, 128, 256} {
		bench.Run(fmt.Sprint("depth=", depth), func(bench *testing.B) {
			latency := func() { <-time.After(2 * time.Millisecond) } // a property of the simulated drive
			b, data := withChunks(bench, slowReads(bench, latency), 16)
			inFlight := make(chan struct{}, depth)
			for n := 0; bench.Loop(); n++ {
				inFlight <- struct{}{}
				readBlock(b, n%len(data), 0, func(*ReadOp) { <-inFlight })
			}
			bench.ReportMetric(float64(bench.N)/bench.Elapsed().Seconds(), "reads/s")
			for range depth {
				inFlight <- struct{}{}
			}
		})
	}
}

// TestRowNeedsNoReader checks that a row whose locations are in memory is read with one request while the only reader is
// busy, and that a damaged chunk is left out.
func TestRowNeedsNoReader(t *testing.T) {
	const chunks, damaged = 4, 2
	o := realOptions(t)
	o.Loop, o.Readers = newLoop(t), 1
	b, data := withChunks(t, o, chunks)
	if b.reader.async.queue == nil {
		testenv.Lacks(t, "the temporary directory does not support O_DIRECT, or the kernel lacks AIO")
	}
	o.Cache.Clear()
	var slots [chunks]extent.Slot
	requests := uint64(0)
	for c := range chunks { // this loads the locations, and opens the file
		done := make(chan struct{})
		readBlock(b, c, 0, func(op *ReadOp) { slots[c] = op.place[0].slot; close(done) })
		if <-done; c == 0 || slots[c] != slots[c-1]+placement.BlocksPerChunk {
			requests++
		}
	}
	if b.reader.async.off.Load() {
		testenv.Lacks(t, "the file system refuses asynchronous reads")
	}
	file, err := os.OpenFile(filepath.Join(o.Path, extent.FileName(0)), os.O_RDWR|os.O_SYNC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte("damage"), slots[damaged].Offset()); err != nil {
		t.Fatal(err)
	}
	o.Cache.Clear()
	release := make(chan struct{})
	defer close(release)
	b.reader.push(runRead{done: func() { <-release }})
	before := b.stats.reads.Load()
	b.Prefetch(Prefetch{Family: 1, Lineage: []placement.Epoch{1}, Count: chunks, Awaited: true})
	if got := b.stats.reads.Load() - before; got == 0 || got > requests {
		t.Fatalf("the row was started with %d requests, want %d", got, requests)
	}
	for c := range chunks {
		key, ended := placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}, make(chan struct{})
		if fill := o.Cache.BeginFill(key, 0, &cache.Waiter{Ready: func(*cache.Waiter) { close(ended) }}); fill != nil {
			fill.End()
		} else {
			<-ended
		}
		var got cache.Refs
		// The kernel may refuse a request that would have to wait. The row then caches nothing.
		if o.Cache.Get(key, 0, placement.BlocksPerChunk, &got) && (c == damaged || !bytes.Equal(got[0].Bytes(), data[c])) {
			t.Errorf("chunk %d is cached with wrong data", c)
		}
		got.Release()
	}
}
