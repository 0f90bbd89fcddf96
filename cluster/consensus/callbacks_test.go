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
