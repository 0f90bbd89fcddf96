package brick

import (
	"bytes"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// prepare appends a record for one block of chunk 0, and leaves it durable and not committed.
func (g *rig) prepare(t *testing.T, n placement.Epoch, block int, kind Kind) *modelRecord {
	t.Helper()
	r := &modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: n}, Kind: kind, Merge: true}, mask: 1 << block}
	if err := g.append(r); err != nil {
		t.Fatal(err)
	}
	r.r.Done = func(*Record, error) {}
	for g.b.Step() {
	}
	g.open = nil
	return r
}

// TestMergedWhileRead moves a block from epoch 2 to epoch 1 while a read is searching epoch 3. It checks that
// the read does not return epoch 1's older data from the map.
func TestMergedWhileRead(t *testing.T) {
	var meanwhile atomic.Pointer[func()]
	g := newRig(1, func(o *Options) {
		o.MapFS = errorfs.Wrap(o.MapFS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if f := meanwhile.Load(); f != nil && op.Kind == errorfs.OpFileReadAt && bytes.Contains(debug.Stack(), []byte("findOnce(")) {
				meanwhile.Store(nil)
				(*f)()
			}
			return nil
		}))
	})
	err := g.start()
	if err != nil {
		t.Fatal(err)
	}
	old := g.prepare(t, 1, 5, Write)
	g.b.Commit(old.r)
	g.b.Commit(g.prepare(t, 2, 5, Write).r)
	g.b.Commit(g.prepare(t, 3, 0, Write).r)
	for g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	g.b.Commit(g.prepare(t, 2, 1, Write).r) // epoch 2 has a pending record, and epoch 1 has none
	written, erased := g.prepare(t, 1, 5, Write), g.prepare(t, 2, 5, Absent)
	g.o.Cache.DropFamily(1)
	if err := g.b.pmap.Close(); err != nil {
		t.Fatal(err)
	}
	if g.b.pmap, err = g.openMap(); err != nil { // it has nothing in memory
		t.Fatal(err)
	}
	meanwhile.Store(new(func() {
		g.b.Commit(written.r)
		g.b.Commit(erased.r)
	}))
	now, err := g.read(3, 0, 5, 1)
	if err != nil || meanwhile.Load() != nil {
		t.Fatal("nothing happened during the read", err)
	}
	if now[0] != written.set[5] {
		t.Errorf("the read finds write %d, not %d; the older one is %d", now[0], written.set[5], old.set[5])
	}
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestEraseWaitsForTheParent checks that the map has a moved block at one of the two epochs at all times, also
// when the write to the parent cannot be destaged yet.
func TestEraseWaitsForTheParent(t *testing.T) {
	g := newRig(1, func(*Options) {})
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	has := func(n placement.Epoch) bool {
		t.Helper()
		for g.b.StepDestage(0) {
		}
		var e pmap.Entry
		if err := g.b.pmap.Lookup(placement.Key{Family: 1, Node: n}, &e); err != nil {
			t.Fatal(err)
		}
		return e.Valid>>5&1 != 0
	}
	g.b.Commit(g.prepare(t, 2, 5, Write).r)
	open := g.prepare(t, 1, 0, Write)
	g.b.Commit(g.prepare(t, 1, 5, Write).r)
	g.b.Commit(g.prepare(t, 2, 5, Absent).r)
	if has(1) || !has(2) {
		t.Errorf("while the write waits, the parent has the block: %t, and the child: %t", has(1), has(2))
	}
	g.b.Commit(open.r)
	if !has(1) || has(2) || g.b.Usage(1, 2) != 0 {
		t.Errorf("in the end, the parent has the block: %t, and the child: %t", has(1), has(2))
	}
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
}
