package brick

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/placement"
)

// pacedBrick is a Manual brick with room to spare, whose time is *now.
func pacedBrick(t *testing.T, now *time.Time) (b *Brick, put func(placement.Chunk, placement.Mask)) {
	o := realOptions(t)
	o.Manual, o.Now, o.JournalBytes = true, func() time.Time { return *now }, 32<<20
	b = openNew(t, o)
	t.Cleanup(func() { b.Close() })
	rng := rand.New(rand.NewPCG(1, 2))
	return b, func(c placement.Chunk, m placement.Mask) {
		r := record(b, rng, placement.Key{Family: 1, Node: 1, Chunk: c}, m, Write)
		r.Done = func(r *Record, _ error) { b.Commit(r) }
		if err := b.Append(r); err != nil {
			t.Fatal(err)
		}
		r.Buf.Release()
	}
}

// TestLargeWritesFlushTheMapSeldom: chunks that are overwritten go home at once, and their extents are
// free after a second, by one flush of the map.
func TestLargeWritesFlushTheMapSeldom(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 200 MiB in one goroutine")
	}
	now := time.Unix(1000, 0)
	b, put := pacedBrick(t, &now)
	round := func(chunks int, later time.Duration) Stats {
		t.Helper()
		for c := range chunks {
			put(placement.Chunk(c%64), placement.Full)
		}
		for b.Step() {
		}
		now = now.Add(later)
		if err := b.destageRound(); err != nil {
			t.Fatal(err)
		}
		return b.Stats()
	}
	first := round(64, mapFlushInterval).MapFlushes
	for range 3 {
		if s := round(stepExtents, destageTick); s.MapFlushes != first {
			t.Fatalf("%d flushes within a second", s.MapFlushes-first)
		}
	}
	if resting, _ := b.alloc.restingCount(); resting != 3*stepExtents || b.alloc.unclaimed() < 2*stepExtents {
		t.Errorf("%d extents rest and %d are free; want all that were replaced, and room to go on", resting, b.alloc.unclaimed())
	}
	s := round(0, mapFlushPause)
	if resting, _ := b.alloc.restingCount(); s.MapFlushes != first+1 || resting != 0 {
		t.Errorf("after a second: %d flushes, and %d extents rest", s.MapFlushes-first, resting)
	}
	held := b.alloc.unclaimed()
	round(0, giveBackInterval)
	if round(0, giveBackInterval); held < 4*stepExtents || b.alloc.unclaimed() >= 3*stepExtents {
		t.Errorf("%d extents were free, and %d are when nobody needs them", held, b.alloc.unclaimed())
	}
}

func TestPrefetchLeavesOutWhatIsCached(t *testing.T) {
	now := time.Unix(1000, 0)
	b, put := pacedBrick(t, &now)
	put(0, placement.Full)
	put(1, 1)
	for b.Step() {
	}
	for c, want := range []bool{false, true} {
		if b.Prefetch(1, []placement.Node{1}, placement.Chunk(c)); b.StepRead() != want {
			t.Errorf("chunk %d is read: %t", c, !want)
		}
	}
}

// TestBatchesGather: a second taker begins only with a full batch, and nothing is left behind.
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
	q.push(make([]int, batchMost-1)...)
	want("while one is under way")
	q.push(make([]int, batchMost+3)...)
	want("two are full", batchMost, batchMost)
	q.done()
	q.done()
	want("one is still under way")
	q.done()
	want("all are done", 2)
}
