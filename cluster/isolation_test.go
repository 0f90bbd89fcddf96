package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/volume/volumetest"
	"petal/placement"
)

// TestCutOffNodes checks that a command that needs a live but unreachable node ends its session, so that the
// initiator tries another node. Two nodes that share no link are partitioned from each other, while both
// reach the leader.
func TestCutOffNodes(t *testing.T) { virtual(t, cutOffNodes) }

func cutOffNodes(t *testing.T) {
	c := newMemCluster(t, 4, 0.5)
	newLoad(c)
	v := c.volume(1, "data")
	c.whole(1)
	s := c.nodes[1].State()
	family := s.Disk("data").Family
	chunk := placement.Chunk(0)
	for ; ; chunk++ {
		g := s.GMap(s.Family(family).GMap)
		id := placement.LinkID{GMap: g.ID, Position: uint32(g.Table[placement.BucketOf(family, chunk)])}
		if nodes := s.LinkNodes(id); !slices.Contains(nodes, 2) && nodes[s.Link(id).Head] == 4 {
			break
		}
	}
	at := uint64(chunk) * placement.ChunkSize
	writeAt(t, v, at, volumetest.Pattern(1, 4096))
	changed := make(chan struct{}, 64)
	for _, n := range c.nodes {
		n.Isolation.Watch(func() { changed <- struct{}{} })
	}
	lost := func(i int, want ...string) {
		t.Helper()
		limit := time.After(30 * time.Second)
		for !slices.Equal(c.nodes[i].Isolation.From(), want) {
			select {
			case <-changed:
			case <-limit:
				t.Fatalf("n%d does not reach %v, want %v", i+1, c.nodes[i].Isolation.From(), want)
			}
		}
	}
	c.net.cut(2, 4, true)
	if err := <-volumetest.Write(v, at, volumetest.Pattern(2, 4096), false); err == nil || !strings.Contains(err.Error(), "this node cannot connect to them") {
		t.Errorf("n2 can't reach n4, which is up: %v", err)
	}
	for _, i := range []int{0, 2, 3} {
		writeAt(t, c.volume(i, "data"), at, volumetest.Pattern(3, 4096))
	}
	lost(1, "n4")
	lost(3, "n2")
	lost(0)
	lost(2)
	c.net.cut(2, 4, false)
	lost(1)
	lost(3)
	writeAt(t, v, at, volumetest.Pattern(4, 4096))
}
