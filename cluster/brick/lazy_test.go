package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestTornBeforeALazyWrite commits two writes to a bucket before they are durable and tears the first. It
// checks that the second, which is undone with it, was not destaged.
func TestTornBeforeALazyWrite(t *testing.T) {
	testenv.PastLoss(t)
	plenty := func(o *Options) { o.CapacityBytes, o.HoldPrepared = 256<<20, true }
	g := newRig(17, plenty)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	seq := uint64(0)
	add := func(c placement.Chunk, m placement.Mask, lazy bool) {
		r := record(g.b, g.rng, placement.Key{Family: 1, Node: 1, Chunk: c}, m, Write)
		seq++
		r.Bucket, r.Link, r.Ver, r.Seq, r.Lazy = placement.BucketOf(1, 1), LinkID{GMap: 1}, 1, seq, lazy
		r.Done = func(r *Record, _ error) {
			if !lazy {
				g.b.Commit(r)
			}
		}
		if err := g.b.Append(r); err != nil {
			t.Fatal(err)
		}
		if lazy {
			g.b.Commit(r)
		}
	}
	other := placement.Chunk(1 + placement.Buckets)
	add(other, placement.Full, false)
	for g.b.Step() || g.b.StepDestage(0) {
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	add(1, placement.Full, true)
	add(other, 3, true)
	for g.b.StepJournal() {
	}
	for g.b.StepDestage(0) {
	}
	g.crash()
	if err := g.reopen(plenty); err != nil {
		t.Fatal(err)
	}
	if g.recovery.Torn != 1 {
		t.Fatalf("%d records are torn, want 1", g.recovery.Torn)
	}
	var op ReadOp
	op.Family, op.Lineage, op.Chunk, op.Count = 1, []placement.Epoch{1}, other, 16
	if _, err := g.b.findAt(placement.Key{Family: 1, Node: 1, Chunk: other}, placement.Full, &op.place, false); err != nil {
		t.Fatal(err)
	}
	if bad, _ := g.b.collect(&op, placement.Full); bad != 0 {
		t.Errorf("blocks %#x are bad", bad)
	}
}
