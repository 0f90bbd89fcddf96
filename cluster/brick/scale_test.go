package brick

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/hollow"
	"petal/cluster/brick/pmap"
	"petal/cluster/slab"
	"petal/placement"
	"petal/tools/testenv"
)

// hollowRig is a Manual brick whose family 1 has many chunks of zeros.
type hollowRig struct {
	*Brick
	t    *testing.T
	disk *Disk
}

// newHollowRig returns a brick that has the first n chunks in each of the epochs.
func newHollowRig(t *testing.T, n int, epochs ...placement.Epoch) *hollowRig {
	g := &hollowRig{t: t, disk: NewDisk(1 << 30)}
	o := g.options()
	g.must(Create(o, testID))
	g.must(hollow.Inflate(o.FS, o.MapFS, o.Path, func(yield func(placement.Key) bool) {
		for i := 0; i < n*len(epochs) && yield(placement.Key{Family: 1, Node: epochs[i%len(epochs)], Chunk: placement.Chunk(i / len(epochs))}); i++ {
		}
	}))
	g.Brick = reopen(t, o)
	t.Cleanup(func() { g.must(g.Close()) })
	if got, want := g.Usage(1, 0), int64(n*len(epochs))*placement.ChunkSize; got != want {
		t.Fatalf("the family takes %d bytes, want %d", got, want)
	}
	return g
}

func (g *hollowRig) options() Options {
	o := Options{Pool: slab.New(64 << 20), JournalBytes: 16 << 20, SegmentBytes: 1 << 20}
	g.disk.Use(&o)
	o.FS = hollow.FS(o.FS, 16e12)
	return o
}

func (g *hollowRig) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *hollowRig) crash() {
	g.disk = g.disk.Crash(1)
	g.Kill()
	g.Brick = reopen(g.t, g.options())
}

// put writes the first block of a chunk, and waits until that is committed.
func (g *hollowRig) put(k placement.Key, kind Kind) {
	r := record(g.Brick, rand.New(rand.NewPCG(1, 2)), k, 1, kind)
	r.Done = func(r *Record, err error) { g.must(err); g.Commit(r) }
	g.must(g.Append(r))
	for g.Step() {
	}
}

// destage destages at most n batches, and returns the greatest number of map steps that one of them took.
func (g *hollowRig) destage(n int) (most uint64) {
	for more := true; more && n > 0; n-- {
		for g.Step() {
		}
		before := g.Stats().MapSteps
		more = g.StepDestage(0)
		most = max(most, g.Stats().MapSteps-before)
	}
	g.must(g.Failed())
	return most
}

func withPieces(t *testing.T, entries int) {
	was := pieceEntries
	pieceEntries = entries
	t.Cleanup(func() { pieceEntries = was })
}

// TestDropInPieces drops a family of 100 pieces, whose blocks are also marked and partly missing. No batch may be longer than a
// piece, and the writes of another family must be destaged meanwhile.
func TestDropInPieces(t *testing.T) {
	testenv.SlowRace(t)
	const chunks, piece = 5000, 100
	withPieces(t, piece)
	g := newHollowRig(t, chunks, 1, 2)
	link := LinkID{GMap: 1}
	for c := range placement.Chunk(1000) {
		marks := []Mark{{Bucket: 7, Key: placement.Key{Family: 1 + placement.Family(c%2), Node: 1, Chunk: c}, Mask: 3}}
		g.AddMarks(link, 2, marks, 1, g.must)
		g.AddMissing(link, 7, marks, placement.Stamp{}, g.must)
	}
	g.destage(1000)
	over := false
	g.DropFamily(1, func(err error) { g.must(err); over = true })
	most := g.destage(10)
	g.put(placement.Key{Family: 3, Node: 1}, Write)
	if most = max(most, g.destage(3)); over || g.Usage(3, 0) == 0 {
		t.Errorf("the drop has ended: %t; a later write takes %d bytes in the map", over, g.Usage(3, 0))
	}
	if most = max(most, g.destage(1000)); !over || most > 5*piece {
		t.Errorf("the drop has ended: %t; its longest batch took %d steps", over, most)
	}
	if used, marks, missing := g.Usage(1, 0), g.MarkCount(link, 1), g.MissingCount(link); used != 0 || marks != 500 || missing != 2*500 {
		t.Errorf("%d bytes, %d marked chunks and %d missing blocks are left; only those of family 2 should be", used, marks, missing)
	}
	marks, err := g.MarksSince(0, link, 1, 7, placement.Key{}, make([]Mark, 0, 1000))
	if err != nil || len(marks) != 500 || marks[0].Key.Family != 2 {
		t.Errorf("%d marks are listed: %v", len(marks), err)
	}
	g.must(g.compareLists())
}

