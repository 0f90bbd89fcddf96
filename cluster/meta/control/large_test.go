package control

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// filledCluster is a cluster with 300 disks of 100 GB to 10 TB, of which hosts have written between 20 and 100 %.
type filledCluster struct {
	*meta.State
	data map[uint32]float64 // bytes in each link, by placement
}

func fill(t testing.TB, s *meta.State, scheme string, seed uint64) filledCluster {
	rng, data := rand.New(rand.NewPCG(seed, 0)), map[uint32]float64{}
	for i := range 300 {
		size := uint64(100*math.Pow(100, rng.Float64())) << 30
		s = With(t, s, PooledDisk(s, i, scheme, size))
		g := s.GMap(s.Family(s.Disk(fmt.Sprint("d", i)).Family).GMap)
		data[g.ID] += float64(size) * (0.2 + 0.8*rng.Float64()) / float64(g.NumLinks)
	}
	return filledCluster{s, data}
}

// holders returns the bricks that have a link's data once it is sealed.
func (w want) holders() []placement.Brick {
	if w.places != nil {
		return w.places
	}
	return w.bricks
}

// usable returns the percentage of the capacity of the rooms that is in use when the first of them is full.
func (c filledCluster) usable(rooms []placement.Room, wants []want) float64 {
	held, all, capacity, fullest := map[placement.Brick]float64{}, 0.0, 0.0, 0.0
	for _, w := range wants {
		for _, b := range w.holders() {
			held[b], all = held[b]+c.data[w.link.GMap], all+c.data[w.link.GMap]
		}
	}
	for _, r := range rooms {
		size := float64(c.Node(r.Server).Brick(r.Number).Capacity)
		capacity, fullest = capacity+size, max(fullest, held[r.Brick]/size)
	}
	return 100 * all / capacity / fullest
}

// TestUsableCapacity checks how much of many drives can be filled, before and after one of them is lost.
func TestUsableCapacity(t *testing.T) {
	testenv.CI(t)
	testenv.NoRace(t)
	shapes := testenv.Scale([][2]int{{3, 4}, {8, 12}}, [][2]int{{3, 4}, {4, 4}, {3, 12}, {5, 12}, {8, 12}, {10, 12}, {8, 16}, {8, 24}, {10, 24}, {12, 24}})
	for _, shape := range shapes {
		for _, sizes := range [][]float64{{16}, {16, 20, 20, 20}, {8, 12, 16, 20, 22}} {
			for _, scheme := range []string{"mirror", "mirror3", "parity:4+2"} {
				if kind, _ := placement.ParseScheme(scheme); kind.Width() >= shape[0] || scheme != "mirror" && len(sizes) != 4 {
					continue
				}
				c := fill(t, Large(t, shape[0], shape[1], sizes...), scheme, 1)
				all := rooms(c.State, 0)
				whole, less := c.usable(all, plan(c.State, all)), c.usable(all[1:], plan(c.State, all[1:]))
				text := fmt.Sprintf("%d nodes with %d drives of %v TB, %s, %d links: %.1f %%, and %.1f %% after a loss",
					shape[0], shape[1], sizes, scheme, len(c.Links()), whole, less)
				if t.Log(text); min(whole, less) < 93 {
					t.Error("that is too little")
				}
			}
		}
	}
}

