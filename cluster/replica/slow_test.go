package replica

import (
	"slices"
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestSlowDiskIsNotLetIn checks that a member with a slow drive does not ask to rejoin until the drive
// recovers. Otherwise every write at the head would wait for it.
func TestSlowDiskIsNotLetIn(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n, c := w.nodes[1], w.chunkOf(0, 0)
	w.ok(w.write(w.nodes[0], c, 0, pattern(1, 4096)))
	n.stop(true)
	w.exclude(n.id)
	w.opened()
	w.ok(w.write(w.nodes[0], c, 0, pattern(2, 4096)))
	n.slow = 600 * time.Millisecond
	n.start()
	for i := range 100 {
		x := w.write(w.nodes[0], c, 0, pattern(byte(i), 4096))
		w.until("the head does not wait", 400*time.Millisecond, func() bool { return x.over })
		w.ok(x)
		w.run(100 * time.Millisecond)
	}
	if w.link(link10).config.InSync.Len() != 1 {
		t.Error("it is let in")
	}
	n.slow = 0
	w.healed()
	w.same()
}

// TestSlowMembersServeIfNotExcluded checks that a link serves again if both members leave it for slowness, so that
// neither can be excluded.
func TestSlowMembersServeIfNotExcluded(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	for _, n := range w.nodes {
		n.s.SetDrive(0, DriveSlow)
	}
	w.run(time.Second)
	if !slices.ContainsFunc(w.asked, func(p Proposal) bool { return p.Kind == Complain && p.Member == p.By }) {
		t.Fatal("no member has left")
	}
	w.opened()
	c := w.chunkOf(0, 0)
	w.ok(w.write(w.head(c), c, 0, pattern(1, 4096)))
}

// TestLastMemberWithdrawsItsFailure checks that a member which left for slowness, and then became the only one in sync,
// does not report a failure when the other member returns. It would be excluded in favour of a copy that lacks blocks.
func TestLastMemberWithdrawsItsFailure(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	slow, other, c := w.nodes[0], w.nodes[1], w.chunkOf(0, 0)
	left := func() bool {
		return slices.ContainsFunc(w.asked, func(p Proposal) bool { return p.Kind == Complain && p.Member == p.By })
	}
	slow.s.SetDrive(0, DriveSlow)
	w.until("the member leaves", time.Second, left)
	other.stop(true)
	w.exclude(other.id)
	w.opened()
	w.ok(w.write(slow, c, 0, pattern(1, 4096)))
	slow.s.SetDrive(0, DriveWorks)
	w.run(time.Second)
	w.asked = nil
	other.start()
	w.healed()
	w.run(time.Second)
	if left() {
		t.Error("the member reports a failure although its drive works")
	}
	w.same()
}
