package extent

import (
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"petal/journal/vfs"
	"petal/placement"
)

// hollowFS pretends to allocate and punch, so that an allocator can manage gigabytes without using memory.
type hollowFS struct {
	vfs.FS
	avail uint64
}

func (h hollowFS) Free() (avail, total uint64, err error) { return h.avail, h.avail, nil }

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
	*Allocator
	t       *testing.T
	rng     *rand.Rand
	extents map[placement.Chunk]uint64
	peak    int64 // the most extents that the brick has held
}

const regionMiB = 512

func newRegion(t *testing.T, avail uint64) *region {
	a, fsys := new(Allocator), hollowFS{vfs.NewMemory(1 << 30), avail}
	if err := errors.Join(fsys.MkdirAll("data"), a.Open(Options{FS: fsys, Files: NewFileBudget(16)})); err != nil {
		t.Fatal(err)
	}
	r := &region{Allocator: a, t: t, rng: rand.New(rand.NewPCG(1, 2)), extents: map[placement.Chunk]uint64{}}
	r.flush()
	return r
}

func (r *region) write(c placement.Chunk, ahead int) {
	x, ok := r.TakeFor(placement.Key{Family: 1, Node: 1, Chunk: c}, ahead, false)
	if !ok {
		r.t.Fatal("no extent is free")
	}
	if old, ok := r.extents[c]; ok {
		r.Rest(old, false)
	}
	r.extents[c] = x
}

// flush does what the destager does to the allocator.
func (r *region) flush() {
	if err := errors.Join(r.Release(r.Resting()), r.GrowAhead(), r.checkRows()); err != nil {
		r.t.Fatal(err)
	}
	r.peak = max(r.peak, r.used+r.free)
}

// overwrite writes every MiB in random order, four at a time. Their chunks alternate with each other and with single
// chunks outside the region. If hints is false, no record has Ahead.
func (r *region) overwrite(hints bool) {
	for n, batch := range slices.Collect(slices.Chunk(r.rng.Perm(regionMiB), 4)) {
		for i := range groupExtents {
			for _, m := range batch {
				if c := placement.Chunk(m*groupExtents + i); hints {
					r.write(c, groupExtents-1-i)
				} else {
					r.write(c, 0)
				}
			}
			r.write(placement.Chunk(regionMiB*groupExtents+r.rng.IntN(500)), 0)
		}
		if n%4 == 3 {
			r.flush()
		}
	}
}

// scatter overwrites all chunks singly, in random order.
func (r *region) scatter() {
	for n, c := range r.rng.Perm(regionMiB * groupExtents) {
		if r.write(placement.Chunk(c), 0); n%256 == 255 {
			r.flush()
		}
	}
}

// broken returns the number of MiB that are not in one row.
func (r *region) broken() (n int) {
	for first := placement.Chunk(0); first < regionMiB*groupExtents; first += groupExtents {
		for i := range placement.Chunk(groupExtents) {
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
	r := newRegion(t, AmpleBytes/2)
	for pass := range 4 {
		if r.overwrite(true); r.broken() != 0 {
			t.Fatalf("pass %d: %d MiB are not in a row", pass, r.broken())
		}
	}
}

// TestUnalignedWritesFillTheirOwnGaps writes runs of 2 MiB in rows of 14, 16 and 2 chunks, as a rebuild does, after another write has left a gap.
func TestUnalignedWritesFillTheirOwnGaps(t *testing.T) {
	r, next := newRegion(t, AmpleBytes/2), placement.Chunk(0)
	row := func(n int) (first uint64) {
		for i := range n {
			r.write(next, n-1-i)
			next++
		}
		return r.extents[next-placement.Chunk(n)]
	}
	row(14)
	for range 3 {
		if first, _, last := row(14), row(16), row(2); last != first+14 {
			t.Errorf("a write that begins at extent %d ends at %d", first, last)
		}
	}
}

// TestScatteredGroupsShareOneSync backs groups that lie between used ones, first on a file system that fills up halfway.
func TestScatteredGroupsShareOneSync(t *testing.T) {
	a, fsys := new(Allocator), vfs.NewFault(vfs.NewMemory(1<<30), nil, 0)
	if err := errors.Join(fsys.MkdirAll("data"), a.Open(Options{FS: fsys, Files: NewFileBudget(16)})); err != nil {
		t.Fatal(err)
	}
	if made, err := a.addFile(); !made {
		t.Fatal(err)
	}
	for x := uint64(0); x < PerFile; x += 2 * groupExtents {
		a.markUsed(x)
	}
	count := map[vfs.Kind]int{}
	fsys.OnOp = func(op vfs.Op) error {
		if count[op.Kind]++; op.Kind == vfs.OpAllocate && count[op.Kind] == 10 {
			return syscall.ENOSPC
		}
		return nil
	}
	before, _, _ := fsys.Free()
	for _, want := range []int64{0, Step} {
		got, err := a.backGroups()
		if now, _, _ := fsys.Free(); got != want || err != nil || int64(before-now) != want*Size {
			t.Errorf("%d extents were backed with %d bytes, want %d extents (error: %v)", got, before-now, want, err)
		}
	}
	if err := a.checkRows(); err != nil || count[vfs.OpSync] != 1 {
		t.Errorf("%d syncs, want 1 (error: %v)", count[vfs.OpSync], err)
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
	plain, ample, scarce := run(2*AmpleBytes, false), run(2*AmpleBytes, true), run(AmpleBytes/2, true)
	if n := ample.broken(); n > 16 { // the writes before the first flush find no rows yet
		t.Errorf("%d MiB are not in a row", n)
	}
	if most := max(ample.peak, scarce.peak); most > plain.peak+Step/2 {
		t.Errorf("the brick holds up to %d extents, but %d without rows", most, plain.peak)
	}
	if scarce.files[0].backed != plain.files[0].backed {
		t.Error("the brick has exchanged extents although space is not ample")
	}
}

// TestHeldExtentsAreFree checks that rows whose other chunks never arrive do not keep any extent from being used.
func TestHeldExtentsAreFree(t *testing.T) {
	r := newRegion(t, AmpleBytes/2)
	for c := placement.Chunk(0); r.free > 0; c += groupExtents {
		r.write(c, groupExtents-1)
	}
	if err := r.checkRows(); err != nil || len(r.rows.open) > 0 {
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
		{2 * AmpleBytes, 4 * Step, false, true},
		{2 * AmpleBytes, 8 * Step, false, false},
		{1 << 40, restingMax - 1, false, true},
		{1 << 40, restingMax, false, false},
		{1 << 40, 2 * Step, true, false},
		{AmpleBytes / 2, Step + 1, false, false},
	} {
		r := newRegion(t, c.avail)
		r.resting = slices.Repeat([]Freed{{Punch: c.punch}}, c.resting)
		if r.MayKeepResting() != c.want {
			t.Errorf("%+v: the result is %t", c, !c.want)
		}
	}
}
