package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A server is drained under writers, takes data again when another one is drained, and
// so on. No write is lost or refused, and in the end nobody has anything of a link of others.
func TestDrain(t *testing.T) { virtual(t, drain) }

func drain(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	c.drain("n4", true) // as if it were not there yet
	l := newLoadOn(c, 16)
	for i, to := range []placement.NodeID{4, 1} {
		from := placement.NodeID(i + 1)
		l.during(func() {
			l.some()
			c.drain(c.nodes[to-1].opt.Name, false)
			c.drain(c.nodes[from-1].opt.Name, true)
			c.moved(func(s *meta.State) bool { return len(s.LinksOf(from)) == 0 && len(s.LinksOf(to)) > 0 })
		})
		for _, w := range l.writers { // while its link has to do without somebody who has stopped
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

// moved waits until all links are as they should be, and ok.
func (c *memCluster) moved(ok func(*meta.State) bool) {
	c.t.Helper()
	eventually(c.t, c.nodes[0].Node, func(s *meta.State) bool {
		return ok(s) && len(s.Moves(time.Now())) == 0 && !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool {
			l := s.LinkInfo(id)
			return !l.Degraded.IsZero() || l.Slots.Len() > s.GMap(id.GMap).Copies
		})
	})
}

// onlyTheirs checks that no brick holds anything of a link of others.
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
					c.t.Fatalf("server %d still has some of link %v", n.id, id)
				}
				<-time.After(time.Second) // of virtual time: it is thrown away behind
			}
		}
	}
}

// A disk is deleted while one of its servers is down, for which another one takes over.
// That one, too, says that it has nothing of the disk left, and the disk is forgotten. So
// does the first when it is back, once a later placement shows that this one is no more.
func TestMovesAfterDeletion(t *testing.T) { virtual(t, movesAfterDeletion) }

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
