package control

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestDataFollowsBricks checks that a new brick receives its share, and that a drained brick becomes empty,
// if necessary by moves within its node.
func TestDataFollowsBricks(t *testing.T) {
	testenv.CI(t)
	rapid.Check(t, func(t *rapid.T) {
		d := Drawn{T: t}
		servers := d.N(1, 3, "servers")
		w := &movers{t: t, ms: GoneAfter.Milliseconds(), down: map[placement.NodeID]bool{},
			has: map[placement.LinkID]map[placement.Brick]uint64{}, acked: map[placement.LinkID]uint64{}}
		first := InitCmd()
		first.GetInit().Release = change.Release
		w.s = Must(t, &meta.State{}, first)
		w.apply(StartCmd(1))
		for i := 2; i <= servers; i++ {
			w.apply(JoinCmd(fmt.Sprintf("n%d", i), nil))
			w.apply(StartCmd(i))
		}
		c := DiskOf("a", 1, []string{"stripe", "mirror", "mirror3"}[d.N(0, servers-1, "scheme")])
		c.GetCreateDisk().Links = 16
		w.apply(c)
		w.write()
		w.ms += 2 * GoneAfter.Milliseconds() // no node has joined recently
		w.bricksOf(1)
		w.settle()
		here := len(w.s.LinksOf(1))
		for brick := range uint32(2) {
			if n := len(w.s.LinksOn(1, brick)); n < here/2-2 || n > here/2+2 {
				t.Fatalf("%d of %d links of server 1 are on brick %d", n, here, brick)
			}
		}
		brick := uint32(d.N(0, 1, "drained"))
		w.apply(meta.Command(&metapb.DrainBrick{Node: w.s.NameOf(1), Brick: brick}))
		w.settle()
		if n := len(w.s.LinksOn(1, brick)); n > 0 {
			t.Fatalf("%d links are left on the drained brick", n)
		}
		w.ended()
	})
}
