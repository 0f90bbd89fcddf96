package brick

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// pacedBrick is a Manual brick with a fake clock, on a file system that reports avail free bytes.
type pacedBrick struct {
	*Brick
	t    *testing.T
	time time.Time
	rng  *rand.Rand
}

type roomFS struct {
	vfs.FS
	avail uint64
}

func (r roomFS) Free() (avail, total uint64, err error) { return r.avail, r.avail, nil }

func newPacedBrick(t *testing.T, avail uint64, changes ...func(*Options)) *pacedBrick {
	testenv.NoRace(t)
	b := &pacedBrick{t: t, time: time.Unix(1000, 0), rng: rand.New(rand.NewPCG(1, 2))}
	o := realOptions(t)
	o.FS, o.Manual, o.Now, o.JournalBytes = roomFS{o.FS, avail}, true, func() time.Time { return b.time }, 128<<20
	for _, change := range changes {
		change(&o)
	}
	b.Brick = openNew(t, o)
	t.Cleanup(func() { b.Close() })
	return b
}

// put commits n writes, to the first chunks in turn.
func (b *pacedBrick) put(n, chunks int, m placement.Mask) {
	for i := range n {
		r := record(b.Brick, b.rng, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i % chunks)}, m, Write)
		r.Done = func(r *Record, _ error) { b.Commit(r) }
		if err := b.Append(r); err != nil {
			b.t.Fatal(err)
		}
		r.Buf.Release()
	}
	for b.Step() {
	}
}

// round writes n whole chunks, advances the clock and runs the destager. It returns the number of map flushes
// and of resting extents.
func (b *pacedBrick) round(n int, later time.Duration) (flushes uint64, resting int) {
	before := b.Stats().MapFlushes
	b.put(n, 64, placement.Full)
	b.time = b.time.Add(later)
	if err := b.destageRound(); err != nil {
		b.t.Fatal(err)
	}
	resting, _ = b.alloc.Resting()
	return b.Stats().MapFlushes - before, resting
}

// TestLargeWritesFlushTheMapSeldom checks that overwritten chunks are destaged immediately, and that one map
// flush frees their old extents after a second.
func TestLargeWritesFlushTheMapSeldom(t *testing.T) {
	b := newPacedBrick(t, 2*extent.AmpleBytes)
	b.round(64, mapFlushInterval)
	for i := 1; i <= 3; i++ {
		if flushes, resting := b.round(extent.Step, destageTick); flushes != 0 || resting != i*extent.Step || b.alloc.Unclaimed() < 2*extent.Step {
			t.Fatalf("round %d: %d flushes, %d extents rest and %d are free", i, flushes, resting, b.alloc.Unclaimed())
		}
	}
	if flushes, resting := b.round(0, mapFlushPause); flushes != 1 || resting != 0 {
		t.Errorf("after a second: %d flushes, and %d extents rest", flushes, resting)
	}
	held := b.alloc.Unclaimed()
	b.round(0, giveBackInterval)
	if b.round(0, giveBackInterval); held < 4*extent.Step || b.alloc.Unclaimed() >= 3*extent.Step {
		t.Errorf("%d extents were free, and %d are when nobody needs them", held, b.alloc.Unclaimed())
	}
}

// TestLargeWritesOnALargeDrive checks that the map is flushed only after mapFlushPauseMax while few extents are resting.
func TestLargeWritesOnALargeDrive(t *testing.T) {
	b := newPacedBrick(t, 2*extent.AmpleBytes, func(o *Options) { o.CapacityBytes = 0 })
	b.round(64, mapFlushInterval)
	if flushes, _ := b.round(extent.Step+1, mapFlushPauseMax/2); flushes != 0 {
		t.Errorf("%d early flushes", flushes)
	}
	if flushes, resting := b.round(0, mapFlushPauseMax/2); flushes != 1 || resting != 0 {
		t.Errorf("after the pause: %d flushes, and %d extents rest", flushes, resting)
	}
}

// TestOverwritesLeaveScarceSpaceAlone checks that, when space is scarce, the brick flushes the map as often
// as necessary instead of allocating more.
func TestOverwritesLeaveScarceSpaceAlone(t *testing.T) {
	b := newPacedBrick(t, extent.AmpleBytes/2)
	b.round(64, mapFlushInterval)
	held := b.alloc.Slack()
	for range 3 {
		if b.round(extent.Step, destageTick); b.alloc.Slack() != held || b.alloc.Unclaimed() < extent.Step {
			t.Fatalf("%d extents are held beside the data, %d were; %d are free", b.alloc.Slack(), held, b.alloc.Unclaimed())
		}
	}
}

// TestBatchOfABacklogIsBounded checks that the size limit of a batch includes the younger records of its
// chunks.
func TestBatchOfABacklogIsBounded(t *testing.T) {
	b := newPacedBrick(t, extent.AmpleBytes)
	const each = placement.ChunkSize - placement.BlockSize
	b.put(1200, 300, placement.Full&^1)
	if n, err := b.destageBatch(b.now()); err != nil || n == 0 || (n-4)*each > 2*batchBytes {
		t.Errorf("a batch of %d MiB: %v", n*each>>20, err)
	}
}

func TestPrefetchLeavesOutWhatIsCached(t *testing.T) {
	b := newPacedBrick(t, extent.AmpleBytes)
	b.put(2, 2, 1)
	b.put(1, 1, placement.Full)
	for c, want := range []bool{false, true} {
		if b.Prefetch(Prefetch{Family: 1, Lineage: []placement.Epoch{1}, First: placement.Chunk(c), Count: 1}); b.StepRead() != want {
			t.Errorf("chunk %d is read: %t", c, !want)
		}
	}
}

// TestBatchesGather checks that a second consumer starts only with a full batch, and that no item is left
// behind.
func TestBatchesGather(t *testing.T) {
	var q queue[int]
	q.init()
	want := func(what string, batches ...int) {
		t.Helper()
		var got []int
		for q.batchDue() {
			got = append(got, len(q.popBatch(nil, true)))
		}
		if !slices.Equal(got, batches) {
			t.Errorf("%s: batches of %v, want %v", what, got, batches)
		}
	}
	q.push(1)
	want("alone", 1)
	q.push(make([]int, batchMax-1)...)
	want("while one is in flight")
	q.push(make([]int, batchMax+3)...)
	want("two are full", batchMax, batchMax)
	q.done()
	q.done()
	want("one is still in flight")
	q.done()
	want("all are done", 2)
}
