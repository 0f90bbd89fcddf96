package brick

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/cluster/brick/extent"
	"petal/placement"
	"petal/tools/testenv"
)

// refillWhole durably marks a chunk as missing and appends a fill of the whole chunk.
func (g *memberRig) refillWhole(t testing.TB, k placement.Key) *memberOp {
	t.Helper()
	g.addMissing([]Mark{{placement.BucketOf(k.Family, k.Chunk), k, placement.Full}}, placement.Stamp{})
	g.runSteps()
	if err := g.localAt(typeFill, k, placement.Full); err != nil {
		t.Fatal(err)
	}
	return g.ops[len(g.ops)-1]
}

// TestFillIsWrittenOnce checks that a whole-chunk fill writes its data once and journals only checksums, even
// while marks and another link are being discarded.
func TestFillIsWrittenOnce(t *testing.T) {
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 9}
	g.b.DropMarks(memberLink, 3, 5, func(error) {})
	g.b.Discard(LinkID{GMap: 3, Position: 2}, func(b placement.Bucket) bool { return b == 1 }, []placement.Family{1}, func(error) {})
	o := g.refillWhole(t, k)
	g.runSteps()
	before, _ := g.b.JournalFill()
	if err := g.b.drain(); err != nil {
		t.Fatal(err)
	}
	if s := g.b.Stats(); !o.done || s.ExtentWrites != 1 || s.DestageBlocks != 0 || before >= extent.Size {
		t.Errorf("done %v, %d extents and %d blocks written, the journal has %d bytes", o.done, s.ExtentWrites, s.DestageBlocks, before)
	}
	if err := g.verify(k); err != nil {
		t.Error(err)
	}
}

// TestTornFill fails the power after a fill is journalled but before its extent is written. It checks that
// the chunk is missing again, except for blocks written meanwhile, and can be refilled.
func TestTornFill(t *testing.T) {
	for _, written := range []placement.Mask{0, 0x00f0, placement.Full} {
		g := startMember(t, 3)
		k := placement.Key{Family: 1, Node: 1, Chunk: 9}
		o := g.refillWhole(t, k)
		var w *memberOp
		if written != 0 {
			w = g.enter(&memberOp{typ: typeWrite, key: k, mask: written, stamp: placement.Stamp{Ver: 1, Seq: 1}})
			w.r = g.record(w)
			if err := g.b.Append(w.r); err != nil {
				t.Fatal(err)
			}
			w.r.Buf.Release()
		}
		for g.b.StepJournal() {
		}
		if o.done {
			t.Fatal("a fill is done before its extent is written")
		}
		decided := func() {
			t.Helper()
			g.crashAndReopen(t)
			for _, r := range g.recovery.Prepared {
				w.committed, w.r = true, r
				g.b.Commit(r)
			}
		}
		decided()
		if o.gone = true; g.recovery.Torn == 0 {
			t.Errorf("%#x written: nothing was found to be torn", written)
		}
		if w != nil {
			w.gone = !w.committed // whole chunks are torn, too
		}
		if err := g.verify(k); err != nil {
			t.Errorf("%#x written: %v", written, err)
		}
		if err := g.localAt(typeFill, k, placement.Full); err != nil {
			t.Fatal(err)
		}
		g.runSteps()
		decided()
		if err := g.verify(k); err != nil {
			t.Errorf("%#x written, filled again: %v", written, err)
		}
	}
}

