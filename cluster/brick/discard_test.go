package brick

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestDiscardInPieces discards a link's data a few entries at a time. It checks that other links lose
// nothing, wherever a crash interrupts the discard.
func TestDiscardInPieces(t *testing.T) {
	withPieces(t, 3)
	for crash := range 6 {
		g := startMember(t, 5)
		at := func(f placement.Family, c int) placement.Key {
			return placement.Key{Family: f, Node: 1, Chunk: placement.Chunk(c)}
		}
		gone := func(b placement.Bucket) bool { return b/16%2 == 0 }
		seq := map[placement.Bucket]uint64{}
		for i := range 20 {
			for f := placement.Family(1); f <= 2; f++ {
				k := at(f, i*8+i/10*placement.Buckets)
				b := placement.BucketOf(f, k.Chunk)
				seq[b]++
				g.put(t, k, 0x3, placement.Stamp{Ver: 1, Seq: seq[b]}, true)
			}
		}
		for g.b.StepDestage(0) {
		}
		if err := g.b.StepFlushMap(); err != nil {
			t.Fatal(err)
		}
		over, steps := false, 0
		discard := func() {
			g.b.Discard(memberLink, gone, []placement.Family{1, 2, 3}, func(err error) { over = err == nil })
		}
		for discard(); !over; steps++ {
			if g.runSteps(); steps == crash {
				g.crashAndReopen(t)
				for g.b.StepDestage(0) { // destage the replayed records
				}
				discard()
				g.runSteps()
			}
			g.b.StepDestage(0)
		}
		if steps <= crash {
			t.Fatalf("it took %d steps: the test shows nothing", steps)
		}
		left := 0
		for f := placement.Family(1); f <= 2; f++ {
			for i := range 20 {
				k := at(f, i*8+i/10*placement.Buckets)
				var s Sums
				if err := g.b.Sums(k, &s); err != nil {
					t.Fatal(err)
				}
				if want := !gone(placement.BucketOf(f, k.Chunk)); (s.Valid != 0) != want {
					t.Errorf("crash at %d: family %d chunk %d is here: %t", crash, f, k.Chunk, s.Valid != 0)
				}
				if s.Valid != 0 {
					left++
				}
			}
		}
		if left == 0 || left == 40 || len(g.b.Links()) != 0 {
			t.Errorf("crash at %d: %d chunks are left, and progress of %v", crash, left, g.b.Links())
		}
	}
}

// TestDiscardBetweenWrites crashes with a whole-chunk write in the map whose record follows a discard that
// must be replayed. It checks that an older write to the chunk is not destaged over it, although the discard
// concerns another link.
func TestDiscardBetweenWrites(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 5)
	k := placement.Key{Family: 1, Node: 1, Chunk: 9}
	first := placement.Stamp{Ver: 1, Seq: 1}
	g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 1}, 1, first, false) // stays in doubt, so recovery replays everything after it
	g.put(t, k, 0x00f0, first, true)
	g.clock = g.clock.Add(time.Minute)
	g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 2}, 1, first, true) // too young to be destaged, like the records after it
	g.b.Discard(LinkID{GMap: 4}, func(b placement.Bucket) bool { return b == 3 }, []placement.Family{1}, func(error) {})
	g.runSteps()
	g.put(t, k, placement.Full, placement.Stamp{Ver: 1, Seq: 2}, true)
	if !g.b.StepDestage(time.Second) {
		t.Fatal("nothing was destaged")
	}
	if err := g.b.StepFlushMap(); err != nil {
		t.Fatal(err)
	}
	g.crashAndReopen(t)
	for g.b.StepDestage(0) {
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
	}
}
