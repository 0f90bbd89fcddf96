package brick

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"petal/cluster/cache"
	"petal/journal/vfs"
	"petal/placement"
)

// checkRows compares the allocator's classes and counts of groups with its bitmaps.
func checkRows(a *allocator) error {
	var count [groupExtents + 1]int64
	for _, d := range a.files {
		for g, class := range d.classes {
			longest := uint8(0)
			for m := a.rows.available(d, uint64(d.index*extentsPerFile+g*groupExtents)); m != 0; m &= m << 1 {
				longest++
			}
			if count[class]++; class != longest {
				return fmt.Errorf("group %d of file %d is in class %d, want %d", g, d.index, class, longest)
			}
		}
	}
	if count[0] = 0; count != a.rows.count {
		return fmt.Errorf("the classes count %v groups, want %v", a.rows.count, count)
	}
	return nil
}

// hollowFS pretends to allocate and punch, so that an allocator can manage gigabytes without using memory.
type hollowFS struct{ roomFS }

type hollowFile struct{ vfs.File }

func (h hollowFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := h.FS.Open(name, how)
	return hollowFile{f}, err
}

func (h hollowFS) Create(name string, how vfs.Mode) (vfs.File, error) {
	f, err := h.FS.Create(name, how)
	return hollowFile{f}, err
}

func (hollowFile) Allocate(int64, int64, bool) error { return nil }
func (hollowFile) Punch(int64, int64) error          { return nil }

// region uses an allocator as the overwrites of a part of a disk do, without any data.
type region struct {
	*allocator
	t       *testing.T
	rng     *rand.Rand
	extents map[placement.Chunk]uint64
	peak    int64 // the most extents that the brick has held
}

const regionMiB = 512

