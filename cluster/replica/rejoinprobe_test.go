package replica

import (
	"testing"
	"time"

	"petal/cluster/link"
	"petal/placement"
)

// TestRejoinProbeCountsOnce checks that a successful probe allows one Rejoin with all its parts, for a short
// time only. The next Rejoin probes the drive again.
func TestRejoinProbeCountsOnce(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	l := w.nodes[1].s.member(link10)
	complain := l.s.c.Times.Current().Complain
	asks := func(first, want bool) {
		t.Helper()
		l.lock()
		defer l.unlockAndRun()
		if got := l.rejoinProbe.allows(&link.Msg{First: first}); got != want {
			t.Errorf("a part of a Rejoin, the first %t, goes: %t", first, got)
		}
	}
	well := func(since time.Duration) {
		l.lock()
		defer l.unlockAndRun()
		l.rejoinProbe = rejoinProbe{l: l, passed: true, passedAt: w.now - since, running: true}
	}
	well(complain - 1)
	asks(true, true)
	asks(false, true)
	asks(true, false)
	asks(false, false)
	well(complain)
	asks(true, false)
}
