package consensus

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/tools/testenv"
)

// scaledWorld returns a cluster of three nodes with the time scale 1 and a mirrored disk. Its oracle checks R6.
func scaledWorld(t *testing.T, seed uint64) *world {
	w := clusterWorld(t, seed, 3)
	h := w.hosts[1]
	h.incarnation = w.must(1, meta.Command(&metapb.Start{Node: 1, Release: change.Release, TimesPermille: 1000})).Node(1).Incarnation
	w.crash(1)
	w.open(1)
	w.restarted()
	w.leased()
	w.must(1, diskOf("a", 1, "mirror"))
	w.leaseOracle()
	return w
}

func (w *world) setScale(p times.Permille) {
	w.must(w.leader(), meta.Command(&metapb.SetTimeScale{Permille: uint32(p)}))
}

func (w *world) awaitScales(want times.Scales) {
	w.t.Helper()
	w.until(time.Hour, "the expected scales", func() bool { now, _ := w.state().TimeScales(); return now == want })
}

// TestScaleChangeKeepsLeases checks that the greatest changes in both directions cost no node its lease, cause
// no election, and take effect.
func TestScaleChangeKeepsLeases(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	w := scaledWorld(t, 31)
	w.run(time.Second)
	disturbances := func() (n uint64) {
		for _, h := range w.hosts {
			n += uint64(h.lapses) + h.group.Status().Term
		}
		return n
	}
	before := disturbances()
	for _, p := range []times.Permille{times.MinScale, times.MaxScale, 5000} {
		w.setScale(p)
		w.awaitScales(times.Scales{Current: p})
		lease := times.Default().At(p).Lease
		w.run(2 * lease)
		if h := w.hosts[2]; h.until-h.Now() > lease || h.until-h.Now() < lease/2 {
			t.Errorf("at the scale %v, %v of a lease remain", p, h.until-h.Now())
		}
		if disturbances() != before {
			t.Fatalf("the change to %v has ended a lease or a term", p)
		}
	}
}

// TestOldLeaseOutlastsScale checks that an isolated node is not excluded while it has a lease from before the scale
// was lowered, neither by the same leader nor by a new one.
func TestOldLeaseOutlastsScale(t *testing.T) {
	testenv.SlowRace(t)
	for _, newLeader := range []bool{false, true} {
		w := scaledWorld(t, 32)
		lead := w.leader()
		away := lead%3 + 1
		w.sameState() // the oracle needs the node to know the disk
		w.isolate(away, true)
		w.setScale(times.MinScale)
		w.awaitScales(times.Scales{Current: times.MinScale, Former: 1000})
		if newLeader {
			w.crash(lead)
			w.open(lead)
			w.restarted()
		}
		h := w.hosts[away]
		if left := h.until - h.Now(); left < 4*times.Default().At(times.MinScale).Guard {
			t.Fatalf("only %v of the old lease remain, which the new guard time might cover", left)
		}
		w.until(time.Minute, "the node is excluded", func() bool { return !w.state().Node(away).Down.IsZero() })
		if h.leased() {
			t.Errorf("the node is excluded with %v of its lease left; new leader: %t", h.until-h.Now(), newLeader)
		}
		w.awaitScales(times.Scales{Current: times.MinScale})
	}
}

// TestLeaderDecidesLease checks that a node which has missed a change takes the length of its lease from the
// grant.
func TestLeaderDecidesLease(t *testing.T) {
	w := scaledWorld(t, 33)
	id := w.leader()%3 + 1
	w.crash(id)
	w.setScale(times.MinScale)
	w.awaitScales(times.Scales{Current: times.MinScale})
	g := w.open(id).group
	g.enter(func() {
		g.lease.incarnation, g.lease.renewed = g.view.Node(id).Incarnation, g.now()
		g.receiveGrant(0, &metapb.Grant{Incarnation: g.lease.incarnation, SentNs: int64(g.now()), Index: 1 << 30, LeaseNs: 200e6})
		if left := g.lease.granted - g.now(); g.cfg.Times.Lease != 2*time.Second || left != 200*time.Millisecond {
			t.Errorf("a node with leases of %v expects %v from the grant", g.cfg.Times.Lease, left)
		}
	})
}

// TestRaiseWaitsForOldCommands checks that a larger scale takes effect only when a node that has missed the
// announcement has lost its lease, and its last command is too old to be admitted (R12, R13).
func TestRaiseWaitsForOldCommands(t *testing.T) {
	w := scaledWorld(t, 34)
	away := w.hosts[w.leader()%3+1]
	w.isolate(away.id, true)
	safe := away.until + times.Default().HostTimeout()
	w.setScale(10_000)
	w.awaitScales(times.Scales{Current: 10_000, Former: 1000})
	if early := safe - away.Now(); early > 0 {
		t.Errorf("the scale has risen %v too early", early)
	}
}
