package brick

import (
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestDiscardForgetsDroppedMarks checks that the next member of a link can store marks of any version, and that its own drops last.
func TestDiscardForgetsDroppedMarks(t *testing.T) {
	testenv.PastLoss(t)
	link, bucket := LinkID{GMap: memberLink.GMap + 1}, placement.BucketOf(1, 0)
	for _, checkpoint := range []bool{false, true} {
		g := startMember(t, 3)
		// A record in doubt makes the replay begin before the first drop.
		g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 1}, 1, placement.Stamp{Ver: 1, Seq: 1}, false)
		settle := func() {
			for range 5 {
				g.runSteps()
				g.b.StepDestage(0)
			}
		}
		check := func(member placement.Member, want int) {
			t.Helper()
			marks, err := g.b.MarksSince(0, link, member, bucket, placement.Key{}, make([]Mark, 0, 4))
			if len(marks) != want || err != nil {
				t.Errorf("member %d has the marks %v, want %d: %v", member, marks, want, err)
			}
		}
		g.b.DropMarks(link, 1, 9, func(error) {})
		settle()
		g.b.Discard(link, func(b placement.Bucket) bool { return b == bucket }, nil, func(error) {})
		settle()
		g.b.AddMarks(link, placement.Members(0).With(1).With(2), []Mark{{bucket, placement.Key{Family: 1, Node: 1}, 1}}, 3, func(error) {})
		g.b.DropMarks(link, 2, 4, func(error) {})
		settle()
		check(1, 1)
		check(2, 0)
		if checkpoint && g.b.StepFlushMap() != nil {
			t.Fatal("the map cannot be flushed")
		}
		g.crashAndReopen(t)
		check(1, 1)
		check(2, 0)
	}
}
