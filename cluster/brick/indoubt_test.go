package brick

import (
	"testing"
	"time"

	"petal/cluster/brick/extent"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRelocatedIsNotReplayed checks that replay does not apply a relocated, destaged record over a later
// record that is below the applied mark.
func TestRelocatedIsNotReplayed(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	p := g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 1}, false)
	for i := uint64(1); ; i++ {
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 8}, 0xff, placement.Stamp{Ver: 1, Seq: i}, true)
		if used, capacity := g.b.JournalFill(); used > capacity/2 {
			break
		}
	}
	q := g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 2}, false)
	g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 9}, 1, placement.Stamp{Ver: 1, Seq: 1}, false) // holds the mark back
	g.clock = g.clock.Add(time.Hour)
	for range 3 {
		g.b.StepDestage(0)
		g.runSteps()
	}
	if p.r.p.LSN() <= q.r.p.LSN() {
		t.Fatalf("the record is at %d, not relocated behind %d", p.r.p.LSN(), q.r.p.LSN())
	}
	for _, o := range []*memberOp{p, q} {
		o.committed = true
		g.b.Commit(o.r)
	}
	for g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		g.crashAndReopen(t)
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRelocatedReplayedInOrder checks that replay repeats a relocated record if it repeats an earlier record
// of the chunk.
func TestRelocatedReplayedInOrder(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	z := g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 9}, 1, placement.Stamp{Ver: 1, Seq: 1}, false) // holds the mark back
	first := g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 1}, true)
	p := g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 2}, false)
	z.r.p.pinned = true
	for i := uint64(1); ; i++ {
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 8}, 0xff, placement.Stamp{Ver: 1, Seq: i}, true)
		if used, capacity := g.b.JournalFill(); used > capacity/2 {
			break
		}
	}
	g.b.relocate()
	g.runSteps()
	if p.r.p.LSN() == p.r.p.origin() {
		t.Fatal("the record was not relocated")
	}
	p.committed = true
	g.b.Commit(p.r)
	g.clock = g.clock.Add(time.Hour)
	for g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	if applied, err := g.b.pmap.Applied(); err != nil || applied >= first.r.LSN {
		t.Fatalf("the mark is at %d: %v", applied, err)
	}
	for range 2 {
		g.crashAndReopen(t)
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
	}
}

// TestAbandonedIsNotRelocated checks that a record is not relocated while its abort is being written, because
// the copy would outlive the abort.
func TestAbandonedIsNotRelocated(t *testing.T) {
	g := startMember(t, 3)
	p := g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 7}, 1, placement.Stamp{Ver: 1, Seq: 1}, false)
	for i := uint64(1); ; i++ {
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 8}, 0xff, placement.Stamp{Ver: 1, Seq: i}, true)
		if used, capacity := g.b.JournalFill(); used > capacity/2 {
			break
		}
	}
	g.b.Abandon(p.r, func(error) {})
	g.b.relocate()
	g.runSteps()
	if n := g.b.Stats().Relocated; n != 0 {
		t.Errorf("%d records were relocated", n)
	}
}

// TestAbandonedAboveExtentWrite checks that an acknowledged extent-write survives when records in doubt that
// cover all of it are abandoned.
func TestAbandonedAboveExtentWrite(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	g.put(t, k, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, true)
	g.put(t, k, 0x00ff, placement.Stamp{Ver: 1, Seq: 2}, false)
	g.put(t, k, 0xff00, placement.Stamp{Ver: 1, Seq: 3}, false)
	g.crashAndReopen(t)
	prepared, err := g.survivors()
	if err != nil || len(prepared) < 2 {
		t.Fatalf("%d in doubt: %v", len(prepared), err)
	}
	for i := len(prepared) - 1; i >= 0; i-- {
		o := prepared[i]
		if o.n == 1 {
			o.committed = true
			g.b.Commit(o.r)
			continue
		}
		g.b.Abandon(o.r, func(error) { o.gone = true })
		g.runSteps()
	}
	if err := g.verify(k); err != nil {
		t.Fatal(err)
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
	if err := g.verify(k); err != nil {
		t.Fatal(err)
	}
}

// TestTornBelowSyncPoint tears an extent-write in blocks that a later record also wrote. The later record is
// undone because it follows another torn one, so it was never destaged. The test checks that recovery does
// not accept it as the cause of the mismatch.
func TestTornBelowSyncPoint(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	issue := func(m placement.Mask, seq uint64) *memberOp {
		o := g.enter(&memberOp{typ: typeWrite, key: k, mask: m, stamp: placement.Stamp{Ver: 1, Seq: seq}})
		o.r = g.record(o)
		if err := g.b.Append(o.r); err != nil {
			t.Fatal(err)
		}
		return o
	}
	first := issue(placement.Full, 1)
	g.b.StepWrite() // its extent is whole, but for what is damaged below
	issue(placement.Full, 2)
	issue(0x00f0, 3)
	g.b.StepJournal()
	at := extent.Slot(first.r.p.extent<<4 | 5).Offset()
	g.mem.Damage("data/00000000", at, func(p []byte) { p[0]++ }, 1)
	g.crashAndReopen(t)
	if n := len(g.recovery.Prepared); n != 0 {
		t.Fatalf("%d records are in doubt, all are torn or behind a torn one: %+v", n, g.recovery.Prepared[0])
	}
	if l := g.last(placement.BucketOf(1, 7)); l != (Progress{}) {
		t.Errorf("claims %+v", l)
	}
	if got, err := g.at(k); err != nil || !same(k, got, state{}) {
		t.Errorf("holds %v, %v", got, err)
	}
}
