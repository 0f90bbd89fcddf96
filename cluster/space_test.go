package cluster

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

func spaceAt(t *testing.T, n interface {
	SpaceAsync(placement.Family, func(Space))
}, f placement.Family) Space {
	t.Helper()
	got := make(chan Space, 1)
	n.SpaceAsync(f, func(s Space) { got <- s })
	return <-got
}

// TestSpace checks that all nodes report the same figures although one brick is much smaller than the others,
// and that about the reported amount can be written.
func TestSpace(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 3, 1, func(i int, o *Options) {
			if i == 2 {
				o.Bricks[0].Capacity = 96 << 20
			}
		})
		n := c.nodes[0]
		if err := n.Submit(t.Context(), &metapb.Rebalance{Off: true}); err != nil { // otherwise the small brick gets fewer links
			t.Fatal(err)
		}
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 30, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
		f := n.State().Disk("data").Family
		everywhere := func() Space {
			t.Helper()
			<-time.After(10 * time.Second) // until the data is destaged
			first := spaceAt(t, n, f)
			for _, other := range c.nodes[1:] {
				if got := spaceAt(t, other, f); got != first {
					t.Errorf("one node reports %+v, another %+v", first, got)
				}
			}
			return first
		}
		empty, v, written := everywhere(), c.volume(0, "data"), uint64(0)
		if empty.Used != 0 || empty.Percent != 100 || len(Fullest(n.State())) != 0 {
			t.Errorf("empty: %+v, %v", empty, Fullest(n.State()))
		}
		for ; ; written += placement.ChunkSize {
			<-time.After(10 * time.Millisecond) // until the heads learn of the free space
			err := <-volumetest.Write(v, written, volumetest.Pattern(written, placement.ChunkSize), false)
			if errors.Is(err, syscall.ENOSPC) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		if written < empty.Available/10*9 || written > empty.Available/10*12 {
			t.Errorf("%d bytes were available, and %d could be written", empty.Available, written)
		}
		if full := everywhere(); full != (Space{Used: written}) || Fullest(n.State())[n.State().Family(f).GMap] != 95 {
			t.Errorf("after %d bytes: %+v, %v", written, full, Fullest(n.State()))
		}
		c.kill(1)
		if got := spaceAt(t, n, f); got.Available != 0 || got.Used < written/10*9 || got.Used > written/10*11 {
			t.Errorf("without a node: %+v", got)
		}
	})
}
