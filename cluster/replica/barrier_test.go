package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/times"
	"petal/placement"
)

// TestBarrierAskedAgain checks that repeated requests for a barrier are merged and answered once. It also
// checks that requests expire, here for a deleted disk and for a link that does not open.
func TestBarrierAskedAgain(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n := w.nodes[0]
	answers := 0
	ask := func(number uint64, f placement.Family, vver uint64) {
		n.s.Barrier(BarrierID{2, number}, []DiskVer{{f, testEpoch, vver}}, func([]LinkVer) { answers++ })
	}
	for range 50 {
		ask(1, testFamily+9, 1) // there is no such disk
		ask(2, testFamily, 2)   // not applied yet
		w.run(10 * time.Millisecond)
	}
	if got := len(n.s.barriers); got != 2 || answers != 0 {
		t.Errorf("%d barriers are kept, want 2; %d answers", got, answers)
	}
	w.disks[diskKey1].vver++
	w.apply()
	w.until("the answer", time.Second, func() bool { return answers > 0 })
	w.run(n.s.c.Times.Current().Barrier)
	w.apply()
	w.run(10 * time.Millisecond)
	if got := len(n.s.barriers); got != 0 || answers != 1 {
		t.Errorf("%d barriers are left; %d answers, want 1", got, answers)
	}

	w.nodes[1].stop(true) // it is not excluded
	for i := range w.links {
		w.links[i].config.Ver++
	}
	w.apply()
	for number := uint64(3); number < 10; number++ {
		for range 5 {
			ask(number, testFamily, 2)
		}
		w.run(n.s.c.Times.Current().Barrier / 2)
	}
	kept := 0
	for _, l := range n.s.allMembers() {
		kept = max(kept, len(l.barriers))
	}
	if kept == 0 || kept > 2 || len(n.s.barriers) > 2 {
		t.Errorf("%d barriers at a link, %d at the node, want 2", kept, len(n.s.barriers))
	}
}

// watchedClock counts how often it is read while the node's mutex is held.
type watchedClock struct {
	times.Clock
	s    *Server
	held int
}

func (c *watchedClock) Now() time.Duration {
	if c.s != nil && !c.s.mu.TryLock() {
		c.held++
	} else if c.s != nil {
		c.s.mu.Unlock()
	}
	return c.Clock.Now()
}

// TestMembersBeginWithoutTheServersMutex checks that no link member, not even a new one, runs while Server.mu
// is held, because its effects may need that mutex.
func TestMembersBeginWithoutTheServersMutex(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n := w.nodes[0]
	c := n.s.c
	watched := &watchedClock{Clock: c.Clock}
	c.Clock = watched
	s := New(c)
	watched.s = s
	s.Up(2, 1)
	s.SetLease(w.now+time.Second, 1)
	install(s, w.state(1))
	if watched.held > 0 {
		t.Errorf("the clock was looked at %d times under the node's mutex", watched.held)
	}
	for _, l := range s.allMembers() {
		if l.peers != placement.Members(0).With(1-l.self) || l.leaseUntil != w.now+time.Second {
			t.Errorf("link %v: peers %v, leased %v", l.id, l.peers, l.leaseUntil)
		}
	}
	s.Close()
}

// TestBarrierOfSeveralDisks checks that a barrier waits for the version of each disk, and for the writes to
// each.
func TestBarrierOfSeveralDisks(t *testing.T) {
	for at := range 2 {
		w := newWorld(t, 1, 2, placement.Mirror)
		idle := *w.disks[diskKey1]
		w.disks[diskKey{testFamily + 1, testEpoch}] = &idle
		w.opened()
		n := w.nodes[0]
		w.nodes[1].slow = 50 * time.Millisecond
		x := w.write(n, w.chunkOf(0, 0), 0, pattern(1, 4096))
		idle.vver++
		w.apply()
		over := false
		disks := slices.Insert([]DiskVer{{testFamily + 1, testEpoch, 2}}, at, DiskVer{testFamily, testEpoch, 2})
		n.s.Barrier(BarrierID{1, 1}, disks, func([]LinkVer) {
			if over = true; !x.over {
				t.Errorf("%v: the barrier is over before the write", disks)
			}
		})
		w.run(5 * time.Millisecond)
		w.disks[diskKey1].vver++
		w.apply()
		w.until("the barrier is over", time.Second, func() bool { return over })
	}
}
