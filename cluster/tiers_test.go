package cluster

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume/volumetest"
	"petal/placement"
)

// TestFullTiers writes to a tiered disk until both classes are full. Sealing must make room in the fast class long before the next
// periodic freeze, and must name the slow class when that is full.
func TestFullTiers(t *testing.T) { virtual(t, fullTiers) }

func fullTiers(t *testing.T) {
	const piece = 1 << 20
	c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) {
		o.ColdAfter = 1000 * time.Hour
		o.Bricks = []BrickOptions{{Path: "/ssd", Class: "ssd", Journal: 16 << 20, Capacity: 112 << 20},
			{Path: "/hdd", Class: "hdd", Journal: 16 << 20, Capacity: 64 << 20}}
	})
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
		return len(meta.NodesWith(s.Nodes(), "ssd")) == 3 && len(meta.NodesWith(s.Nodes(), "hdd")) == 3
	})
	create := &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 1 << 30, BlockSize: placement.BlockSize, Scheme: "parity:2+1", Links: 16,
		Classes: meta.EncodeClasses(placement.Classes{Copies: "ssd", Shards: "hdd"})}
	if _, err := c.nodes[0].Propose(t.Context(), meta.Command(create)); err != nil {
		t.Fatal(err)
	}
	v, written := c.volume(0, "data"), uint64(0)
	for ; ; written += piece {
		<-time.After(3 * time.Second)
		if err := <-volumetest.Write(v, written, volumetest.Pattern(written, piece), false); errors.Is(err, syscall.ENOSPC) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if fast := 3 * replica.Shared((112-16)<<20) / 2; written < 2*fast {
		t.Errorf("a write failed after %d MiB, and the fast class alone holds up to %d MiB", written>>20, fast>>20)
	}
	t.Logf("the disk took %d MiB", written>>20)
	var said []string
	for _, s := range c.nodes {
		for _, j := range s.jobs.Status() {
			if j.Name == keeper.SealJob {
				said = append(said, fmt.Sprint(j.Items))
			}
		}
	}
	if text := strings.Join(said, "\n"); !strings.Contains(text, "brick /hdd of node") || !strings.Contains(text, "has no room for shards of class hdd") {
		t.Errorf("sealing reports: %.1000s", text)
	}
}
