package cluster

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

// empty drains a brick of node 1 to its other brick, and waits until at most left links remain.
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

// TestBrickIsEmptied checks that a brick can be drained under load and then removed, in clusters of one and
// two nodes, even if the process dies meanwhile.
func TestBrickIsEmptied(t *testing.T) {
	testenv.Long(t)
	for _, nodes := range []int{1, 2} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) { virtual(t, func(t *testing.T) { brickIsEmptied(t, nodes) }) })
	}
}

func brickIsEmptied(t *testing.T, nodes int) {
	c := newMemClusterWith(t, nodes, 1, secondBrick)
	l := newLoad(c)
	l.during(func() { l.some(); c.empty(1, 0) })
	l.check("the second brick is empty")
	l.during(func() { c.empty(0, len(c.nodes[0].State().LinksOn(1, 0))/2) })
	c.kill(0)
	c.start(0)
	c.empty(0, 0)
	l.check("the first brick is empty despite a crash")
	c.empty(1, 0)
	s := c.nodes[0]
	c.kill(0)
	s.opt.Bricks, s.more = s.opt.Bricks[:1], nil
	c.start(0)
	eventually(t, s.Node, whole)
	l.check("the second brick is removed")
}