func newRegion(t *testing.T, avail uint64) *region {
	g := newRig(1, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	a := &g.b.alloc
	a.fs, a.limit = hollowFS{roomFS{a.fs, avail}}, 1<<30
	a.open.close()
	a.open.init(a.fs, 16)
	r := &region{allocator: a, t: t, rng: rand.New(rand.NewPCG(1, 2)), extents: map[placement.Chunk]uint64{}}
	r.flush()
	return r
}

func (r *region) write(c placement.Chunk, ahead int) {
	x, ok := r.takeFor(placement.Key{Family: 1, Node: 1, Chunk: c}, ahead, false)
	if !ok {
		r.t.Fatal("no extent is free")
	}
	if old, ok := r.extents[c]; ok {
		r.rest(old, false)
	}
	r.extents[c] = x
}

// flush does what the destager does to the allocator.
func (r *region) flush() {
	if err := errors.Join(r.release(r.restingCount()), r.growAhead(), checkRows(r.allocator)); err != nil {
		r.t.Fatal(err)
	}
	r.peak = max(r.peak, r.used+r.free)
}

// overwrite writes every MiB in random order, four at a time. Their chunks alternate with each other and with single
// chunks outside the region. If hints is false, no record has Ahead.
func (r *region) overwrite(hints bool) {
	for n, batch := range slices.Collect(slices.Chunk(r.rng.Perm(regionMiB), 4)) {
		for i := range RunChunks {
			for _, m := range batch {
				if c := placement.Chunk(m*RunChunks + i); hints {
					r.write(c, RunChunks-1-i)
				} else {
					r.write(c, 0)
				}
			}
			r.write(placement.Chunk(regionMiB*RunChunks+r.rng.IntN(500)), 0)
		}
		if n%4 == 3 {
			r.flush()
		}
	}
}

// scatter overwrites all chunks singly, in random order.
func (r *region) scatter() {
	for n, c := range r.rng.Perm(regionMiB * RunChunks) {
		if r.write(placement.Chunk(c), 0); n%256 == 255 {
			r.flush()
		}
	}
}

// broken returns the number of MiB that are not in one row.
func (r *region) broken() (n int) {
	for first := placement.Chunk(0); first < regionMiB*RunChunks; first += RunChunks {
		for i := range placement.Chunk(RunChunks) {
			if r.extents[first+i] != r.extents[first]+uint64(i) {
				n++
				break
			}
		}
	}
	return n
}

// TestRowsSurviveOverwrites checks that interleaved large writes get rows from the space that earlier ones have freed,
// even if the brick may not renew its rows.
func TestRowsSurviveOverwrites(t *testing.T) {
	r := newRegion(t, ampleBytes/2)
	for pass := range 4 {
		if r.overwrite(true); r.broken() != 0 {
			t.Fatalf("pass %d: %d MiB are not in a row", pass, r.broken())
		}
	}
}

// TestRowsReturnAfterSmallWrites checks that large writes get rows although all free extents were scattered, and that the
// brick takes no more space for that. Unless space is ample, the brick keeps its extents.
func TestRowsReturnAfterSmallWrites(t *testing.T) {
	run := func(avail uint64, hints bool) *region {
		r := newRegion(t, avail)
		r.scatter()
		r.scatter()
		r.overwrite(hints)
		return r
	}
	plain, ample, scarce := run(2*ampleBytes, false), run(2*ampleBytes, true), run(ampleBytes/2, true)
	if n := ample.broken(); n > 16 { // the writes before the first flush find no rows yet
		t.Errorf("%d MiB are not in a row", n)
	}
	if most := max(ample.peak, scarce.peak); most > plain.peak+stepExtents/2 {
		t.Errorf("the brick holds up to %d extents, but %d without rows", most, plain.peak)
	}
	if scarce.files[0].backed != plain.files[0].backed {
		t.Error("the brick has exchanged extents although space is not ample")
	}
}

// TestHeldExtentsAreFree checks that rows whose other chunks never arrive do not keep any extent from being used.
func TestHeldExtentsAreFree(t *testing.T) {
	r := newRegion(t, ampleBytes/2)
	for c := placement.Chunk(0); r.free > 0; c += RunChunks {
		r.write(c, RunChunks-1)
	}
	if err := checkRows(r.allocator); err != nil || len(r.rows.open) > 0 {
		t.Errorf("%d rows are open: %v", len(r.rows.open), err)
	}
}

// TestOverwritesRestWhileSpaceIsAmple checks when the extents that overwrites or UNMAP have freed cause a flush.
func TestOverwritesRestWhileSpaceIsAmple(t *testing.T) {
	for _, c := range []struct {
		avail   uint64
		resting int
		punch   bool
		want    bool
	}{
		{2 * ampleBytes, 4 * stepExtents, false, true},
		{2 * ampleBytes, 8 * stepExtents, false, false},
		{1 << 40, restingMax - 1, false, true},
		{1 << 40, restingMax, false, false},
		{1 << 40, 2 * stepExtents, true, false},
		{ampleBytes / 2, stepExtents + 1, false, false},
	} {
		r := newRegion(t, c.avail)
		r.resting = slices.Repeat([]restingExtent{{punch: c.punch}}, c.resting)
		if r.allocator.mayKeepResting() != c.want {
			t.Errorf("%+v: the result is %t", c, !c.want)
		}
	}
}

// startFaultRig starts a rig that has a cache of 32 MiB and a drive that can fail. The function must ends the test at an error.
func startFaultRig(t *testing.T) (g *rig, fault *vfs.Fault, must func(error)) {
	g = newRig(7, func(o *Options) {
		fault = vfs.NewFault(o.FS, nil, 1)
		o.FS, o.Cache = fault, cache.New(o.Pool, 32<<20)
	})
	must = func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(g.start())
	return g, fault, must
}

// TestReadOfARow checks that a row takes one request, and that a damaged or unreadable chunk fails only its own read.
func TestReadOfARow(t *testing.T) {
	g, fault, must := startFaultRig(t)
	key := func(i int) placement.Key { return placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i)} }
	for i := range RunChunks {
		must(g.append(&modelRecord{r: &Record{Key: key(i), Ahead: RunChunks - 1 - i}, mask: placement.Full}))
		must(g.append(&modelRecord{r: &Record{Key: key(100 + i)}, mask: placement.Full}))
	}
	must(g.destageAll())
	read := func(bad int) (requests uint64) {
		g.o.Cache.DropFamily(1)
		before := g.b.Stats().Reads
		g.b.Prefetch(Prefetch{Family: 1, Lineage: []placement.Epoch{1}, Count: RunChunks, Awaited: true})
		var ops [RunChunks]ReadOp
		left := RunChunks
		for i := range ops {
			ops[i] = ReadOp{Family: 1, Lineage: []placement.Epoch{1}, Chunk: key(i).Chunk, Count: placement.BlocksPerChunk, Done: func(*ReadOp) { left-- }}
			g.b.Read(&ops[i])
		}
		for g.b.Step() {
		}
		for i := range ops {
			op := &ops[i]
			blocks, err := op.Bad()
			if must(err); left != 0 || (blocks != 0) != (i == bad) || blocks&^1 != 0 {
				t.Fatalf("chunk %d is bad, and chunk %d reads with %v; %d reads are left", bad, i, op.Err, left)
			}
			if id, _ := identify(block(op.Bufs[0].Bytes(), 0)); i != bad && id != g.model.chunk(key(i)).committed()[0] {
				t.Errorf("chunk %d holds write %d", i, id)
			}
			op.Bufs.Release()
		}
		return g.b.Stats().Reads - before
	}
	if n := read(-1); n != 1 {
		t.Errorf("an intact row takes %d requests", n)
	}
	var e entry
	must(g.b.pmap.lookup(key(5), &e))
	plan, err := vfs.ParsePlan(fmt.Sprintf("read data/* at=%d+512 fail EIO", e.place(0).offset()))
	must(err)
	fault.SetPlan(plan)
	read(5)
	fault.SetPlan(nil)
	must(g.mem.Damage("data/00000000", int64(e.place(0).offset()), func(p []byte) { p[0]++ }, 1))
	if n := read(5); n != 3 { // a chunk is read twice before it is declared bad
		t.Errorf("a row with a damaged chunk takes %d requests", n)
	}
}

