package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

// TestDrain drains one node after the other under load. No write may be lost or refused, and no brick may
// keep data of links that have moved away.
func TestDrain(t *testing.T) {
	testenv.Long(t)
	virtual(t, drain)
}

func drain(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	c.drain("n4", true) // as if the node had not joined yet
	l := newLoadOn(c, 16)
	for i, to := range []placement.NodeID{4, 1} {
		from := placement.NodeID(i + 1)
		l.during(func() {
			l.some()
			c.drain(c.nodes[to-1].opt.Name, false)
			c.drain(c.nodes[from-1].opt.Name, true)
			c.moved(func(s *meta.State) bool { return len(s.LinksOf(from)) == 0 && len(s.LinksOf(to)) > 0 })
		})
		for _, w := range l.writers { // a write may wait while its link changes members
			if w.longest >= c.nodes[0].opt.Times.Tick/2 {
				t.Errorf("a write took %v: the leader let it wait", w.longest)
			}
		}
		l.check(c.nodes[from-1].opt.Name + " is drained")
		c.onlyTheirs()
	}
}

func (c *memCluster) drain(name string, on bool) {
	c.t.Helper()
	if _, err := c.nodes[0].Propose(c.t.Context(), &metapb.Command{Kind: &metapb.Command_Drain{Drain: &metapb.Drain{Name: name, Off: !on}}}); err != nil {
		c.t.Fatal(err)
	}
}

// moved waits until no link is moving and ok returns true.
func (c *memCluster) moved(ok func(*meta.State) bool) {
	c.t.Helper()
	eventually(c.t, c.nodes[0].Node, func(s *meta.State) bool {
		return ok(s) && len(control.Moves(s, time.Now())) == 0 && !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool {
			l := s.LinkInfo(id)
			return !l.Degraded.IsZero() || l.Slots.Len() > s.GMap(id.GMap).Copies
		})
	})
}

// onlyTheirs checks that each brick holds data only of its own links.
func (c *memCluster) onlyTheirs() {
	c.t.Helper()
	for _, n := range c.nodes {
		if n.Node == nil {
			continue
		}
		s := n.State()
		deadline := time.Now().Add(time.Minute)
		for _, id := range n.storage.Load().bricks[0].Links() {
			for _, member := s.MemberOf(id, n.id); !member && slices.Contains(n.storage.Load().bricks[0].Links(), id); {
				if time.Now().After(deadline) {
					c.t.Fatalf("node %d still has data of link %v", n.id, id)
				}
				<-time.After(time.Second) // data is discarded in the background
			}
		}
	}
}

// TestMovesAfterDeletion deletes a disk while one of its nodes is down and is being replaced. The replacement
// must report that it has freed the disk, so that the cluster forgets it. The first node must free its data
// when it returns and a later placement shows that the disk no longer exists.
func TestMovesAfterDeletion(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, movesAfterDeletion)
}

func movesAfterDeletion(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	c.drain("n4", true)
	l := newLoad(c)
	l.during(func() { l.some(); c.kill(2); c.without(2) })
	for _, d := range c.nodes[0].State().Disks() {
		if err := c.nodes[0].DeleteDisk(t.Context(), d.Name, false, false); err != nil {
			t.Fatal(err)
		}
	}
	c.drain("n4", false)
	c.drain("n3", true)
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return len(s.Families()) == 0 && len(s.GMaps()) == 0 })
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "next", Size: 16 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	c.start(2)
	c.onlyTheirs()
}
