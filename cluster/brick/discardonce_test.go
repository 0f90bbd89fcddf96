package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestDiscardedOnce checks that data written to a link after a discard survives a replay of the discard. A
// record of another link stays in doubt and keeps the discard in the journal.
func TestDiscardedOnce(t *testing.T) {
	testenv.PastLoss(t)
	for _, others := range []int{0, 3} { // chunks that take the space meanwhile
		discardedOnce(t, others)
	}
}

func discardedOnce(t *testing.T, others int) {
	g := startMember(t, 11)
	doubt := &memberOp{typ: typeWrite, key: placement.Key{Family: 1, Node: 1, Chunk: 1}, mask: 1, stamp: placement.Stamp{Ver: 1, Seq: 1}}
	g.enter(doubt)
	doubt.r = g.record(doubt)
	doubt.r.Link.Position++
	if err := g.b.Append(doubt.r); err != nil {
		t.Fatal(err)
	}
	doubt.r.Buf.Release()
	g.runSteps()

	destage := func() {
		for range 5 {
			for g.b.StepDestage(0) {
			}
			g.runSteps()
		}
		if err := g.b.StepFlushMap(); err != nil {
			t.Fatal(err)
		}
	}
	k := placement.Key{Family: 1, Node: 1}
	old := g.put(t, k, placement.Full, placement.Stamp{Ver: 1, Seq: 1}, true)
	destage()
	over := false
	only := func(b placement.Bucket) bool { return b == placement.BucketOf(1, 0) }
	g.b.Discard(memberLink, only, []placement.Family{1}, func(err error) { over = err == nil })
	destage()
	old.gone = true
	if !over {
		t.Fatal("the discard waits for a record in doubt")
	}
	destage() // its space is free
	for i := range others {
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(50 + i)}, placement.Full, placement.Stamp{Ver: 2, Seq: 1}, true)
	}
	g.put(t, k, placement.Full, placement.Stamp{Ver: 2, Seq: 1}, true)
	destage()
	g.crashAndReopen(t)
	destage()
	destage()
	for i := range 40 { // reuse the freed space
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(2 + i)}, placement.Full, placement.Stamp{Ver: 2, Seq: 1}, true)
	}
	destage()
	for _, k := range []placement.Key{k, {Family: 1, Node: 1, Chunk: 50}} {
		if err := g.verify(k); err != nil {
			t.Errorf("%d others: %v", others, err)
		}
	}
}
