package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

func TestFullness(t *testing.T) {
	for _, c := range []struct {
		used uint64
		was  int
		want int
	}{{79, 0, 0}, {80, 0, 80}, {94, 0, 80}, {95, 0, 95}, {100, 0, 95}, {100, 80, 95}, {78, 80, 80}, {76, 80, 0}, {93, 95, 95}, {91, 95, 80}, {0, 95, 0}} {
		if got := fullness(c.used<<30, 100<<30, c.was); got != c.want {
			t.Errorf("%d %% full, beyond %d before: %d, want %d", c.used, c.was, got, c.want)
		}
	}
	if got := fullness(0, 0, 0); got != 95 {
		t.Errorf("a brick that can take nothing: %d", got)
	}
}

// One brick of three fills up while the others are nearly empty. All nodes know of it
// before a write fails, and when there is space again.
func TestFullBrickIsTold(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, fullBrickIsTold)
}

func fullBrickIsTold(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, func(i int, o *Options) {
		if i == 2 {
			o.Bricks[0].Capacity = 96 << 20
		}
	})
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 30, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	still := &metapb.Command{Kind: &metapb.Command_Rebalance{Rebalance: &metapb.Rebalance{Off: true}}}
	if _, err := c.nodes[0].Propose(t.Context(), still); err != nil { // else the small one gets less
		t.Fatal(err)
	}
	everywhere := func(full func(int) bool) {
		t.Helper()
		for i := range c.nodes {
			eventually(t, c.nodes[i].Node, func(s *meta.State) bool { return full(s.Node(3).Brick(0).Full) && s.Node(1).Brick(0).Full == 0 })
		}
	}
	v, chunk := c.volume(0, "data"), uint64(0)
	for c.nodes[0].State().Node(3).Brick(0).Full == 0 {
		for range 8 {
			if err := <-volumetest.Write(v, chunk*placement.ChunkSize, volumetest.Pattern(chunk, placement.ChunkSize), false); err != nil {
				t.Fatalf("chunk %d fails before anybody was told: %v", chunk, err)
			}
			chunk++
		}
		<-time.After(2 * c.nodes[0].opt.Times.Admission) // of virtual time
	}
	everywhere(func(full int) bool { return full == 80 })
	if b := c.nodes[2].Status().Bricks[0]; b.Kept != 64<<20 {
		t.Errorf("its status does not say what hosts can't fill: %+v", b)
	}
	if err := c.nodes[0].DeleteDisk(t.Context(), "data", false, false); err != nil {
		t.Fatal(err)
	}
	everywhere(func(full int) bool { return full == 0 })
	var told []string
	for _, e := range c.nodes[1].State().Events() {
		if e.Kind == "space" {
			told = append(told, e.Text)
		}
	}
	if !slices.Equal(told, []string{"the brick of node n3 is more than 80% full", "the brick of node n3 has room again"}) {
		t.Errorf("%q", told)
	}
}
