package brick

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// scanEntries computes the inventory from the entries of a brick's map.
func scanEntries(b *Brick) (*Brick, error) {
	c := &Brick{o: b.o, pmap: b.pmap, usage: usage{}, missingBlocks: map[LinkID]int64{}, markedChunks: map[memberKey]int64{}}
	// The copy gets files of its own, so that it makes no call that a test counts or lets fail.
	fsys := vfs.NewMemory(1 << 20)
	err := fsys.MkdirAll("data")
	for i := 0; i < b.alloc.Counts().Files && err == nil; i++ {
		_, err = fsys.Create(extent.FileName(i), 0)
	}
	return c, errors.Join(err, c.alloc.Open(extent.Options{FS: fsys, Files: extent.NewFileBudget(1)}), c.readEntries(), c.countStale())
}

// recount checks that the inventory and the allocator agree with the map's entries.
func (g *rig) recount() error {
	if g.b.alloc.ScanDeferred() {
		return nil // the scan is still deferred
	}
	c, err := scanEntries(g.b)
	if err := errors.Join(err, g.b.compareLists()); err != nil {
		return err
	}
	if same, err := c.compareInventory(); err != nil || !same {
		return errors.Join(err, errors.New("the brick's record of its used space is inconsistent"))
	}
	if !maps.Equal(g.b.usage, c.usage) {
		return fmt.Errorf("the epochs take %v blocks, and are counted with %v", c.usage, g.b.usage)
	}
	if !maps.Equal(maps.Collect(g.b.alloc.Pieces()), maps.Collect(c.alloc.Pieces())) {
		return errors.New("the map names other extents than the allocator thinks")
	}
	if _, err := g.b.alloc.Audit(); err != nil {
		return err
	}
	if g.recovery != nil && g.recovery.InventoryWrong {
		return errors.New("at the start the inventory was wrong")
	}
	return nil
}

// busy is a closed brick with a bit of everything in its map.
func busy(t *testing.T, trust int64) (*rig, func(*Options)) {
	t.Helper()
	change := func(o *Options) { o.fullScanMax = trust }
	g := newRig(33, change)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for i := range 400 {
		if err := g.act(); err != nil {
			t.Fatal(err)
		}
		if i%100 == 99 {
			g.epoch++
		}
	}
	if err := errors.Join(g.audit(), g.b.Close()); err != nil {
		t.Fatal(err)
	}
	return g, change
}

// crashAndReopen opens the rig's brick as it was left.
func (g *rig) crashAndReopen() (*Recovery, error) {
	b, rec, err := Open(g.o)
	if err == nil {
		g.b, g.recovery = b, rec
		err = g.recount()
	}
	return rec, err
}

// TestInventoryOfAnOlderPetal checks that the inventory is not trusted after a version that predates it has
// changed the map. The journal's opening number or the applied mark reveals the change.
func TestInventoryOfAnOlderPetal(t *testing.T) {
	t.Run("opening", func(t *testing.T) { olderPetal(t, true) })
	t.Run("mark", func(t *testing.T) { olderPetal(t, false) })
}

func olderPetal(t *testing.T, opens bool) {
	g, _ := busy(t, 1)
	if rec, err := g.crashAndReopen(); err != nil || rec.EntriesRead || rec.ScanDeferred {
		t.Fatalf("after a clean stop all entries are read: %v", err)
	}
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
	if opens {
		j, _, err := journal.Open(g.o.journalOptions(testID.Brick))
		if err := errors.Join(err, j.Close()); err != nil {
			t.Fatal(err)
		}
	}
	m, err := g.openMap()
	if err != nil {
		t.Fatal(err)
	}
	if !opens {
		v, c, err := m.DB.Get(keyInventory) // make the inventory older than the map
		if err != nil {
			t.Fatal(err)
		}
		v = binary.LittleEndian.AppendUint64(slices.Clone(v[:8]), binary.LittleEndian.Uint64(v[8:])-1)
		if err := errors.Join(c.Close(), m.DB.Set(keyInventory, v, pebble.NoSync)); err != nil {
			t.Fatal(err)
		}
	}
	var gone []byte
	err = m.Scan([]byte{pmap.KeyData}, []byte{pmap.KeyData + 1}, func(k placement.Key, e *pmap.Entry) error {
		if e.Kind == pmap.KindExtent {
			gone = pmap.AppendKey(nil, k)
		}
		return nil
	})
	if err := errors.Join(err, m.DB.Delete(gone, pebble.NoSync), m.Flush(nil), m.Close()); err != nil || gone == nil {
		t.Fatal(err)
	}
	if rec, err := g.crashAndReopen(); err != nil || !rec.ScanDeferred {
		t.Errorf("an outdated inventory is trusted: %v", err)
	}
	g.b.Kill()
}

