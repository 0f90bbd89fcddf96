package brick

import (
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// capacityFor returns the capacity of a small brick with the given number of extents.
func (o *Options) capacityFor(extents int64) int64 {
	return o.JournalBytes + extent.BallastMin + superCopies*superStride + extents*(extent.Size+extent.MapShare)
}

// TestFull checks that a full brick fails writes that need space with exactly ENOSPC, that reads and
// overwrites (even of whole chunks) still work, and that zeroing frees space.
func TestFull(t *testing.T) {
	const chunks = 40
	g := newRig(11, func(o *Options) { o.CapacityBytes = o.capacityFor(chunks) })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(c int, m placement.Mask, kind Kind) error {
		return g.append(&modelRecord{r: &Record{Kind: kind, Key: placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}}, mask: m})
	}
	drain := func() {
		t.Helper()
		if err := g.destageAll(); err != nil {
			t.Fatal(err)
		}
	}
	for c := range chunks { // half by journal, half straight to extents
		m := placement.Full
		if c%2 == 0 {
			m = placement.Span(c%12, extent.FragsMax+1)
		}
		if err := put(c, m, Write); err != nil {
			t.Fatalf("chunk %d of %d: %v", c, chunks, err)
		}
	}
	for _, settled := range []bool{false, true} {
		if settled {
			drain()
		}
		for _, m := range []placement.Mask{1, placement.Full} {
			if err := put(chunks, m, Write); err != syscall.ENOSPC {
				t.Fatalf("settled %v: one chunk too many: %v, want ENOSPC", settled, err)
			}
		}
		for c := range chunks {
			for _, m := range []placement.Mask{placement.Span(c%16, 1), placement.Full, placement.Span(3, 9)} {
				if !settled && m == placement.Full {
					continue
				}
				if err := put(c, m, Write); err != nil {
					t.Fatalf("settled %v: overwrite %#x of chunk %d: %v", settled, m, c, err)
				}
				for g.b.Step() { // the journal is small
				}
			}
			g.b.StepDestage(0)
			if err := g.b.StepFlushMap(); err != nil {
				t.Fatal(err)
			}
			if err := g.verify(1, placement.Chunk(c)); err != nil {
				t.Fatal(err)
			}
		}
	}
	drain()
	if used, avail, total := g.b.Space(); used != chunks*extent.Size || avail != 0 || total != used {
		t.Errorf("full: used %d available %d total %d", used, avail, total)
	}
	if err := put(chunks, 1, Write); err != syscall.ENOSPC {
		t.Fatalf("one chunk too many: %v, want ENOSPC", err)
	}
	for c := range 3 {
		if err := put(c, placement.Full, Zero); err != nil {
			t.Fatalf("zero on a full brick: %v", err)
		}
	}
	drain()
	if used, avail, _ := g.b.Space(); used != (chunks-3)*extent.Size || avail != 3*extent.Size {
		t.Errorf("three chunks zeroed: used %d available %d", used, avail)
	}
	for c := range 3 {
		if err := put(chunks+c, placement.Full, Write); err != nil {
			t.Fatalf("write into the room that was made: %v", err)
		}
	}
	drain()
	if err := g.audit(); err != nil {
		t.Error(err)
	}
}

