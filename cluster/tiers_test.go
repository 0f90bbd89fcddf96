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
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// newTiered returns a cluster with the classes ssd and hdd, and the tiered disk "data". No periodic freeze occurs.
func newTiered(t *testing.T) *memCluster {
	c := newMemClusterWith(t, 3, 1, func(_ int, o *Options) {
		o.ColdAfter = 1000 * time.Hour
		o.Bricks = []BrickOptions{{Path: "/ssd", Class: "ssd", Journal: 16 << 20, Capacity: 112 << 20},
			{Path: "/hdd", Class: "hdd", Journal: 16 << 20, Capacity: 64 << 20}}
	})
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
		return len(layout.NodesWith(s.Nodes(), "ssd")) == 3 && len(layout.NodesWith(s.Nodes(), "hdd")) == 3
	})
	create := &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 1 << 30, BlockSize: placement.BlockSize, Scheme: "parity:2+1", Links: 16,
		Classes: layout.EncodeClasses(placement.Classes{Copies: "ssd", Shards: "hdd"})}
	if _, err := c.nodes[0].Propose(t.Context(), meta.Command(create)); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestFullTiers writes to a tiered disk until both classes are full. Sealing must make room in the fast class long before the next
// periodic freeze, and must name the slow class when that is full.
func TestFullTiers(t *testing.T) {
	testenv.Long(t)
	virtual(t, fullTiers)
}

func fullTiers(t *testing.T) {
	const piece = 1 << 20
	c := newTiered(t)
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

// TestFastClassStaysFull checks that a link whose last pass has found nothing to seal makes no further pass over all its data
// after each few writes, and that it resumes when the brick fills further.
func TestFastClassStaysFull(t *testing.T) {
	testenv.CI(t)
	virtual(t, fastClassStaysFull)
}

func fastClassStaysFull(t *testing.T) {
	const stripe = 2 * placement.ChunkSize
	c := newTiered(t)
	create := &metapb.CreateDisk{Id: []byte{15: 2}, Name: "hot", Size: 1 << 30, BlockSize: placement.BlockSize, Scheme: "mirror3", Links: 16,
		Classes: layout.EncodeClasses(placement.OneClass("ssd"))}
	if _, err := c.nodes[0].Propose(t.Context(), meta.Command(create)); err != nil {
		t.Fatal(err)
	}
	write := func(disk string, off uint64, n int) {
		if err := <-volumetest.Write(c.volume(0, disk), off, volumetest.Pattern(off, n), false); err != nil {
			t.Fatal(err)
		}
	}
	filled := uint64(0)
	fillTo := func(percent uint64) {
		for ; ; filled += stripe {
			if used, _, total := c.nodes[0].brickAt(0).Space(); used > replica.Shared(total)/100*percent {
				return
			}
			write("hot", filled, stripe)
		}
	}
	sealedSoon := func() (bytes uint64) {
		<-time.After(30 * time.Second)
		for _, s := range c.nodes {
			bytes += s.storage.Load().keeper.Stats().Sealed
		}
		return bytes
	}
	fillTo(86)
	write("data", 0, placement.BlockSize) // too little to be sealed
	sealedSoon()
	write("data", stripe, stripe)
	if got := sealedSoon(); got != 0 {
		t.Errorf("a few writes have caused another pass, which has sealed %d bytes", got)
	}
	fillTo(88)
	if got := sealedSoon(); got != stripe {
		t.Errorf("the brick has filled further, and %d bytes are sealed", got)
	}
	write("data", 2*stripe, stripe)
	if got := sealedSoon(); got != 2*stripe {
		t.Errorf("after a pass that was worthwhile, %d bytes are sealed", got)
	}
}
