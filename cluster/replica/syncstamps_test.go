package replica

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestRejoinsQueueOneSyncPoint checks that a member's repeated attempts to rejoin add nothing to the queue of a head whose
// journal is blocked.
func TestRejoinsQueueOneSyncPoint(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	head, other, c := w.nodes[0], w.nodes[1], w.chunkOf(0, 0)
	other.stop(true)
	w.exclude(other.id)
	w.opened()
	w.ok(w.write(head, c, 0, pattern(1, 4096)))
	w.run(time.Second)
	head.stepper = true // its drive takes no more steps
	other.start()
	w.run(10 * time.Second)
	before, _ := head.brick.JournalFill()
	w.run(time.Minute)
	if after, _ := head.brick.JournalFill(); after > before {
		t.Errorf("the queue has grown by %d bytes", after-before)
	}
	head.stepper = false
	w.healed()
	w.same()
}