// TestEpochIsUnlistedInPieces drops an epoch of a family that has many marks and missing blocks. No batch may visit all of them, and
// a crash must not bring back those of the epoch once the drop has been reported.
func TestEpochIsUnlistedInPieces(t *testing.T) {
	const chunks, piece = 1200, 10
	withPieces(t, piece)
	g, link := newHollowRig(t, 1, 1), LinkID{GMap: 1}
	for c := range placement.Chunk(chunks) {
		marks := []Mark{{Bucket: placement.Bucket(c % 5), Key: placement.Key{Family: 1, Node: 1 + placement.Epoch(c%3), Chunk: c}, Mask: 1}}
		g.AddMarks(link, 2, marks, 1, g.must)
		g.AddMissing(link, marks[0].Bucket, marks, placement.Stamp{}, g.must)
	}
	g.destage(1000)
	over := false
	g.DropEpoch(1, 2, func(err error) { g.must(err); over = true })
	most := g.destage(3)
	g.must(g.StepFlushMap()) // so that only the later pieces are replayed
	if most = max(most, g.destage(1000)); !over || most > 2*staleFactor*piece {
		t.Errorf("the drop has ended: %t; its longest batch took %d steps", over, most)
	}
	for _, when := range []string{"before", "after"} {
		if marks, missing := g.MarkCount(link, 1), g.MissingCount(link); marks != chunks*2/3 || missing != chunks*2/3 {
			t.Errorf("%s a crash, %d marked chunks and %d missing blocks are left; only those of the other epochs should be", when, marks, missing)
		}
		g.crash()
		g.destage(1000)
	}
}

// TestMarksAreDroppedInPieces drops 2,000 marks, among which some of a later version must stay.
func TestMarksAreDroppedInPieces(t *testing.T) {
	const piece = 100
	withPieces(t, piece)
	g, link := newHollowRig(t, 1, 1), LinkID{GMap: 1}
	for c := range placement.Chunk(2000) {
		g.AddMarks(link, 2, []Mark{{Bucket: 7, Key: placement.Key{Family: 2, Node: 1, Chunk: c}, Mask: 3}}, 1+uint64(c%4/3), g.must)
	}
	g.destage(1000)
	g.DropMarks(link, 1, 2, g.must)
	most := g.destage(1000)
	marks, err := g.MarksSince(0, link, 1, 7, placement.Key{}, make([]Mark, 0, 2000))
	if count := g.MarkCount(link, 1); err != nil || most > 2*piece || count != 500 || len(marks) != 500 {
		t.Errorf("the longest batch took %d steps; %d marks are counted and %d listed: %v", most, count, len(marks), err)
	}
}

// TestDropFigures measures the memory that the deletion of a disk takes at two sizes, on a real file system.
func TestDropFigures(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, chunks := range []int{320_000, 3_200_000} {
		o := realOptions(t)
		o.FS, o.CapacityBytes = hollow.FS(o.FS, 16e12), 0
		o.MapCacheBytes = 4 << 20 // any scan fills the cache, which has its own budget
		g := &hollowRig{t: t}
		g.must(Create(o, testID))
		g.must(hollow.Inflate(o.FS, pebblefs.Default, o.Path, func(yield func(placement.Key) bool) {
			for i := 0; i < chunks && yield(placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i)}); i++ {
			}
		}))
		g.Brick = reopen(t, o)
		before, most, over := heap(), int64(0), make(chan error, 1)
		g.DropFamily(1, func(err error) { over <- err })
		for sample := time.Tick(50 * time.Millisecond); len(over) == 0; <-sample {
			most = max(most, heap()-before)
		}
		g.must(errors.Join(<-over, g.Close()))
		if t.Logf("deleting %d GiB took %d MiB", chunks*placement.ChunkSize>>30, most>>20); most > 64<<20 {
			t.Error("that is too much")
		}
	}
}

