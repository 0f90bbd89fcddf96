package consensus

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

// withVoters runs f in virtual time, on three voters that have leases.
func withVoters(t *testing.T, f func(t *testing.T, r *realGroups, leader *Group)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRealGroups(t)
		defer r.close()
		for n := placement.NodeID(1); n <= 3; n++ {
			r.ready(n)
		}
		<-time.After(5 * times.Default().Lease)
		if conf := r.of(1).State().Conf(); len(conf.Voters) != 3 || conf.Joint() {
			t.Fatalf("the voters are %v", conf)
		}
		r.lapses.Store(0)
		f(t, r, r.of(r.of(1).Status().Leader))
	})
}

// bump proposes a change of the state, and does not wait for it.
func bump(g *Group) {
	id := g.State().Disk("a").ID
	g.ProposeAsync(meta.Command(&metapb.BumpVVer{Disk: id[:]}), func(*meta.State, error) {})
}

// TestSlowWatchers changes the state ten times as fast as the watchers can follow, and each call of theirs outlasts an election
// timeout. That must cost neither the leader nor a lease, and must not leave the watchers with a backlog.
func TestSlowWatchers(t *testing.T) {
	withVoters(t, func(t *testing.T, r *realGroups, leader *Group) {
		const changes = 200
		slow := 3 * times.Default().Election / 2
		term := leader.State().Term()
		for n := placement.NodeID(1); n <= 3; n++ {
			r.of(n).Watch(func(*meta.State) { <-time.After(slow) })
		}
		for range changes {
			bump(leader)
			<-time.After(slow / 10)
		}
		<-time.After(2 * slow)
		for n := placement.NodeID(1); n <= 3; n++ {
			if s := r.of(n).State(); s.Term() != term || s.Disk("a").Resets != changes {
				t.Errorf("node %d has seen %d of %d changes, and term %d instead of %d", n, s.Disk("a").Resets, changes, s.Term(), term)
			}
		}
		if n := r.lapses.Load(); n > 0 {
			t.Errorf("%d leases have expired", n)
		}
	})
}

// hang makes the watchers of a group block at the next change, until the result is called.
func hang(g *Group) (resume func()) {
	resumed := make(chan struct{})
	g.Watch(func(*meta.State) { <-resumed })
	bump(g)
	return func() { close(resumed) }
}

// TestHangingWatcher checks that a leader whose callbacks hang is replaced, and recorded as down.
func TestHangingWatcher(t *testing.T) {
	withVoters(t, func(t *testing.T, r *realGroups, leader *Group) {
		defer hang(leader)()
		tm, self := times.Default(), leader.cfg.Self
		<-time.After(tm.Lease + 4*tm.Election + tm.Guard)
		if other := r.of(self%3 + 1); other.Status().Leader == self || other.State().Node(self).Down.IsZero() {
			t.Errorf("node %d hangs, but the leader is %d, and the node is down since %v", self, other.Status().Leader, other.State().Node(self).Down)
		}
	})
}

// TestReleaseFollowsOnLease checks that a node is not recorded as down, which lets the others continue without it, while its links may
// still be serving (R6).
func TestReleaseFollowsOnLease(t *testing.T) {
	for _, step := range []placement.NodeID{0, 1} { // the leader, and a follower
		withVoters(t, func(t *testing.T, r *realGroups, leader *Group) {
			self := (leader.cfg.Self-1+step)%3 + 1
			var down atomic.Bool
			r.of(self%3 + 1).Watch(func(s *meta.State) { down.Store(!s.Node(self).Down.IsZero()) })
			resume := hang(r.of(self))
			synctest.Wait()
			r.of(self).GiveUp()
			<-time.After(times.Default().Lease / 2)
			if down.Load() {
				t.Errorf("node %d is down before its OnLease has run", self)
			}
			resume()
			<-time.After(times.Default().Lease / 2)
			if step > 0 && !down.Load() { // a new leader must wait for the guard time, unless the release reaches it
				t.Errorf("node %d is not down, although it has released its lease", self)
			}
		})
	}
}

