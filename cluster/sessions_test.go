package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestCountSessions: whoever is asked knows the sessions of all. A server that is
// alive and can't be heard is named, for it may have any; one that has been taken
// for dead has none.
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
	c.nodes[0].Sessions.Serve(func() map[string]int { return map[string]int{"iqn.a": 2, "iqn.b": 1} }, logins("host-a"))
	c.nodes[1].Sessions.Serve(func() map[string]int { return map[string]int{"iqn.a": 1} }, logins("host-a", "a host \"b\""))
	if got := count(0); !slices.Equal(got.Silent, []placement.NodeID{3}) {
		t.Errorf("n3 does not know yet, and does not count as silent: %+v", got)
	}
	c.nodes[2].Sessions.Serve(func() map[string]int { return nil }, logins())
	for at := range c.nodes {
		got := count(at)
		if len(got.Silent) > 0 || len(got.At) != 3 || got.At[1]["iqn.a"] != 2 || got.At[1]["iqn.b"] != 1 || got.At[2]["iqn.a"] != 1 || len(got.At[3]) != 0 {
			t.Errorf("asked at n%d: %+v", at+1, got)
		}
	}
	if who, err := c.nodes[2].Sessions.Logins(t.Context(), "iqn.a"); err != nil || len(who.Silent) > 0 || len(who.At) != 2 || !slices.Equal(who.At[2], []string{"host-a", "a host \"b\""}) {
		t.Errorf("who is logged in: %+v, %v", who, err)
	}
	c.net.cut(2, 3, true) // n1, which leads, hears both
	if got := count(2); !slices.Equal(got.Silent, []placement.NodeID{2}) || got.At[2] != nil || got.At[1]["iqn.a"] != 2 {
		t.Errorf("n2 can't be heard by n3: %+v", got)
	}
	c.net.cut(2, 3, false)
	c.kill(1)
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
	if got := count(0); len(got.Silent) > 0 || got.At[2] != nil || got.At[1]["iqn.a"] != 2 {
		t.Errorf("n2 is dead: %+v", got)
	}
	c.net.cut(1, 3, true)
	if got, err := c.nodes[0].Sessions.Count(t.Context()); !errors.Is(err, meta.ErrNoQuorum) {
		t.Errorf("without a majority: %+v, %v", got, err)
	}
}

// logins answers for one target.
func logins(names ...string) func(string) []string {
	return func(target string) []string {
		if target != "iqn.a" {
			return nil
		}
		return names
	}
}

// TestAwaitServed: a change is known to be served everywhere when all nodes that may
// have initiators say so. One that lives and does not is named in the end; nobody
// waits for one that is dead.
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
		t.Errorf("n3 says nothing: %v after %v", silent, took)
	}
	serve(2)
	if silent, took := change("iqn.2026-11.petal:b"); len(silent) > 0 || took > c.nodes[0].opt.Times.Renewal/2 {
		t.Errorf("all serve it: %v after %v", silent, took)
	}
	for i, n := range c.nodes {
		if n.State().Target("iqn.2026-11.petal:b") == nil {
			t.Errorf("n%d does not know of it", i+1)
		}
	}
	c.kill(1)
	if silent, took := change("iqn.2026-11.petal:c"); len(silent) > 0 || took > 3*lease {
		t.Errorf("n2 is dead: %v after %v", silent, took)
	}
}