// TestMapped checks that Mapped lists each chunk with data once and in order, in any epoch, whether or not it
// is destaged.
func TestMapped(t *testing.T) {
	g := newRig(13, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(epoch placement.Epoch, kind Kind, chunks ...placement.Chunk) {
		t.Helper()
		for _, c := range chunks {
			if err := g.append(&modelRecord{r: &Record{Kind: kind, Key: placement.Key{Family: 1, Node: epoch, Chunk: c}}, mask: placement.Full}); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(1, Write, 2, 4, 6, 20)
	put(2, Write, 4, 9)
	put(3, Zero, 15)
	put(3, Write, 9)
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	var changed []placement.Chunk
	for at, err := range g.b.Mapped(1, &allBuckets, 3, pmap.MaxChunk, []placement.Epoch{3, 2}) {
		if err != nil {
			t.Fatal(err)
		}
		changed = append(changed, at)
	}
	if !slices.Equal(changed, []placement.Chunk{4, 9, 15}) {
		t.Errorf("epochs 2 and 3 have chunks %d", changed)
	}
	put(2, Write, 1, 2, 5, 9, 12, 30)
	put(1, Write, 5)
	put(1, Zero, 13)
	for len(g.open) > 0 { // no further: they are not in the map yet
		g.b.Step()
	}
	for _, c := range []struct {
		from, last placement.Chunk
		want       []placement.Chunk
	}{
		{0, pmap.MaxChunk, []placement.Chunk{1, 2, 4, 5, 6, 9, 12, 20, 30}}, {2, 12, []placement.Chunk{2, 4, 5, 6, 9, 12}},
		{13, 19, nil}, {12, 3, nil}, {21, math.MaxUint64, []placement.Chunk{30}},
	} {
		for most := range len(c.want) + 1 {
			var found []placement.Chunk
			for at, err := range g.b.Mapped(1, &allBuckets, c.from, c.last, nil) {
				if err != nil {
					t.Fatal(err)
				}
				if len(found) == most {
					break
				}
				found = append(found, at)
			}
			if !slices.Equal(found, c.want[:most]) {
				t.Errorf("%d to %d, at most %d: %v, want %v", c.from, c.last, most, found, c.want)
			}
		}
	}
}

// TestFileSystemFull is like TestFull, for a file system that other users have filled.
func TestFileSystemFull(t *testing.T) {
	testenv.SlowRace(t)
	g := newRig(12, func(o *Options) { o.CapacityBytes = 0 })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for c := range placement.Chunk(200) { // so that the journal has its segments
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c % 20}}, mask: 0xff}); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	other, err := g.mem.Create("data.other", 0)
	if err != nil {
		t.Fatal(err)
	}
	for n := int64(64 << 20); n >= 4096; n /= 2 {
		for off := int64(0); other.Allocate(off, n, false) == nil; off += n {
			size, _ := other.Size()
			off = size - n
			if avail, _, _ := g.mem.Free(); avail < 4096 {
				break
			}
			off = max(off, 0)
		}
	}
	full := false
	for c := range placement.Chunk(1 << 14) {
		err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: 0xff})
		for g.b.Step() {
		}
		if full = err == syscall.ENOSPC; full {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if c%64 == 0 {
			if err := g.destageAll(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := g.destageAll(); err != nil || !full || g.b.Failed() != nil {
		t.Fatalf("%v, full %v, failed %v", err, full, g.b.Failed())
	}
}

// TestFullInPlace checks that a destage or extent-write to allocated space is simply retried if it fails for
// lack of space, quota or file descriptors.
func TestFullInPlace(t *testing.T) {
	for _, plan := range []string{
		"write data/* nth=1 fail ENOSPC\nwrite data/* nth=2 fail ENOSPC", "write data/* nth=1 fail EDQUOT", "open data/* nth=1 fail EMFILE",
	} {
		for _, m := range []placement.Mask{1, placement.Full} {
			var fault *vfs.Fault
			g := newRig(13, func(o *Options) {
				fault = vfs.NewFault(o.FS, nil, 1)
				o.FS = fault
				o.Files = NewFileBudget(1)
			})
			if err := g.start(); err != nil {
				t.Fatal(err)
			}
			for range 2 { // fresh space, and then in place
				fault.SetPlan(vfs.MustPlan(plan))
				if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: 1}}, mask: m}); err != nil {
					t.Fatal(err)
				}
				if err := g.audit(); err != nil {
					t.Fatalf("%s, blocks %#x: %v", plan, m, err)
				}
				g.o.Cache.DropFamily(1)
				if err := g.verify(1, 1); err != nil {
					t.Fatalf("%s, blocks %#x: %v", plan, m, err)
				}
			}
			g.b.Kill()
		}
	}
}

// TestPunch checks that the space of zeroed blocks is returned to a real file system.
func TestPunch(t *testing.T) {
	testenv.SlowRace(t)
	o := realOptions(t)
	b := openNew(t, o)
	defer func() { b.Close() }()
	rng := rand.New(rand.NewPCG(1, 1))
	const chunks = 2000
	for _, kind := range []Kind{Write, Zero} {
		before := diskBytes(t, o.Path) // includes the preallocated extents
		var wg sync.WaitGroup
		for c := range placement.Chunk(chunks) {
			r := record(b, rng, placement.Key{Family: 1, Node: 1, Chunk: c}, placement.Full, kind)
			wg.Add(1)
			r.Done = func(r *Record, err error) {
				if err != nil {
					t.Error(err)
				}
				b.Commit(r)
				if r.Buf != nil {
					r.Buf.Release()
				}
				wg.Done()
			}
			if err := b.Append(r); err != nil {
				t.Fatal(err)
			}
		}
		wg.Wait()
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		after := diskBytes(t, o.Path)
		if kind == Write && after < chunks*extent.Size {
			t.Errorf("%d chunks take only %d bytes", chunks, after)
		}
		if kind == Zero && before-after < (chunks-extent.Step)*extent.Size {
			t.Errorf("zeroing %d chunks gave back %d bytes", chunks, before-after)
		}
		b = reopen(t, o)
	}
}