// inWatcher runs f inside a watcher of a follower in a new cluster. The world continues while f runs it, so the follower's other
// callbacks wait for f.
func inWatcher(t *testing.T, f func(w *world, follower *host)) (*world, *host) {
	w := clusterWorld(t, 1, 3)
	h, called := w.hosts[w.leader()%3+1], false
	h.group.Watch(func(*meta.State) {
		if !called {
			called = true
			f(w, h)
		}
	})
	w.must(w.leader(), disk("a", 1))
	w.until(time.Second, "the watcher has run", func() bool { return called })
	return w, h
}

// TestReadDuringWatchers checks that a read does not report a lost quorum because the watchers are slow. The follower's drive is
// slow too, so the follower learns the read's index before it has applied that entry.
func TestReadDuringWatchers(t *testing.T) {
	answered := false
	inWatcher(t, func(w *world, h *host) {
		h.slow = w.times.Election / 2
		w.run(w.times.Tick) // the current write is still fast
		w.must(w.leader(), disk("b", 2))
		h.group.ReadIndexAsync(func(s *meta.State, err error) {
			answered = true
			if err != nil || s.Disk("b") == nil || h.group.State().Disk("b") == nil {
				t.Errorf("the read failed, or it preceded the watchers' state: %v", err)
			}
		})
		w.run(w.times.Lease)
	})
	if !answered {
		t.Error("the read has no answer")
	}
}

// TestSetBackDuringWatchers checks that a reverted process loses its lease even if the watchers skip the only state that shows it.
func TestSetBackDuringWatchers(t *testing.T) {
	w, h := inWatcher(t, func(w *world, h *host) {
		h.group.cfg.SetBack = func(s *meta.State) bool { return s.Disk("b") != nil && s.Disk("c") == nil }
		w.mute = func(_ placement.NodeID, m *metapb.Message) bool { return m.GetGrant() != nil } // a grant would cause a check too
		for i, name := range []string{"b", "c"} {
			w.must(w.leader(), disk(name, byte(2+i)))
			w.run(w.times.Tick)
		}
		w.mute = nil
	})
	w.run(w.times.Renewal)
	if h.leased() {
		t.Error("the reverted process still has a lease")
	}
}

// TestServeAfterGiveUp checks that a release which waits for the watchers is not announced once the node serves again.
func TestServeAfterGiveUp(t *testing.T) {
	w, h := inWatcher(t, func(w *world, h *host) {
		w.mute = func(from placement.NodeID, m *metapb.Message) bool {
			if m.GetRelease() != nil {
				t.Errorf("node %d releases its lease", from)
			}
			return false
		}
		h.group.GiveUp()
		h.group.Serve(h.incarnation)
	})
	w.run(w.times.Lease)
	if !h.leased() {
		t.Error("the node has no lease")
	}
}

// TestLateWatcher registers a watcher when a state has been scheduled for the watchers, but not yet passed to them. A starting node
// that missed this state would take its bricks for newer than its cluster state, and refuse to start.
func TestLateWatcher(t *testing.T) {
	var known *meta.State
	inWatcher(t, func(w *world, h *host) {
		g := h.group
		g.enter(func() {
			g.later(func() {
				g.Watch(func(s *meta.State) { known = s })
				known = g.State()
			})
		})
		w.must(w.leader(), disk("b", 2))
		w.run(w.times.Tick)
	})
	if known.Disk("b") == nil {
		t.Error("neither State nor the watcher has shown the change")
	}
}

// TestCloseAwaitsCallbacks closes a group while a caller's goroutine runs a callback, which may use any part of the node.
func TestCloseAwaitsCallbacks(t *testing.T) {
	withVoters(t, func(t *testing.T, _ *realGroups, g *Group) {
		resume := make(chan struct{})
		synctest.Wait()
		go g.enter(func() { g.later(func() { <-resume }) })
		synctest.Wait()
		closed := make(chan error, 1)
		go func() { closed <- g.Close() }()
		synctest.Wait()
		if len(closed) > 0 {
			t.Error("Close has returned while a callback runs")
		}
		close(resume)
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}
