package brick

import (
	"testing"
	"time"

	"petal/placement"
)

// TestCheckpointPassesRecordInDoubt checks that the record of a link that is down neither holds up a checkpoint for good,
// nor is lost by it.
func TestCheckpointPassesRecordInDoubt(t *testing.T) {
	g := startMember(t, 3)
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 1}, false)
	last := g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 8}, 1, placement.Stamp{Ver: 1, Seq: 1}, true)
	c := &g.b.destager.checkpoint
	c.wanted.Store(uint64(last.r.LSN))
	for _, want := range []bool{false, true} {
		g.clock = g.clock.Add(time.Minute)
		for range 3 {
			g.b.StepDestage(0)
			g.runSteps()
		}
		if c.due(&g.b.order) != want {
			t.Fatalf("a flush would reach the checkpoint: %t", !want)
		}
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	g.crashAndReopen(t)
	inDoubt, err := g.survivors()
	if err != nil || len(inDoubt) != 1 {
		t.Fatalf("%d records are in doubt: %v", len(inDoubt), err)
	}
	inDoubt[0].committed = true
	g.b.Commit(inDoubt[0].r)
	if err := g.verify(k); err != nil {
		t.Fatal(err)
	}
}