// TestOldDisksAreSpread converts the disks of petal 0.3, which all share one placement, in the order of their names.
func TestOldDisksAreSpread(t *testing.T) {
	testenv.NoRace(t)
	for _, shape := range testenv.Scale([][2]int{{8, 12}}, [][2]int{{3, 12}, {8, 12}, {10, 12}, {10, 24}}) {
		s, rng, written := Large(t, shape[0], shape[1], 16), rand.New(rand.NewPCG(1, 0)), map[string]float64{}
		for i := range 300 {
			size := uint64(100*math.Pow(100, rng.Float64())) << 30
			old := PooledDisk(s, i, "mirror", size)
			old.GetCreateDisk().PerBrick = 0
			s, written[fmt.Sprint("d", i)] = With(t, s, old), float64(size)*(0.2+0.8*rng.Float64())
		}
		usable := func() float64 {
			c := filledCluster{s, map[uint32]float64{}}
			for name, bytes := range written {
				d := cmp.Or(s.CopyOf(s.Disk(name).ID), s.Disk(name))
				g := s.GMap(s.Family(d.Family).GMap)
				c.data[g.ID] += bytes / float64(g.NumLinks)
			}
			return c.usable(rooms(s, 0), plan(s, rooms(s, 0)))
		}
		before, moved := usable(), 0
		for i, d := range s.Disks() {
			if slices.Contains(s.DisksToSpread(time.UnixMilli(0)), d) {
				cmd := PooledDisk(s, 1000+i, "mirror", 0)
				c := cmd.GetCreateDisk()
				c.FromDisk, c.Copy, c.Replaces = d.Name, true, true
				s, moved = With(t, s, cmd), moved+1
			}
		}
		after := usable()
		t.Logf("%d nodes with %d drives: %.1f %%, and %.1f %% after %d conversions", shape[0], shape[1], before, after, moved)
		if left := len(s.DisksToSpread(time.UnixMilli(0))); after < 93 || left > 0 {
			t.Errorf("that is too little, or %d disks are left", left)
		}
	}
	few := Large(t, 4, 4, 16)
	for i := range 10 {
		old := PooledDisk(few, i, "mirror", 1<<40)
		old.GetCreateDisk().PerBrick = 0
		few = With(t, few, old)
	}
	fewer := With(t, few, meta.Command(&metapb.Drain{Name: few.NameOf(4)}))
	if len(few.DisksToSpread(time.UnixMilli(0))) == 0 || len(fewer.DisksToSpread(time.UnixMilli(0))) > 0 {
		t.Error("16 bricks need a pool, and the 12 that a drain leaves get none")
	}
	if n := len(fill(t, Large(t, 8, 12, 16), "mirror", 1).DisksToSpread(time.UnixMilli(0))); n > 0 {
		t.Errorf("%d new disks should be spread", n)
	}
}

// TestRebuildIsShared loses each drive of a cluster in turn, and counts the drives that have the other copies. It then fails
// one drive, and counts the drives that receive copies before the first is complete.
func TestRebuildIsShared(t *testing.T) {
	testenv.NoRace(t)
	c := fill(t, Large(t, 8, 12, 16), "mirror", 1)
	if moves := moves(c.State, 0); len(moves) > 0 {
		t.Errorf("the new placements need %d moves", len(moves))
	}
	all, least := rooms(c.State, 0), math.MaxInt
	for _, lost := range all {
		sources := map[placement.Brick]bool{}
		for _, id := range c.LinksOn(lost.Server, lost.Number) {
			for _, b := range slices.DeleteFunc(c.LinkBricks(id), func(b placement.Brick) bool { return b == lost.Brick }) {
				if sources[b] = true; (b.Server-lost.Server+8)%8 != 1 && (lost.Server-b.Server+8)%8 != 1 {
					t.Fatalf("link %v is on %v and %v, which are not neighbours", id, lost.Brick, b)
				}
			}
		}
		least = min(least, len(sources))
	}
	const failed = 1000
	failure := meta.Command(&metapb.BrickFailed{Node: 1, Incarnation: 1, Brick: 1})
	failure.UnixMs = failed
	s := With(t, c.State, failure)
	destinations := map[placement.Brick]int{}
	for cmd := step(s, failed+GoneAfter.Milliseconds()); cmd != nil; cmd = step(s, failed+GoneAfter.Milliseconds()) {
		if s = With(t, s, cmd); cmd.GetAddMember() != nil {
			for _, a := range append(cmd.GetAddMember().More, cmd.GetAddMember()) {
				destinations[placement.Brick{Server: placement.NodeID(a.Node), Number: *a.Brick}]++
			}
		}
	}
	if t.Logf("a rebuild reads from at least %d drives; one writes to %d at once", least, len(destinations)); min(least, len(destinations)) < 16 {
		t.Error("that is too few")
	}
}

// step returns the controller's next command for a cluster whose nodes are all up, and hold 100 TB each.
func step(s *meta.State, ms int64) *metapb.Command {
	never := func(placement.NodeID) bool { return false }
	v := &Situation{State: s, Now: time.Hour, UnixMs: ms, CommandTimeout: time.Second, settled: true, LeaseExpired: never, Missed: never,
		Live: func(placement.NodeID) bool { return true }, Held: func(placement.NodeID) uint64 { return 100e12 },
		StableSince: func(placement.LinkID) time.Duration { return 0 }}
	v.wants = sync.OnceValue(func() []want { return plan(s, rooms(s, ms)) })
	cmd := v.next()
	if cmd != nil {
		cmd.UnixMs = ms
	}
	return cmd
}

// BenchmarkLargePlan measures one plan for 288 drives, during which the leader grants no leases.
func BenchmarkLargePlan(b *testing.B) {
	c := fill(b, Large(b, 12, 24, 16, 20, 20, 20), "mirror", 1)
	for b.Loop() {
		plan(c.State, rooms(c.State, 0)[1:])
	}
}
