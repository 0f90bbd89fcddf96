package brick

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// workerRig is a Manual brick whose destager nevertheless has four workers. Each of its chunks has an extent, and a
// pending write of one block.
type workerRig struct {
	o    Options
	disk *vfs.Memory
	maps *pebblefs.MemFS
	b    *Brick
	want [][]byte // the contents of each chunk
	onOp atomic.Pointer[func(vfs.Op) error]
}

const rigWorkers = 4

func newWorkerRig(t *testing.T) *workerRig {
	g := &workerRig{disk: vfs.NewMemory(1 << 30), maps: pebblefs.NewCrashableMem(), want: make([][]byte, rigWorkers*workerItemsMin+3)}
	fault := vfs.NewFault(g.disk, vfs.Plan{}, 1)
	fault.OnOp = func(op vfs.Op) error {
		if f := g.onOp.Load(); f != nil && strings.HasPrefix(op.Name, "data/") {
			return (*f)(op)
		}
		return nil
	}
	g.o = Options{FS: fault, MapFS: g.maps, Path: "brick", Pool: slab.New(64 << 20), Manual: true,
		JournalBytes: 4 << 20, SegmentBytes: 1 << 20, CapacityBytes: 32 << 20}
	g.b = openNew(t, g.o)
	rng := rand.New(rand.NewPCG(1, 2))
	for _, mask := range []placement.Mask{placement.Full, 1 << 3} {
		g.b.StepDestage(0)
		for i := range g.want {
			r := record(g.b, rng, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i)}, mask, Write)
			if mask == placement.Full {
				g.want[i] = bytes.Clone(r.Buf.Bytes())
			} else {
				copy(block(g.want[i], 3), r.Buf.Bytes())
			}
			appendAndCommit(t, g.b, r)
			r.Buf.Release()
		}
		for g.b.Step() {
		}
	}
	g.b.o.DestageWorkers, g.b.destager.writers = rigWorkers, rigWorkers
	g.b.pmap.ForgetAll()
	return g
}

// appendAndCommit appends a record to a Manual brick, which commits it when it is durable.
func appendAndCommit(t testing.TB, b *Brick, r *Record) {
	r.Done = func(r *Record, err error) {
		if err != nil {
			t.Error(err)
		}
		b.Commit(r)
	}
	if err := b.Append(r); err != nil {
		t.Fatal(err)
	}
}

// crashAndCheck cuts the power, and checks that the brick then has all its data.
func (g *workerRig) crashAndCheck(t *testing.T) {
	g.b.Kill()
	g.o.FS, g.o.MapFS, g.o.Manual = g.disk.Crash(1), g.maps.CrashClone(pebblefs.CrashCloneCfg{}), false
	b := reopen(t, g.o)
	defer b.Close()
	for i, want := range g.want {
		if got, err := read(b, 1, []placement.Epoch{1}, placement.Chunk(i)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("chunk %d has other data after the crash: %v", i, err)
		}
	}
}

// TestWorkersWriteConcurrently checks that all workers have a write in flight at the same time, and that their writes are
// durable before the journal is trimmed.
func TestWorkersWriteConcurrently(t *testing.T) {
	g := newWorkerRig(t)
	var writes atomic.Int32
	all := make(chan struct{})
	g.onOp.Store(new(func(op vfs.Op) error {
		if op.Kind == vfs.OpWrite && writes.Add(1) == rigWorkers {
			close(all)
		}
		select {
		case <-all:
			return nil
		case <-time.After(time.Minute):
			return errors.New("the other workers do not write")
		}
	}))
	if !g.b.StepDestage(0) || g.b.StepFlushMap() != nil || g.b.Stats().PendingChunks != 0 {
		t.Fatalf("not destaged in one batch: %v", g.b.Failed())
	}
	g.crashAndCheck(t)
}

// TestOneWorkerFails checks that a failed write of one worker fails the brick, and that the journal keeps the whole batch.
func TestOneWorkerFails(t *testing.T) {
	g := newWorkerRig(t)
	var writes atomic.Int32
	g.onOp.Store(new(func(op vfs.Op) error {
		if op.Kind == vfs.OpWrite && int(writes.Add(1)) == len(g.want) {
			return syscall.EIO
		}
		return nil
	}))
	if g.b.StepDestage(0) || !errors.Is(g.b.Failed(), syscall.EIO) || int(g.b.Stats().PendingChunks) != len(g.want) {
		t.Fatalf("%d chunks are pending; the brick's failure is %v", g.b.Stats().PendingChunks, g.b.Failed())
	}
	g.crashAndCheck(t)
}

