package cluster

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// empty drains a disk of server 1, and waits until no more than so many links are left on
// it. The other disk takes them.
func (c *memCluster) empty(brick uint32, left int) {
	c.t.Helper()
	n := c.nodes[0].Node
	for b := range uint32(2) {
		if n.State().Node(1).Brick(b).Draining != (b == brick) {
			if err := n.Submit(c.t.Context(), &metapb.DrainBrick{Node: "n1", Brick: b, Off: b != brick}); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	eventually(c.t, n, func(s *meta.State) bool { return len(s.LinksOn(1, brick)) <= left })
}

// A disk of a lone server, or of one of two, is emptied under load, and can be taken away
// then. The process may end while all is on its way.
func TestBrickIsEmptied(t *testing.T) {
	for _, servers := range []int{1, 2} {
		t.Run(fmt.Sprint(servers), func(t *testing.T) { virtual(t, func(t *testing.T) { brickIsEmptied(t, servers) }) })
	}
}

func brickIsEmptied(t *testing.T, servers int) {
	c := newMemClusterWith(t, servers, 1, secondBrick)
	l := newLoad(c)
	l.during(func() { l.some(); c.empty(1, 0) })
	l.check("the second disk is empty")
	l.during(func() { c.empty(0, len(c.nodes[0].State().LinksOn(1, 0))/2) })
	c.kill(0)
	c.start(0)
	c.empty(0, 0)
	l.check("the first one is, though the process had ended meanwhile")
	c.empty(1, 0)
	s := c.nodes[0]
	c.kill(0)
	s.opt.Bricks, s.more = s.opt.Bricks[:1], nil
	c.start(0)
	eventually(t, s.Node, whole)
	l.check("the second disk is gone")
}
