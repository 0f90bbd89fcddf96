package brick

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/journal/vfs"
	"petal/placement"
)

// TestAdjacentExtentsOneWrite checks that whole chunks that are queued together take one request if their
// extents are adjacent, and otherwise one request each and a single sync.
func TestAdjacentExtentsOneWrite(t *testing.T) {
	g := newRig(11, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	b := g.b
	var ops []vfs.Kind
	g.mem.OnOp(func(op vfs.Op) {
		if strings.HasPrefix(op.Name, "data/") {
			ops = append(ops, op.Kind)
		}
	})
	write := func(chunks ...placement.Chunk) {
		for _, c := range chunks {
			r := &modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: placement.Full}
			if err := g.append(r); err != nil {
				t.Fatal(err)
			}
		}
	}
	expect := func(when string, want ...vfs.Kind) {
		t.Helper()
		if !b.StepWrite() || b.StepWrite() || !slices.Equal(ops, want) {
			t.Errorf("%s: %v, want %v", when, ops, want)
		}
		ops = nil
		for b.StepJournal() {
		}
	}
	write(1, 2, 3, 4)
	expect("neighbours", vfs.OpWrite)
	write(5)
	if _, ok := b.alloc.take(false); !ok {
		t.Fatal("no extent to leave out")
	}
	write(6, 7)
	expect("two runs", vfs.OpWrite, vfs.OpWrite, vfs.OpSync)
	for c := placement.Chunk(1); c <= 7; c++ {
		b.o.Cache.DropFamily(1)
		if _, err := g.read(1, c, 0, placement.BlocksPerChunk); err != nil {
			t.Errorf("chunk %d: %v", c, err)
		}
	}
	if n := b.Stats().ExtentWrites; n != 7 {
		t.Errorf("%d extent-writes counted, want 7", n)
	}
}

// TestBacklogSharesAJournalWrite checks that extent-writes which wait behind a full batch do not make the journal write,
// and that all of them complete without any further record or timer once the drive has caught up.
func TestBacklogSharesAJournalWrite(t *testing.T) {
	o := realOptions(t)
	defer runtime.GC() // Two collections empty Pebble's pools, whose channels must not outlive the bubble.
	defer runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		var groups, done atomic.Int64
		drive := make(chan struct{})
		fsys := vfs.NewFault(vfs.NewMemory(1<<30), nil, 0)
		fsys.OnOp = func(op vfs.Op) error {
			if op.Kind == vfs.OpWrite && strings.HasPrefix(op.Name, "data/") {
				<-drive
			} else if op.Kind == vfs.OpWrite && strings.HasSuffix(op.Name, ".seg") {
				groups.Add(1)
			}
			return nil
		}
		o.FS, o.MapFS, o.Writers = fsys, pebblefs.NewMem(), 1
		b, rng := openNew(t, o), rand.New(rand.NewPCG(1, 2))
		defer b.Close()
		if err := b.alloc.growAhead(); err != nil {
			t.Error(err)
		}
		var next placement.Chunk
		write := func(n int) (journalWrites int64) {
			before := groups.Load()
			for range n {
				r := record(b, rng, placement.Key{Family: 1, Node: 1, Chunk: next}, placement.Full, Write)
				r.Done = func(r *Record, err error) {
					if b.Commit(r); err == nil {
						done.Add(1)
					}
				}
				if err := b.Append(r); err != nil {
					t.Error(err)
				}
				r.Buf.Release()
				next++
				synctest.Wait()
			}
			return groups.Load() - before
		}
		if n := write(1 + batchMax); n <= batchMax {
			t.Errorf("%d writes to the journal before there was a backlog, want one for each record", n)
		}
		if n := write(2 * batchMax); n != 0 {
			t.Errorf("%d writes to the journal during the backlog, want none", n)
		}
		close(drive)
		if synctest.Wait(); done.Load() != int64(next) {
			t.Errorf("%d of %d records are done", done.Load(), next)
		}
	})
}
