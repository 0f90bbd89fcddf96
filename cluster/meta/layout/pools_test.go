package layout_test

import (
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

func placementOf(s *meta.State, disk int) uint32 {
	return s.Family(s.Disk(fmt.Sprint("d", disk)).Family).GMap
}

func withDisks(t *testing.T, s *meta.State, from, to int, scheme string) *meta.State {
	t.Helper()
	for i := from; i < to; i++ {
		s = With(t, s, PooledDisk(s, i, scheme, 1<<40))
	}
	return s
}

// TestPoolGrowsWithCluster checks that a small cluster has one placement, and that new disks avoid it once the cluster has
// grown, until the others are as full.
func TestPoolGrowsWithCluster(t *testing.T) {
	s := withDisks(t, Large(t, 3, 4, 16), 0, 4, "mirror")
	if len(s.Links()) != 128 {
		t.Fatalf("12 drives have %d links", len(s.Links()))
	}
	for i := range uint32(3 * 12) {
		s = WithBrick(t, s, placement.Brick{Server: placement.NodeID(1 + i%3), Number: 4 + i/3}, 16)
	}
	s = Reread(t, withDisks(t, s, 4, 25, "mirror"))
	disks := map[uint32]int{}
	for i := range 25 {
		disks[placementOf(s, i)]++
	}
	if got := fmt.Sprint(disks); got != "map[1:5 2:10 3:10]" || len(s.Links()) != 128+2*256 {
		t.Errorf("48 drives have %d links, and the disks of the placements are %s", len(s.Links()), got)
	}
	Refused(t, AtRelease(s, 4), PooledDisk(s, 25, "mirror", 1<<40), change.ErrInvalid, "needs petal 0.4")
}

// TestPoolAvoidsDrainedNode checks that new disks get one placement of their own while the pool is on a node that accepts no data.
func TestPoolAvoidsDrainedNode(t *testing.T) {
	s := withDisks(t, Large(t, 4, 12, 16), 0, 4, "mirror")
	s = withDisks(t, With(t, s, meta.Command(&metapb.Drain{Name: "n2"})), 4, 8, "mirror")
	for i := 4; i < 8; i++ {
		if g := placementOf(s, i); g != 3 || fmt.Sprint(s.Holders(g)) != "[1 3 4]" {
			t.Errorf("disk %d has the placement %d on the nodes %v", i, g, s.Holders(g))
		}
	}
}

// TestLinksOfManyBricks checks that a large cluster may have more links than fit on one brick, but that no brick gets them all.
func TestLinksOfManyBricks(t *testing.T) {
	s := With(t, Large(t, 10, 24, 16), ClassOf("n1", 0, "ssd"))
	s = With(t, withDisks(t, s, 0, 12, "mirror"), DiskAt("home", 200, "mirror", 1))
	if len(s.Links()) <= 2048 || len(s.Crowded()) > 0 {
		t.Fatalf("there are %d links, and the bricks %v are crowded", len(s.Links()), s.Crowded())
	}
	lone := placement.Brick{Server: 1}
	for i := range byte(7) {
		class := placement.Class(fmt.Sprint("class", i)) // a new name needs a new placement
		cmd := ClassedDisk(string(class), 201+i, "stripe", class, class)
		cmd.GetCreateDisk().Links = 256
		s = With(t, s, ClassOf("n1", 0, string(class)), cmd)
	}
	if got := s.Crowded(); len(got) != 1 || got[0] != lone {
		t.Errorf("with %d links on one brick, the bricks %v are crowded", len(s.LinksOn(1, 0)), got)
	}
}

func TestEqualCapacities(t *testing.T) {
	exact := func(size uint64) layout.Brick { return layout.Brick{Capacity: size, Exact: true} }
	for i, c := range []struct {
		bricks []layout.Brick
		equal  bool
	}{
		{[]layout.Brick{{Capacity: 1600}, {Capacity: 2000}, {}}, true},
		{[]layout.Brick{{Capacity: 1400}, {Capacity: 2000}}, false},
		{[]layout.Brick{exact(1990), exact(2000), {Capacity: 1600}}, true},
		{[]layout.Brick{exact(1920), exact(2000), {Capacity: 2000}}, false},
	} {
		if layout.EqualCapacities(c.bricks) != c.equal {
			t.Errorf("case %d: the capacities are equal: %v", i, !c.equal)
		}
	}
}

// TestPoolReachesNewBrick checks that new disks use a new brick even if no data is moved to it.
func TestPoolReachesNewBrick(t *testing.T) {
	s := With(t, withDisks(t, Large(t, 3, 12, 16), 0, 2, "mirror"), meta.Command(&metapb.Rebalance{Off: true}))
	s = withDisks(t, WithBrick(t, s, placement.Brick{Server: 1, Number: 12}, 16), 2, 6, "mirror")
	if len(s.LinksOn(1, 12)) == 0 || len(s.GMaps()) != 3 {
		t.Errorf("the brick has %d links of %d placements", len(s.LinksOn(1, 12)), len(s.GMaps()))
	}
}