// TestTornFillUnderDoubt checks that records in doubt do not hide a torn fill. After they are abandoned, the
// chunk is missing if the fill was torn, and otherwise has the fill's data.
func TestTornFillUnderDoubt(t *testing.T) {
	testenv.PastLoss(t)
	for _, torn := range []bool{true, false} {
		g := startMember(t, 3)
		k := placement.Key{Family: 1, Node: 1, Chunk: 9}
		o := g.refillWhole(t, k)
		for !torn && g.b.StepWrite() {
		}
		for seq, m := range []placement.Mask{0x00ff, 0xff00} {
			w := g.enter(&memberOp{typ: typeWrite, key: k, mask: m, stamp: placement.Stamp{Ver: 1, Seq: uint64(seq + 1)}, gone: true})
			w.r = g.record(w)
			if err := g.b.Append(w.r); err != nil {
				t.Fatal(err)
			}
			w.r.Buf.Release()
		}
		for g.b.StepJournal() {
		}
		g.crashAndReopen(t)
		for _, r := range slices.Backward(g.recovery.Prepared) {
			g.b.Abandon(r, func(error) {})
		}
		g.runSteps()
		o.gone = torn
		if err := g.verify(k); err != nil || len(g.recovery.Prepared) != 2 {
			t.Errorf("torn: %v, %d records in doubt: %v", torn, len(g.recovery.Prepared), err)
		}
	}
}

// TestTornWriteOverFill fails the power while a write is being destaged over a fill, before the journal shows
// either as complete. It checks that the fill's other blocks are kept, because their source may have
// discarded them.
func TestTornWriteOverFill(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 9}
	o := g.refillWhole(t, k)
	w := g.put(t, k, 0x00f0, placement.Stamp{Ver: 1, Seq: 1}, true)
	if !o.done {
		t.Fatal("the fill does not complete")
	}
	at := extent.Slot(o.r.p.extent<<4 | 5).Offset()
	g.crash()
	g.crashed.mem.Damage(extent.FileName(0), at, func(p []byte) { p[0]++ }, 1)
	for range 2 {
		if err := g.reopen(hold); err != nil {
			t.Fatal(err)
		}
		if len(g.recovery.Prepared) != 1 {
			t.Fatalf("in doubt are %v", g.recovery.Prepared)
		}
		g.runSteps()
		g.crash()
	}
	if err := g.reopen(hold); err != nil {
		t.Fatal(err)
	}
	if w.r = g.recovery.Prepared[0]; w.r.Mask != w.mask {
		t.Fatalf("in doubt is %+v", w.r)
	}
	g.b.Commit(w.r)
	for range 2 {
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
		g.destageAndFlush(t)
	}
}