// TestErrorsOfWorkers checks that neither a worker that Pebble ends nor a failed drive goes unnoticed.
func TestErrorsOfWorkers(t *testing.T) {
	items := make([]int, 2*workerItemsMin)
	items[0] = 1
	err := divide(items, 2, func(part []int) error {
		if part[0] == 1 {
			runtime.Goexit()
		}
		return nil
	})
	if err != errWorkerExited {
		t.Errorf("after a worker has exited: %v", err)
	}
	err = divide(items, 2, func(part []int) error { return []error{syscall.EIO, syscall.ENOSPC}[part[0]] })
	if !errors.Is(err, syscall.EIO) || vfs.Full(err) {
		t.Errorf("a failed and a full drive give %v", err)
	}
}

// TestSlowDriveHasOneWriter checks that the number of writers follows the speed of the drive.
func TestSlowDriveHasOneWriter(t *testing.T) {
	testenv.SlowRace(t)
	for _, c := range []struct {
		each time.Duration // for a request
		want int
	}{{5 * time.Millisecond, 1}, {20 * time.Microsecond, 1}, {10 * time.Microsecond, 3}, {0, rigWorkers}} {
		g := newWorkerRig(t)
		var spent atomic.Int64
		began := g.b.o.Now()
		g.b.o.Now = func() time.Time { return began.Add(time.Duration(spent.Load())) }
		g.onOp.Store(new(func(vfs.Op) error { spent.Add(int64(c.each)); return nil }))
		if !g.b.StepDestage(0) || g.b.destager.writers != c.want {
			t.Errorf("%d writers for %v per request, want %d", g.b.destager.writers, c.each, c.want)
		}
		g.b.Kill()
	}
}

// modelledDrive is a drive in memory whose data files discard their data. A write takes 5 us of its caller's time, as
// submitting it to an NVMe drive does. The caller sleeps for that time, which models a separate core for each writer.
type modelledDrive struct {
	vfs.FS
	writes atomic.Int64
}

func (m *modelledDrive) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := m.FS.Open(name, how)
	if err == nil && strings.HasPrefix(name, "data/") {
		f = modelledFile{f, m}
	}
	return f, err
}

type modelledFile struct {
	vfs.File
	drive *modelledDrive
}

func (modelledFile) Allocate(int64, int64, bool) error { return nil }

func (f modelledFile) WriteVec(vec [][]byte, _ int64) (n int, _ error) {
	if f.drive.writes.Add(1)%200 == 0 {
		<-time.After(time.Millisecond)
	}
	for _, part := range vec {
		n += len(part)
	}
	return n, nil
}

// BenchmarkDestageWorkers destages random 4 KiB blocks of a full disk of 8 GiB to a modelledDrive. The map is in memory,
// and its lookups, commits and flushes take real CPU time.
func BenchmarkDestageWorkers(b *testing.B) {
	const chunks, round = 1 << 17, 1 << 15
	k := openNew(b, Options{FS: &modelledDrive{FS: vfs.NewMemory(64 << 30)}, MapFS: pebblefs.NewMem(), Path: "brick", Pool: slab.New(64 << 20),
		Manual: true, JournalBytes: 256 << 20, SegmentBytes: 16 << 20, PendingBytes: 1 << 40})
	defer k.Kill()
	rng := rand.New(rand.NewPCG(1, 1))
	fill := func(n int, like *Record, place func(i int) (placement.Chunk, placement.Mask)) {
		for i := range n {
			r := &Record{Kind: Write, Key: like.Key, Buf: like.Buf, Sum: like.Sum}
			r.Key.Chunk, r.Mask = place(i)
			r.Bucket = placement.BucketOf(1, r.Key.Chunk)
			for appendAndCommit(b, k, r); (i%256 == 255 || i == n-1) && k.Step(); {
			}
		}
	}
	destage := func() {
		for k.StepDestage(0) {
		}
		if err := k.flushMap(); err != nil {
			b.Fatal(err)
		}
	}
	key := placement.Key{Family: 1, Node: 1}
	fill(chunks, record(k, rng, key, placement.Full, Write), func(i int) (placement.Chunk, placement.Mask) { return placement.Chunk(i), placement.Full })
	destage()
	small := record(k, rng, key, 1, Write)
	for _, workers := range []int{1, 2, 4, 8} {
		b.Run(fmt.Sprint(workers), func(b *testing.B) {
			k.o.DestageWorkers = workers
			for done := 0; done < b.N; done += round {
				b.StopTimer()
				fill(min(round, b.N-done), small, func(int) (placement.Chunk, placement.Mask) {
					return placement.Chunk(rng.IntN(chunks)), 1 << rng.IntN(placement.BlocksPerChunk)
				})
				b.StartTimer()
				destage()
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "writes/s")
		})
	}
}
