package cluster

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

// TestCountSessions checks that every node reports the sessions of all. A live node that does not answer is
// reported as silent, and a dead node has no sessions.
func TestCountSessions(t *testing.T) { virtual(t, countSessions) }

func countSessions(t *testing.T) {
	c := newMemCluster(t, 3, 0.5)
	count := func(at int) SessionCount {
		t.Helper()
		got, err := c.nodes[at].Sessions.Count(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	c.nodes[0].Sessions.Serve(func() map[string]int { return map[string]int{"iqn.a": 2, "iqn.b": 1} }, loginsOf("host-a"))
	c.nodes[1].Sessions.Serve(func() map[string]int { return map[string]int{"iqn.a": 1} }, loginsOf("host-a", "a host \"b\""))
	if got := count(0); !slices.Equal(got.Silent, []placement.NodeID{3}) {
		t.Errorf("n3 does not serve yet, but is not reported as silent: %+v", got)
	}
	c.nodes[2].Sessions.Serve(func() map[string]int { return nil }, loginsOf())
	for at := range c.nodes {
		got := count(at)
		if len(got.Silent) > 0 || len(got.At) != 3 || got.At[1]["iqn.a"] != 2 || got.At[1]["iqn.b"] != 1 || got.At[2]["iqn.a"] != 1 || len(got.At[3]) != 0 {
			t.Errorf("asked at n%d: %+v", at+1, got)
		}
	}
	who, err := c.nodes[2].Sessions.Logins(t.Context(), "iqn.a")
	if err != nil || len(who.Silent) > 0 || len(who.At) != 2 || !slices.Equal(who.At[2], []string{"host-a", "a host \"b\""}) {
		t.Errorf("logins: %+v, %v", who, err)
	}
	c.net.cut(2, 3, true) // the leader n1 reaches both
	if got := count(2); !slices.Equal(got.Silent, []placement.NodeID{2}) || got.At[2] != nil || got.At[1]["iqn.a"] != 2 {
		t.Errorf("n3 cannot reach n2: %+v", got)
	}
	c.net.cut(2, 3, false)
	c.kill(1)
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
	if got := count(0); len(got.Silent) > 0 || got.At[2] != nil || got.At[1]["iqn.a"] != 2 {
		t.Errorf("n2 is dead: %+v", got)
	}
	c.net.cut(1, 3, true)
	if got, err := c.nodes[0].Sessions.Count(t.Context()); !errors.Is(err, change.ErrNoQuorum) {
		t.Errorf("without a majority: %+v, %v", got, err)
	}
}

// TestDownFor checks that the time since a node's death is not overstated by a clock that is ahead, nor by a restart.
func TestDownFor(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newMemCluster(t, 3, 1)
		c.nodes[2].ahead.Store(int64(time.Hour))
		<-time.After(time.Minute)
		killed := time.Now()
		check := func(least time.Duration) {
			t.Helper()
			got, err := c.nodes[2].Sessions.Count(t.Context())
			if most := time.Since(killed); err != nil || got.DownFor < least || got.DownFor > most {
				t.Errorf("n2 has been down for %v, want %v to %v (error: %v)", got.DownFor, least, most, err)
			}
		}
		c.kill(1)
		eventually(t, c.nodes[2].Node, func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
		check(0)
		<-time.After(20 * time.Second)
		check(20 * time.Second)
		c.kill(2)
		c.start(2)
		check(0)
	})
}

// loginsOf returns a function that reports names as logged in to the target iqn.a.
func loginsOf(names ...string) func(string) []string {
	return func(target string) []string {
		if target != "iqn.a" {
			return nil
		}
		return names
	}
}

// TestAwaitServed checks that AwaitServed returns when all nodes have confirmed, reports a live node that has
// not, and does not wait for a dead node.
func TestAwaitServed(t *testing.T) { virtual(t, awaitServed) }

func awaitServed(t *testing.T) {
	c := newMemCluster(t, 3, 0.5)
	serve := func(i int) { c.nodes[i].Watch(func(s *meta.State) { c.nodes[i].Sessions.Served(s.Index()) }) }
	serve(0)
	serve(1)
	change := func(name string) (silent []placement.NodeID, took time.Duration) {
		t.Helper()
		if err := c.nodes[0].Submit(t.Context(), &metapb.CreateTarget{Name: name}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		silent, err := c.nodes[0].Sessions.AwaitServed(t.Context(), c.nodes[0].State().Index())
		if err != nil {
			t.Fatal(err)
		}
		return silent, time.Since(began)
	}
	lease := c.nodes[0].opt.Times.Lease
	if silent, took := change("iqn.2026-11.petal:a"); !slices.Equal(silent, []placement.NodeID{3}) || took > 3*lease {
		t.Errorf("n3 does not confirm: %v after %v", silent, took)
	}
	serve(2)
	if silent, took := change("iqn.2026-11.petal:b"); len(silent) > 0 || took > c.nodes[0].opt.Times.Renewal/2 {
		t.Errorf("all nodes confirm: %v after %v", silent, took)
	}
	for i, n := range c.nodes {
		if n.State().Target("iqn.2026-11.petal:b") == nil {
			t.Errorf("n%d does not have the change", i+1)
		}
	}
	c.kill(1)
	if silent, took := change("iqn.2026-11.petal:c"); len(silent) > 0 || took > 3*lease {
		t.Errorf("n2 is dead: %v after %v", silent, took)
	}
}

// TestAwaitSettled checks that AwaitSettled outwaits the commands of a node that does not confirm or has just died.
func TestAwaitSettled(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		c := newMemCluster(t, 3, 0.5)
		first, times := c.nodes[0], c.nodes[0].opt.Times
		c.nodes[1].Sessions.Served(math.MaxUint64)
		began := time.Now()
		silent, err := first.Sessions.AwaitSettled(t.Context(), first.State().Index())
		if took := time.Since(began); err != nil || !slices.Equal(silent, []placement.NodeID{3}) || took < times.Lease+times.HostTimeout() {
			t.Errorf("n3 does not confirm: %v after %v (%v)", silent, took, err)
		}
		c.kill(2)
		silent, err = first.Sessions.AwaitSettled(t.Context(), first.State().Index())
		if down := first.State().Node(3).Down; err != nil || len(silent) > 0 || down.IsZero() || first.Now().Sub(down) < times.Admission {
			t.Errorf("n3 has been down for %v: %v (%v)", first.Now().Sub(down), silent, err)
		}
	})
}