// TestWriteDuringFill checks that a write survives if it arrives while a fill is checking that the whole
// chunk is missing. Either the write follows the fill in the journal, or the fill becomes conditional. The
// test uses the brick's clock to act at that moment.
func TestWriteDuringFill(t *testing.T) {
	o := realOptions(t)
	var during atomic.Pointer[func()]
	o.Now = func() time.Time {
		if f := during.Swap(nil); f != nil {
			go (*f)()
			for range 1000 {
				runtime.Gosched()
			}
		}
		return time.Now()
	}
	b := openNew(t, o)
	defer func() { b.Close() }()
	rng := rand.New(rand.NewPCG(1, 2))
	var want [20][]byte
	for c := range placement.Chunk(len(want)) {
		k := placement.Key{Family: 1, Node: 1, Chunk: c}
		done := make(chan error, 1) // AddMissing may call back before it returns
		bucket := placement.BucketOf(1, c)
		b.AddMissing(memberLink, bucket, []Mark{{bucket, k, placement.Full}}, placement.Stamp{}, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		x, w := record(b, rng, k, placement.Full, Write), record(b, rng, k, 1<<5, Write)
		want[c] = bytes.Clone(x.Buf.Bytes())
		copy(block(want[c], 5), w.Buf.Bytes())
		x.Link, x.Done = memberLink, func(_ *Record, err error) { done <- err }
		written := make(chan struct{})
		f := func() { write(t, b, w); close(written) }
		during.Store(&f)
		if err := b.AppendFill(x); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		<-written
		x.Buf.Release()
		w.Buf.Release()
	}
	for _, again := range []bool{false, true} {
		if again {
			if err := b.Close(); err != nil {
				t.Fatal(err)
			}
			b = reopen(t, o)
		}
		for c := range want {
			if got, err := read(b, 1, []placement.Epoch{1}, placement.Chunk(c)); err != nil || !bytes.Equal(got, want[c]) {
				t.Fatalf("opened again: %v: chunk %d is not what was written to it last: %v", again, c, err)
			}
		}
	}
}

// TestDestageDuringFill checks that a write survives if it is destaged while a whole-chunk fill is reading
// the map.
func TestDestageDuringFill(t *testing.T) {
	testenv.PastLoss(t)
	o := realOptions(t)
	o.Manual, o.Cache = true, nil
	var looking atomic.Pointer[func()] // Pebble also reads in the background
	o.MapFS = errorfs.Wrap(pebblefs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && looking.Load() != nil && bytes.Contains(debug.Stack(), []byte("fillExtent(")) {
			(*looking.Swap(nil))()
		}
		return nil
	}))
	b := openNew(t, o)
	defer func() { b.Close() }()
	k := placement.Key{Family: 1, Node: 1, Chunk: 3}
	b.AddMissing(memberLink, 3, []Mark{{3, k, placement.Full}}, placement.Stamp{}, func(error) {})
	for b.Step() || b.StepDestage(0) {
	}
	if err := b.Close(); err != nil { // the map is in tables now
		t.Fatal(err)
	}
	b = reopen(t, o)
	defer b.pmap.Cache.Reserve(1 << 40)() // keep the tables out of the cache

	rng := rand.New(rand.NewPCG(1, 2))
	w, f := record(b, rng, k, 1<<5, Write), record(b, rng, k, placement.Full, Write)
	w.Done = func(r *Record, err error) { b.Commit(r) }
	f.Link, f.Done = memberLink, func(*Record, error) {}
	if err := b.Append(w); err != nil {
		t.Fatal(err)
	}
	for b.Step() {
	}
	d := &b.destager
	b.chooseChunks(b.now())
	if err := d.planBatch(b); err != nil {
		t.Fatal(err)
	}
	d.queueWrites()
	if err := b.writeBlocks(); err != nil {
		t.Fatal(err)
	}
	b.pmap.ForgetAll()
	destage := sync.OnceFunc(func() {
		if err := b.applyBatch(); err != nil {
			t.Error(err)
		}
	})
	looking.Store(&destage)
	if err := b.AppendFill(f); err != nil {
		t.Fatal(err)
	}
	destage()
	for b.Step() {
	}
	var at places
	if _, err := b.findAt(k, placement.Full, &at, false); err != nil || at[5].sum != w.Sum[0] || at[4].sum != f.Sum[4] {
		t.Errorf("the written or the filled data is lost: %v", err)
	}
	at.release()
	d.batch[0].release()
	d.batch, d.writes = nil, nil
	w.Buf.Release()
	f.Buf.Release()
}

// TestFillBehindADiscard checks that a fill of a chunk that is being discarded restores nothing, whether the
// discard's record or its batch is in flight.
func TestFillBehindADiscard(t *testing.T) {
	testenv.PastLoss(t)
	for _, journalled := range []bool{false, true} {
		g := startMember(t, 3)
		k := placement.Key{Family: 1, Node: 1, Chunk: 9}
		bucket := placement.BucketOf(1, 9)
		g.addMissing([]Mark{{bucket, k, placement.Full}}, placement.Stamp{})
		g.runSteps()
		g.b.Discard(memberLink, func(b placement.Bucket) bool { return b == bucket }, []placement.Family{1}, func(error) {})
		for journalled && g.b.StepJournal() {
		}
		if err := g.localAt(typeFill, k, placement.Full); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			g.runSteps()
			if err := g.b.drain(); err != nil {
				t.Fatal(err)
			}
			if keys, err := g.b.Keys(1, bucket, placement.Key{}, make([]placement.Key, 0, 4)); len(keys) > 0 || err != nil {
				t.Fatalf("the discard journalled before: %v: %v is there again, %v", journalled, keys, err)
			}
			g.crashAndReopen(t)
		}
	}
}