// TestDamagedInventory changes a byte of the map's files while the brick is closed. It checks that the brick
// either fails to open or still knows which extents are used.
func TestDamagedInventory(t *testing.T) {
	g, _ := busy(t, 1)
	whole := g.peb
	if _, err := g.crashAndReopen(); err != nil {
		t.Fatal(err)
	}
	want := maps.Collect(g.b.alloc.Pieces())
	g.b.Kill()
	rng := rand.New(rand.NewPCG(3, 3))
	names, err := whole.List(g.o.mapDir())
	if err != nil {
		t.Fatal(err)
	}
	refused, opened := 0, 0
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return !strings.HasSuffix(n, ".sst") }) {
		name = path.Join(g.o.mapDir(), name)
		info, err := whole.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		for at := int64(0); at < info.Size(); at += 1 + rng.Int64N(info.Size()/20+1) {
			g.mem, g.peb = g.mem.Crash(1), clonePebble(whole)
			flip(t, g.peb, name, at)
			g.options(func(o *Options) { o.fullScanMax = 1 })
			b, rec, err := Open(g.o)
			if err == nil && b.finishScan() != nil {
				b.Kill() // the same, a little later
				err = b.Failed()
			}
			if err != nil {
				refused++
				continue
			}
			opened++
			if !maps.Equal(maps.Collect(b.alloc.Pieces()), want) {
				t.Errorf("byte %d of %s changed: other extents count as used (counted %v)", at, name, rec.EntriesRead)
			}
			b.Kill()
		}
	}
	t.Logf("%d refused, %d opened", refused, opened)
	if refused == 0 || opened == 0 {
		t.Error("the damage did not produce both outcomes")
	}
}

// flip inverts a bit of a file.
func flip(t *testing.T, fs *pebblefs.MemFS, name string, at int64) {
	t.Helper()
	f, err := fs.OpenReadWrite(name, pebblefs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var b [1]byte
	if _, err := f.ReadAt(b[:], at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 4
	if _, err := f.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
}

// TestCrashWhileInventoryIsRenewed cuts the power at every device call of a start that writes the
// inventory again.
func TestCrashWhileInventoryIsRenewed(t *testing.T) {
	g, change := busy(t, 1)
	j, _, err := journal.Open(g.o.journalOptions(testID.Brick)) // as an older version would
	if err := errors.Join(err, j.Close()); err != nil {
		t.Fatal(err)
	}
	mem, maps := g.mem, g.peb
	for at := 1; ; at++ {
		g.mem, g.peb, g.crashed, g.b = mem.Crash(1), clonePebble(maps), nil, nil
		g.options(change)
		g.crashAtCall(at)
		err := g.guard(func() error { _, err := g.crashAndReopen(); return err })
		if !g.powerless() {
			if err != nil || !g.recovery.ScanDeferred || at < 10 {
				t.Fatalf("after %d calls: %v", at, err)
			}
			g.b.Kill()
			return
		}
		if err := g.reopen(change); err != nil {
			t.Fatalf("crash at call %d: %v", at, err)
		}
		g.b.Kill()
	}
}

// TestWritesWhileTheMapIsRead checks that writes during a deferred scan are destaged and overwrite no other
// data.
func TestWritesWhileTheMapIsRead(t *testing.T) {
	testenv.SlowRace(t)
	pool := slab.New(64 << 20)
	o := Options{FS: vfs.NewMemory(1 << 30), MapFS: pebblefs.NewMem(), Path: "brick", Pool: pool, Cache: cache.New(pool, 1<<20),
		JournalBytes: 64 << 20, SegmentBytes: 1 << 20, DestageAge: time.Millisecond, fullScanMax: 1}
	b := openNew(t, o)
	const chunks = 300
	put := func(id uint64, every int) {
		var all sync.WaitGroup
		for c := 0; c < chunks; c += every {
			all.Add(1)
			r := numbered(b, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}, id+uint64(c), c%2 == 0)
			r.Done = func(r *Record, err error) {
				if err != nil {
					t.Error(err)
				}
				b.Commit(r)
				all.Done()
			}
			if err := b.Append(r); err != nil {
				t.Fatal(err)
			}
			r.Buf.Release()
		}
		all.Wait()
	}
	put(1000, 1)
	for life := range uint64(3) {
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		j, _, err := journal.Open(o.journalOptions(testID.Brick)) // as an older version would
		if err := errors.Join(err, j.Close()); err != nil {
			t.Fatal(err)
		}
		var rec *Recovery
		if b, rec, err = Open(o); err != nil || !rec.ScanDeferred {
			t.Fatalf("the map is read before anything is served: %v", err)
		}
		put(2000+1000*life, 3)
		for c := range placement.Chunk(chunks) {
			want := 1000 + uint64(c)
			if c%3 == 0 {
				want += 1000 + 1000*life
			}
			data, err := read(b, 1, []placement.Epoch{1}, c)
			if err != nil {
				t.Fatal(err)
			}
			if id, ok := identify(block(data, 1)); !ok || id != want {
				t.Fatalf("chunk %d holds %d, not %d", c, id, want)
			}
		}
	}
	if err := errors.Join(b.drainIdle(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := Check(o, func(p Problem) { t.Error(p) }); err != nil {
		t.Error(err)
	}
}

// openMap opens the map of a brick that is closed.
func (g *rig) openMap() (*pmap.Map, error) {
	o := g.o
	o.setDefaults()
	return o.openMap(o.MapFS, false)
}