// TestDropSurvivesCrashes checks that a drop continues by itself if its record is replayed, and that a drop which was reported as
// complete leaves nothing, although the map was never flushed.
func TestDropSurvivesCrashes(t *testing.T) {
	withPieces(t, 100)
	for _, batches := range []int{1, 5, 1000} {
		g := newHollowRig(t, 1000, 1, 2)
		g.DropFamily(1, g.must)
		g.destage(batches)
		g.crash()
		g.destage(1000)
		g.must(g.StepFlushMap())
		if left, err := g.Families(nil); err != nil || len(left) > 0 || g.alloc.Counts().Used != 0 {
			t.Errorf("after a crash that followed %d batches, families %v and %d extents are left: %v", batches, left, g.alloc.Counts().Used, err)
		}
	}
}

// TestDiscardDoesNotStartOver checks that the work for each entry of a discarded link does not grow with their number.
func TestDiscardDoesNotStartOver(t *testing.T) {
	testenv.SlowRace(t)
	withPieces(t, 100)
	cost := func(chunks int) float64 {
		g, over := newHollowRig(t, chunks, 1), false
		before := g.Stats().MapSteps
		g.Discard(LinkID{GMap: 1}, func(b placement.Bucket) bool { return b/16%2 == 0 }, []placement.Family{1}, func(err error) { over = err == nil })
		if g.destage(1000); !over || g.Usage(1, 0) != int64(chunks/2)*placement.ChunkSize {
			t.Fatalf("the discard has ended: %t; %d bytes are left", over, g.Usage(1, 0))
		}
		return float64(g.Stats().MapSteps-before) / float64(chunks)
	}
	if small, large := cost(1024), cost(10240); large > 1.5*small {
		t.Errorf("each chunk costs %.1f steps in a small link, and %.1f in a large one", small, large)
	}
}

// TestCoveredExaminesOnlyChanges checks which chunks the passes of a query examine. Epoch 2 has all chunks, and epoch 1 has none
// at first, so nothing is covered.
func TestCoveredExaminesOnlyChanges(t *testing.T) {
	testenv.SlowRace(t)
	const chunks = 3000
	g := newHollowRig(t, chunks, 2)
	q := CoverQuery{Family: 1, Epoch: 1, Over: []Over{{Epoch: 2, Parent: 1, Read: true}}, Buckets: allBuckets}
	pass := func(what string, examines int, want ...placement.Chunk) {
		t.Helper()
		var found []placement.Chunk
		examined := 0
		for from, more := placement.Chunk(0), true; more; { // in pages of 100
			more = false
			for m, err := range g.Covered(q, from, pmap.MaxChunk) {
				if g.must(err); m.Mask != 0 {
					found = append(found, m.Key.Chunk)
				}
				if examined, from = examined+1, m.Key.Chunk+1; examined%100 == 0 {
					more = true
					break
				}
			}
		}
		if examined != examines || !slices.Equal(found, want) {
			t.Errorf("%s: %d chunks were examined and %v found, want %d and %v", what, examined, found, examines, want)
		}
	}
	change := func(kind Kind, epoch placement.Epoch, chunks ...placement.Chunk) {
		for _, c := range chunks {
			g.put(placement.Key{Family: 1, Node: epoch, Chunk: c}, kind)
		}
		g.destage(10)
	}
	for _, err := range g.Covered(q, chunks/2, pmap.MaxChunk) { // a pass that skips the beginning proves nothing about it
		g.must(err)
	}
	pass("the first pass", chunks)
	pass("no change", 0)
	change(Write, 1, 2000, 5, chunks+1)
	change(Write, 3, 6)
	pass("three chunks were written", 3, 5, 2000)
	pass("they were not erased", 2, 5, 2000)
	change(Zero, 1, 5, 2000)
	change(Write, 2, chunks+1)
	pass("two were erased, and one is now covered", 3, chunks+1)
	q.Over = []Over{{Epoch: 4, Parent: 2, Read: true}, {Epoch: 2, Parent: 1}}
	pass("another tree", chunks+1, chunks+1)

	defer func(was int) { coverageMax = was }(coverageMax)
	coverageMax = 2
	change(Write, 1, 7, 8)
	pass("too many changes", chunks+1, 7, 8, chunks+1)
	g.DropFamily(1, g.must)
	if g.destage(10); len(g.coverage.byEpoch) > 0 || g.coverage.size != 0 {
		t.Errorf("after the drop, %d epochs and %d chunks are remembered", len(g.coverage.byEpoch), g.coverage.size)
	}
}