// TestRowUnderOverwrites checks that small writes after a snapshot do not split the request that reads the snapshot's row.
func TestRowUnderOverwrites(t *testing.T) {
	g := newRig(7, func(o *Options) { o.Cache = cache.New(o.Pool, 32<<20) })
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(g.start())
	key := func(epoch placement.Epoch, i int) placement.Key {
		return placement.Key{Family: 1, Node: epoch, Chunk: placement.Chunk(i)}
	}
	for i := range RunChunks {
		must(g.append(&modelRecord{r: &Record{Key: key(1, i), Ahead: RunChunks - 1 - i}, mask: placement.Full}))
	}
	overwritten := map[int]placement.Mask{2: 1 << 7, 3: 1<<1 | 1<<15, 4: 1, 9: placement.Span(5, maxGap)}
	for i := range RunChunks {
		if m := overwritten[i]; m != 0 {
			must(g.append(&modelRecord{r: &Record{Key: key(2, i)}, mask: m}))
		}
	}
	must(g.destageAll())
	g.o.Cache.DropFamily(1)
	before, lineage := g.b.Stats().Reads, []placement.Epoch{2, 1}
	g.b.Prefetch(Prefetch{Family: 1, Lineage: lineage, Count: RunChunks, Awaited: true})
	for g.b.Step() {
	}
	if n := g.b.Stats().Reads - before; n > 2 {
		t.Errorf("the row and the adjacent slots take %d requests", n)
	}
	for i := range RunChunks {
		cached := false
		op := ReadOp{Family: 1, Lineage: lineage, Chunk: placement.Chunk(i), Count: placement.BlocksPerChunk, Done: func(*ReadOp) { cached = true }}
		if g.b.Read(&op); !cached {
			t.Fatalf("chunk %d was not prefetched", i)
		}
		var data []byte
		for _, r := range op.Bufs {
			data = append(data, r.Bytes()...)
		}
		for k := range placement.BlocksPerChunk {
			epoch := 1 + placement.Epoch(overwritten[i]>>k&1)
			if id, _ := identify(block(data, k)); id != g.model.chunk(key(epoch, i)).committed()[k] {
				t.Errorf("block %d of chunk %d holds write %d", k, i, id)
			}
		}
		op.Bufs.Release()
	}
}
