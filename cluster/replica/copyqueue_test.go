package replica

import (
	"testing"
	"time"

	"petal/cluster/times"
	"petal/placement"
)

// TestFilledDespiteLoss checks that blocks which no member in sync has are considered lost, unless an absent member may
// have them. Members that are all filling must not wait for each other.
func TestFilledDespiteLoss(t *testing.T) {
	w := newWorld(t, 1, 3, placement.Mirror3)
	w.opened()
	l := w.nodes[0].s.member(link10)
	self := placement.Members(0).With(l.self)
	l.lock()
	defer l.unlockAndRun()
	for _, x := range []struct {
		what    string
		filling placement.Members
		slots   bool // another member is out of sync
		want    bool
	}{
		{"it is not filling", 0, false, false},
		{"two are whole", self, false, true},
		{"all are filling", 7, false, true},
		{"one is away", self, true, false},
	} {
		l.filling = x.filling
		if x.slots {
			l.nodes[3].Store(9)
		}
		l.afterUnlock = nil
		l.backfill.proposeDespiteLoss()
		if got := len(l.afterUnlock) > 0; got != x.want {
			t.Errorf("%s: filled: %t", x.what, got)
		}
		l.nodes[3].Store(0)
		l.afterUnlock = nil
	}
	l.filling = 0
}

// TestCopyQueuePassesTurnOn checks that a member that has nothing to copy when its turn comes does not stall
// the queue.
func TestCopyQueuePassesTurnOn(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	s := w.nodes[1].s
	queue := &s.stores[0].copyIn
	for range copiesFirst {
		queue.enter()
	}
	idle, served := &s.member(link10).backfill, false
	for range 2 * copiesFirst {
		queue.room(copiesFirst, turn{}, idle.slotFree)
	}
	queue.room(copiesFirst, turn{}, func() { served = true })
	for range copiesFirst {
		queue.leave()
		queue.next(copiesFirst)
	}
	if !served {
		t.Error("nobody is copied to, and one waits for its turn")
	}
}

// TestCopyWindow checks that the window covers a long round trip, but builds no queue in a slow network.
func TestCopyWindow(t *testing.T) {
	for _, c := range []struct {
		trip, chunk time.Duration // without a queue; to send a chunk
		least, most int
	}{
		{100 * time.Millisecond, 0, copiesMax, copiesMax},
		{time.Millisecond, 500 * time.Microsecond, 38, 44}, // 1 Gbit/s
		{time.Millisecond, 500 * time.Millisecond, copiesMin, copiesMin + 2},
	} {
		var w copyWindow
		w.setMax(copiesMax)
		now, tm := time.Duration(0), times.Default()
		for i := range 2000 {
			trip := c.trip + c.chunk*time.Duration(min(i, w.size(now, tm)))
			now += time.Millisecond
			w.adapt(now, 2, trip, trip >= tm.Command/3)
		}
		if n := w.size(now, tm); n < c.least || n > c.most {
			t.Errorf("%+v: the window has %d chunks", c, n)
		}
	}
}
