package brick

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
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
	if _, ok := b.alloc.Take(false); !ok {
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

// virtual runs a test in virtual time.
func virtual(t *testing.T, f func(*testing.T)) {
	defer runtime.GC() // Two collections empty Pebble's pools, whose channels must not outlive the bubble.
	defer runtime.GC()
	synctest.Test(t, f)
}

// writeAndWait appends a write, counts it when it is done, and waits until all goroutines of the bubble are blocked.
func writeAndWait(t *testing.T, b *Brick, c placement.Chunk, m placement.Mask, done *atomic.Int64) {
	r := record(b, rand.New(rand.NewPCG(1, 2)), placement.Key{Family: 1, Node: 1, Chunk: c}, m, Write)
	r.Done = func(r *Record, err error) {
		if b.Commit(r); err == nil {
			done.Add(1)
		}
	}
	if err := b.Append(r); err != nil {
		t.Error(err)
	}
	r.Buf.Release()
	synctest.Wait()
}

// TestBacklogSharesAJournalWrite checks that extent-writes which wait behind a full batch do not make the journal write,
// and that all of them complete without any further record or timer once the drive has caught up.
func TestBacklogSharesAJournalWrite(t *testing.T) {
	o := realOptions(t)
	virtual(t, func(t *testing.T) {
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
		b := openNew(t, o)
		defer b.Close()
		if err := b.alloc.GrowAhead(); err != nil {
			t.Error(err)
		}
		var next placement.Chunk
		write := func(n int) (journalWrites int64) {
			before := groups.Load()
			for range n {
				writeAndWait(t, b, next, placement.Full, &done)
				next++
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

// TestOverwritesBypassABusyDestager stalls the destager in a small write, and then overwrites a chunk more often than
// there are free extents. No overwrite may go through the journal.
func TestOverwritesBypassABusyDestager(t *testing.T) {
	testenv.SlowRace(t)
	o := realOptions(t)
	virtual(t, func(t *testing.T) {
		var done atomic.Int64
		stalled, drive := make(chan struct{}, 1), make(chan struct{})
		fsys := vfs.NewFault(vfs.NewMemory(4*extent.AmpleBytes), nil, 0)
		fsys.OnOp = func(op vfs.Op) error {
			if op.Kind == vfs.OpWrite && strings.HasPrefix(op.Name, "data/") && op.Len < extent.Size {
				stalled <- struct{}{}
				<-drive
			}
			return nil
		}
		o.FS, o.MapFS, o.CapacityBytes, o.JournalBytes = fsys, pebblefs.NewMem(), 0, 256<<20
		b := openNew(t, o)
		defer b.Close()
		defer close(drive)
		writeAndWait(t, b, 0, placement.Full, &done)
		for b.Stats().PendingChunks > 0 { // only a chunk in the map can be overwritten in place
			<-time.After(destageTick)
		}
		writeAndWait(t, b, 1, 1, &done)
		<-stalled
		n := b.alloc.Unclaimed() + 1
		for range n {
			writeAndWait(t, b, 0, placement.Full, &done)
		}
		if direct := b.Stats().ExtentWrites - 1; direct != uint64(n) || done.Load() != n+2 {
			t.Errorf("of %d overwrites, %d are done and %d went directly to extents", n, done.Load()-2, direct)
		}
	})
}
