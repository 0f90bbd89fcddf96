package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// undone returns a brick that left its link and rejoined it before a power failure. The map has none of that,
// or all of it if flushed is true, and the journal replays it. left runs before the discard.
func undone(t *testing.T, flushed bool, left func(g *memberRig, k placement.Key)) (g *memberRig, old, back placement.Key) {
	t.Helper()
	g = startMember(t, 5)
	doubt := g.record(&memberOp{typ: typeWrite, key: placement.Key{Family: 2, Node: 1, Chunk: 1}, mask: 1, stamp: placement.Stamp{Ver: 1, Seq: 1}})
	doubt.Link.Position++
	if err := g.b.Append(doubt); err != nil {
		t.Fatal(err)
	}
	doubt.Buf.Release()
	old = placement.Key{Family: 1, Node: 1, Chunk: 1}
	back = placement.Key{Family: 1, Node: 1, Chunk: placement.Buckets + 1}
	g.put(t, old, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, true)
	g.destageAndFlush(t)
	left(g, old)
	over := false
	g.b.Discard(memberLink, func(placement.Bucket) bool { return true }, []placement.Family{1}, func(err error) { over = err == nil })
	for range 5 {
		g.runSteps()
		g.b.StepDestage(0)
	}
	if !over {
		t.Fatal("the discard does not complete")
	}
	for _, o := range g.ops {
		o.gone = true
	}
	g.ver = 4
	g.addMissing([]Mark{{placement.BucketOf(1, 1), old, 0x00f0}, {placement.BucketOf(1, 1), back, 0x0f00}}, placement.Stamp{Ver: 4, Seq: 7})
	g.runSteps()
	if g.b.StepDestage(0); flushed {
		g.destageAndFlush(t)
	}
	g.crashAndReopen(t)
	for _, r := range g.recovery.Recent {
		if r.Link == memberLink && r.Stamp.Ver < g.ver {
			t.Errorf("record %+v from before the discard is remembered", r)
		}
	}
	return g, old, back
}

// destageAndFlush destages all that it can and flushes the map.
func (g *memberRig) destageAndFlush(t testing.TB) {
	t.Helper()
	for g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
}

// hasReturned checks the brick that undone returned, until everything is destaged again.
func (g *memberRig) hasReturned(t *testing.T, keys ...placement.Key) {
	t.Helper()
	for step := 0; ; step++ {
		for _, k := range keys {
			if err := g.verify(k); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		}
		if err := g.verifyStale(); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		if !g.b.StepDestage(0) {
			return
		}
	}
}

// TestDiscardUndone checks that a link that returns to a brick does not read its earlier data, even if a
// crash has restored that data to the map.
func TestDiscardUndone(t *testing.T) {
	testenv.PastLoss(t)
	for _, flushed := range []bool{false, true} {
		g, old, back := undone(t, flushed, func(*memberRig, placement.Key) {})
		g.hasReturned(t, old, back)
	}
}

// TestDiscardOfNothingUndone discards a link that has no data left but still has records in the journal. It
// checks that, after the link returns, the brick knows its missing blocks and has forgotten the earlier
// marks.
func TestDiscardOfNothingUndone(t *testing.T) {
	testenv.PastLoss(t)
	for _, flushed := range []bool{false, true} {
		g, old, back := undone(t, flushed, func(g *memberRig, k placement.Key) {
			o := g.enter(&memberOp{typ: typeZero, key: k, mask: placement.Full, stamp: placement.Stamp{Ver: 1, Seq: 2}, excl: 2})
			o.r = g.record(o)
			if err := g.b.Append(o.r); err != nil {
				t.Fatal(err)
			}
			g.runSteps()
			g.b.Commit(o.r)
			g.b.StepDestage(0)
			g.b.DropMarks(LinkID{GMap: 4}, 1, 2, func(error) {}) // belongs to another link, and is destaged first
		})
		g.hasReturned(t, old, back)
	}
}

// TestCheckOfADiscardUndone checks that Check does not report blocks that were destaged before a discard or a
// drop, even if a crash has restored their older checksums.
func TestCheckOfADiscardUndone(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		g := startMember(t, 5)
		k := placement.Key{Family: 1, Node: 1, Chunk: 1}
		g.put(t, k, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, true)
		g.destageAndFlush(t)
		g.put(t, k, 0x00f0, placement.Stamp{Ver: 1, Seq: 2}, true)
		g.b.StepDestage(0)
		if deleted {
			g.b.DropFamily(1, func(error) {})
			g.runSteps()
		} else if err := g.leaveLink(); err != nil {
			t.Fatal(err)
		}
		g.crash()
		g.mem, g.peb, g.crashed = g.crashed.mem, g.crashed.peb, nil
		g.options(hold)
		if s, err := Check(g.o, func(p Problem) { t.Errorf("deleted %v: %v", deleted, p) }); err != nil || s.Entries != 1 {
			t.Errorf("%+v, %v", s, err)
		}
	}
}
