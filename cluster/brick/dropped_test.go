package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestCommittedAfterDrop checks that records leave no data if they are committed after their family was
// dropped, whether they were prepared before the drop or arrived later.
func TestCommittedAfterDrop(t *testing.T) {
	g := newRig(21, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	var prepared []*Record
	add := func(c placement.Chunk, m placement.Mask) {
		t.Helper()
		r := record(g.b, g.rng, placement.Key{Family: 1, Node: 1, Chunk: c}, m, Write)
		r.Ver, r.Seq, r.Excluded = 1, uint64(len(prepared)+1), 2
		r.Done = func(_ *Record, err error) {
			if err != nil {
				t.Error(err)
			}
		}
		if err := g.b.Append(r); err != nil {
			t.Fatal(err)
		}
		prepared = append(prepared, r)
		for g.b.Step() {
		}
	}
	_, before, _ := g.b.Space()
	add(1, placement.Full)
	add(1, 3)
	add(2, 1)
	g.b.DropFamily(1, func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	for g.b.Step() || g.b.StepDestage(0) {
	}
	add(2, 6)
	add(3, placement.Full)
	for _, r := range prepared {
		g.b.Commit(r)
	}
	for g.b.Step() || g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	if n := g.b.Usage(1, 0); n != 0 {
		t.Errorf("the dropped family takes %d bytes", n)
	}
	if f, err := g.b.Families(nil); err != nil || len(f) > 0 {
		t.Errorf("there is something of families %v, %v", f, err)
	}
	if n := g.b.markedChunks[memberKey{prepared[0].Link, 1}]; n != 0 {
		t.Errorf("%d chunks have marks", n)
	}
	if _, after, _ := g.b.Space(); after != before {
		t.Errorf("%d bytes are available, %d were before", after, before)
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
}

// TestDropLeavesNoGapInBucket crashes after a family was dropped. The record in doubt that follows that family's record in a bucket must
// still follow it afterwards, whether that one is committed or in doubt too. A member would otherwise undo it, although it may be acknowledged.
func TestDropLeavesNoGapInBucket(t *testing.T) {
	testenv.PastLoss(t)
	for _, committed := range []bool{true, false} {
		g := startMember(t, 1)
		gone, other := placement.Key{Family: 1, Node: 1}, placement.Key{Family: 2, Node: 1}
		bucket := placement.BucketOf(gone.Family, gone.Chunk)
		other.Chunk = bucketChunk(other.Family, bucket, 0)
		g.put(t, gone, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, committed)
		g.b.DropFamily(gone.Family, func(error) {})
		g.runSteps()
		g.put(t, other, 1, placement.Stamp{Ver: 1, Seq: 2}, false)
		g.crashAndReopen(t)
		next := g.last(bucket).Committed.Seq + 1
		for _, r := range g.recovery.Prepared {
			if r.Seq == next {
				next++
			}
			g.b.Commit(r)
		}
		if next != 3 {
			t.Errorf("committed %t: the bucket lacks record %d", committed, next)
		}
		for g.b.Step() || g.b.StepDestage(0) {
		}
		if f, err := g.b.Families(nil); err != nil || len(f) != 1 || f[0] != other.Family {
			t.Errorf("committed %t: the brick has the families %v, error %v", committed, f, err)
		}
	}
}

// TestDropDuringRelocation destages the drop of a family while the copy of one of its committed records is not durable yet.
func TestDropDuringRelocation(t *testing.T) {
	g := startMember(t, 1)
	o := g.put(t, placement.Key{Family: 1, Node: 1}, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, false)
	g.b.DropFamily(1, func(error) {})
	g.runSteps()
	g.b.relocateOne(o.r.p)
	g.b.Commit(o.r)
	for g.b.StepDestage(0) || g.b.Step() {
	}
	if f, err := g.b.Families(nil); err != nil || len(f) > 0 || g.b.order.applied.Load() != uint64(g.b.journal.Next()-1) {
		t.Errorf("the brick has the families %v, error %v, and has applied its journal up to %d", f, err, g.b.order.applied.Load())
	}
}