// diskBytes is the space that the data files take on the disk.
func diskBytes(t *testing.T, dir string) (n int64) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "data/*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		info, err := os.Stat(f)
		if err != nil {
			t.Fatal(err)
		}
		n += info.Sys().(*syscall.Stat_t).Blocks * 512
	}
	return n
}

// TestReadersAgainstDestage runs readers, writers, zeros and destages at the same time on a few
// chunks. A reader sees each record completely: all blocks of a chunk have the same number here,
// and it never decreases.
func TestReadersAgainstDestage(t *testing.T) {
	testenv.Long(t)
	o := realOptions(t)
	o.DestageAge = time.Millisecond
	o.PendingBytes = 256 << 10
	o.CapacityBytes = o.capacityFor(24) // extents are reused at once
	b := openNew(t, o)
	defer b.Close()
	const chunks = 4
	records := uint64(1500)
	if testing.Short() {
		records = 500
	}
	var last [chunks]atomic.Uint64 // number of the last record committed
	var stop atomic.Bool
	var wg sync.WaitGroup
	for c := range chunks {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(c), 3))
			for id := uint64(1); id <= records; id++ {
				k := placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}
				r := numbered(b, k, id, rng.IntN(3) == 0)
				done := make(chan error, 1)
				r.Done = func(r *Record, err error) {
					if err == nil {
						b.Commit(r)
						last[c].Store(id)
					}
					done <- err
				}
				if err := b.Append(r); err != nil {
					t.Errorf("append: %v", err)
					return
				}
				r.Buf.Release()
				if err := <-done; err != nil {
					t.Error(err)
					return
				}
				if rng.IntN(8) == 0 {
					b.kickDestage()
				}
			}
		})
	}
	var readers sync.WaitGroup
	for i := range 4 {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 4))
			for !stop.Load() {
				if rng.IntN(3) == 0 {
					o.Cache.DropFamily(1)
				}
				checkNumbered(t, b, rng.IntN(chunks), &last)
			}
		})
	}
	wg.Wait()
	stop.Store(true)
	readers.Wait()
	if n := b.Stats().BadBlocks; n != 0 {
		t.Errorf("%d bad blocks were seen", n)
	}
}

// numbered makes a write of a chunk, or of its even blocks and then a rest that
// is written in the same record, all carrying one number.
func numbered(b *Brick, k placement.Key, id uint64, part bool) *Record {
	m := placement.Full
	if part { // journalled, and destaged in place
		m = placement.Full &^ 1
	}
	r := &Record{Key: k, Mask: m, Bucket: placement.BucketOf(k.Family, k.Chunk)}
	r.Buf = b.o.Pool.Get(blocks(m) * placement.BlockSize)
	for i := range blocks(m) {
		fill(block(r.Buf.Bytes(), i), id)
		r.Sum[i] = checksum(block(r.Buf.Bytes(), i))
	}
	return r
}

func checkNumbered(t *testing.T, b *Brick, c int, last *[4]atomic.Uint64) {
	before := last[c].Load()
	data, err := read(b, 1, []placement.Epoch{1}, placement.Chunk(c))
	if err != nil {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("read: %v", err)
		}
		return
	}
	first, ok := identify(block(data, 1))
	if !ok || first < before {
		t.Errorf("chunk %d: block 1 holds %d (sound: %v), %d was committed before", c, first, ok, before)
	}
	for i := 2; i < placement.BlocksPerChunk; i++ {
		if id, ok := identify(block(data, i)); !ok || id != first {
			t.Errorf("chunk %d: block %d holds %d (sound: %v), block 1 holds %d", c, i, id, ok, first)
		}
	}
}
