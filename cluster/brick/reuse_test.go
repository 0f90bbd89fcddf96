package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestReuseWhileAppliedMarkWaits holds the applied mark back with a prepared record while later extents are
// freed and reused. The journal then references one extent twice. The test checks that recovery gives it to
// its new chunk.
func TestReuseWhileAppliedMarkWaits(t *testing.T) {
	plenty := func(o *Options) { o.CapacityBytes = 256 << 20 }
	g := newRig(15, plenty)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	stuck := record(g.b, g.rng, placement.Key{Family: 1, Node: 1, Chunk: 100}, 1, Write)
	stuck.Done = func(*Record, error) {}
	if err := g.b.Append(stuck); err != nil {
		t.Fatal(err)
	}
	full := func(c placement.Chunk) uint64 {
		t.Helper()
		r := &modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: placement.Full}
		if err := g.append(r); err != nil {
			t.Fatal(err)
		}
		ext := r.r.p.extent
		g.destageAndFlush(t)
		return ext
	}
	first := full(1)
	full(1)
	if again := full(2); again != first {
		t.Fatalf("extent %d was not used again, %d was", first, again)
	}
	if n := g.b.order.applied.Load(); n != 0 {
		t.Fatalf("the mark moved to %d past a prepared record", n)
	}
	g.crash()
	if err := g.restart(plenty); err != nil {
		t.Fatal(err)
	}
	for c := range placement.Chunk(3) {
		if err := g.verify(1, c); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
}

// TestReuseAfterADrop is the same test with the extent of a late record of a dropped family.
// Neither that record nor the drop leaves anything in the map that could help recovery.
func TestReuseAfterADrop(t *testing.T) {
	testenv.PastLoss(t)
	reusedOnce(t, func(g *rig, late func() uint64) uint64 {
		g.b.DropFamily(2, func(err error) {
			if err != nil {
				t.Error(err)
			}
		})
		g.destageAndFlush(t)
		return late()
	})
}

// TestReuseAfterADiscard is the same test with the extent of a chunk that was discarded.
func TestReuseAfterADiscard(t *testing.T) {
	testenv.PastLoss(t)
	reusedOnce(t, func(g *rig, late func() uint64) uint64 {
		ext := late()
		g.destageAndFlush(t)
		over := false
		g.b.Discard(LinkID{GMap: 2}, func(placement.Bucket) bool { return true }, []placement.Family{2}, func(err error) { over = err == nil })
		g.destageAndFlush(t)
		g.destageAndFlush(t)
		if !over {
			t.Fatal("not over")
		}
		return ext
	})
}

// TestReuseAfterADropAndADiscard is the same test with a family that is dropped before its link is discarded. The discard erases the
// progress from which recovery would learn that the record was committed.
func TestReuseAfterADropAndADiscard(t *testing.T) {
	reusedOnce(t, func(g *rig, late func() uint64) uint64 {
		ext := late()
		g.destageAndFlush(t)
		g.b.DropFamily(2, func(error) {})
		g.destageAndFlush(t)
		g.b.Discard(LinkID{GMap: 2}, func(placement.Bucket) bool { return true }, nil, func(error) {})
		g.destageAndFlush(t)
		return ext
	})
}

// reusedOnce checks that another chunk can reuse the extent that end returns, and keeps it through two
// crashes. end writes a whole chunk of family 2 with late, and drops the family or discards its link.
func reusedOnce(t *testing.T, end func(g *rig, late func() uint64) uint64) {
	plenty := func(o *Options) { o.CapacityBytes = 256 << 20 }
	g := newRig(15, plenty)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	add := func(k placement.Key, m placement.Mask, l LinkID, done func(*Record, error)) uint64 {
		t.Helper()
		r := record(g.b, g.rng, k, m, Write)
		r.Link, r.Ver, r.Seq = l, 1, 1
		r.Done = done
		if err := g.b.Append(r); err != nil {
			t.Fatal(err)
		}
		return r.p.extent
	}
	add(placement.Key{Family: 1, Node: 1, Chunk: 100}, 1, LinkID{GMap: 1}, func(*Record, error) {}) // stays prepared
	ext := end(g, func() uint64 {
		return add(placement.Key{Family: 2, Node: 1, Chunk: 1}, placement.Full, LinkID{GMap: 2}, func(r *Record, _ error) { g.b.Commit(r) })
	})
	g.destageAndFlush(t)
	if err := g.b.alloc.BackSlack(g.b.alloc.Slack() + 1); err != nil { // it was punched
		t.Fatal(err)
	}
	r := &modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: 1}}, mask: placement.Full}
	if err := g.append(r); err != nil {
		t.Fatal(err)
	}
	if again := r.r.p.extent; again != ext {
		t.Fatalf("extent %d was not used again, %d was", ext, again)
	}
	g.destageAndFlush(t)
	g.crash()
	if err := g.reopen(func(o *Options) { plenty(o); hold(o) }); err != nil { // as a member opens it
		t.Fatal(err)
	}
	for range 2 {
		g.crash()
		if err := g.restart(plenty); err != nil {
			t.Fatal(err)
		}
		g.destageAndFlush(t)
		if err := g.audit(); err != nil {
			t.Fatal(err)
		}
	}
}

// destageAndFlush destages all committed records and flushes the map.
func (g *rig) destageAndFlush(t *testing.T) {
	t.Helper()
	for g.b.Step() || g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
}
