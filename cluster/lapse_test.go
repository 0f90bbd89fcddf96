package cluster

import (
	"math/rand/v2"
	"testing"
	"time"

	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestLapseInACluster checks that a partitioned node fails its commands in flight when its lease ends,
// without waiting for their timeout, and that commands with an unknown outcome block nothing later.
func TestLapseInACluster(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, lapseInACluster)
}

func lapseInACluster(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	l := newLoad(c)
	l.during(l.some)
	v := c.volume(0, "data")
	told := make(chan time.Time, 8)
	c.nodes[0].OnLease(func(leased bool) {
		if !leased {
			told <- time.Now()
		}
	})
	c.net.cut(1, 2, true)
	c.net.cut(1, 3, true)
	type end struct {
		err error
		at  time.Time
	}
	ends := make(chan end, 128)
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range cap(ends) {
		off := uint64(rng.IntN(2048)) * placement.BlockSize
		go func() {
			err := <-volumetest.Write(v, off, volumetest.Pattern(uint64(i), 4096), false)
			ends <- end{err, time.Now()}
		}()
	}
	var lapse time.Time
	select {
	case lapse = <-told:
	case <-time.After(10 * time.Second):
		t.Fatal("the node keeps its lease")
	}
	open := 0
	for range cap(ends) {
		e := <-ends
		if after := e.at.Sub(lapse); after > 0 {
			t.Errorf("a command ended %v after the lapse", after)
		} else if after == 0 {
			open++
		}
	}
	if open == 0 {
		t.Error("nothing was in flight at the lapse")
	}
	t.Logf("%d commands ended with the lease", open)
	c.net.cut(1, 2, false)
	c.net.cut(1, 3, false)
	c.leased(0)
	for i := range uint64(64) {
		if err := <-volumetest.Write(v, i*32*placement.BlockSize, volumetest.Pattern(i, 4096), false); err != nil {
			t.Errorf("after the lapse: %v", err)
		}
	}
}
