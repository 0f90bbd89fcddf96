package cluster

import (
	"fmt"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// TestTrimsAreResumed checks that a start completes the interrupted shrinks of many disks, and works on few at a time.
func TestTrimsAreResumed(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, trimsAreResumed)
}

func trimsAreResumed(t *testing.T) {
	const count, size = 3 * trimsAtOnce, 1 << 20
	c := newMemCluster(t, 3, 1)
	resize := func(disk int, to uint64) { // unlike UpdateDisk, it does not trim
		c.must(c.nodes[0].Submit(t.Context(), &metapb.UpdateDisk{Name: fmt.Sprint("d", disk), Size: &to, AllowShrink: true}))
	}
	for i := range count {
		d := testDisk(t, c.nodes[0].Node, fmt.Sprint("d", i), 2*size)
		writeAt(t, c.volume(0, d.Name), size, volumetest.Pattern(1, 4096))
		resize(i, size)
	}
	asked := map[placement.Family]bool{}
	c.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.Mapped {
			asked[m.Key.Family] = true
		}
		return m.Kind == wire.Mapped
	})
	c.kill(0)
	c.start(0)
	<-time.After(time.Second)
	c.net.lose(nil)
	if len(asked) == 0 || len(asked) > trimsAtOnce {
		t.Errorf("the node works on %d disks at once", len(asked))
	}
	c.kill(0)
	c.start(0)
	<-time.After(10 * time.Second)
	for i := range count {
		if resize(i, 2*size); !volumetest.OnlyZeros(readAt(t, c.volume(0, fmt.Sprint("d", i)), size, 4096)) {
			t.Errorf("disk %d still had data beyond its end", i)
		}
	}
}
