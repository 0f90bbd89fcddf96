package cluster

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// slowWrite is the latency of a slow drive. A record waits for up to two writes, which is longer than
// Times.Complain but does not count as a stall.
const slowWrite = 1300 * time.Millisecond

// drag delays the changes to a drive while it is set.
type drag struct{ atomic.Bool }

func (d *drag) wait(vfs.Op) {
	if d.Load() {
		<-time.After(slowWrite) // in virtual time
	}
}

// slowCluster returns three nodes with two bricks each, and two mirrored disks. The drag slows the second
// brick of the given nodes.
func slowCluster(t *testing.T, nodes ...int) (*memCluster, *load, *drag) {
	c, d := newMemClusterWith(t, 3, 1, secondBrick), new(drag)
	l := newLoadOn(c, 16)
	createWide(c, 2, "mirror")
	for _, i := range nodes {
		c.kill(i)
		c.nodes[i].more[0].disk.OnOp(d.wait)
		c.start(i)
		c.whole(0)
	}
	t.Cleanup(func() { d.Store(false); <-time.After(slowWrite) }) // lets the delayed writes end before the nodes close
	return c, l, d
}

// createWide creates a disk that is named after its scheme, and has data in all 16 links.
func createWide(c *memCluster, id byte, scheme string) {
	c.t.Helper()
	disk := &metapb.CreateDisk{Id: []byte{15: id}, Name: scheme, Size: 64 << 20, BlockSize: 4096, Scheme: scheme, Links: 16}
	if err := c.nodes[0].Submit(c.t.Context(), disk); err != nil {
		c.t.Fatal(err)
	}
}

// scatterWrites starts ten writes a second, spread over the disk "mirror", until done returns true. It does not wait for earlier
// writes, so that a slow drive has a queue. It returns the longest time that a write took.
func scatterWrites(c *memCluster, done func() bool) (longest time.Duration) {
	c.t.Helper()
	const most = 600
	v, took, n := c.volume(0, "mirror"), make(chan time.Duration, most), uint64(0)
	for ; n < most && !done(); n++ {
		at := n%64<<20 + n/64*placement.BlockSize
		began, result := time.Now(), volumetest.Write(v, at, volumetest.Pattern(n, placement.BlockSize), false)
		go func() { <-result; took <- time.Since(began) }()
		<-time.After(100 * time.Millisecond)
	}
	if n == most {
		c.t.Error("the expected change has not happened within a minute")
	}
	for range n {
		longest = max(longest, <-took)
	}
	return longest
}

// elapsed returns a function that reports whether d has passed.
func elapsed(d time.Duration) func() bool {
	end := time.Now().Add(d)
	return func() bool { return time.Now().After(end) }
}

// secondIsOut reports whether the second brick of node 3 is in sync in no link.
func secondIsOut(c *memCluster) bool {
	_, in := inSyncOn(c.nodes[0].State(), 3, 1)
	return in == 0
}

// TestSlowDriveLeavesAlone checks that a slow brick leaves its links while its node keeps the lease and its other
// brick, that writes are fast without it, and that it returns when the drive has recovered.
func TestSlowDriveLeavesAlone(t *testing.T) {
	testenv.CI(t)
	virtual(t, slowDriveLeavesAlone)
}

func slowDriveLeavesAlone(t *testing.T) {
	c, l, slow := slowCluster(t, 2)
	leased := c.keepsLease(2)
	l.during(l.some)
	slow.Store(true)
	scatterWrites(c, func() bool { return secondIsOut(c) })
	if all, in := inSyncOn(c.nodes[0].State(), 3, 0); in != all {
		t.Errorf("%d of %d links of the other brick are in sync", in, all)
	}
	c.reportedFailed(3, 1, true)
	if took := scatterWrites(c, elapsed(15*time.Second)); took >= slowWrite || !secondIsOut(c) {
		t.Errorf("a write took %v; the slow brick has stayed out: %t", took, secondIsOut(c))
	}
	slow.Store(false)
	c.reportedFailed(3, 1, false)
	c.whole(0)
	l.check("the drive is fast again")
	leased()
}

// TestSlowDriveKeepsOnlyCopy checks that a slow brick continues to serve a disk without redundancy, and is reported as
// slow instead of failed.
func TestSlowDriveKeepsOnlyCopy(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, slowDriveKeepsOnlyCopy)
}

func slowDriveKeepsOnlyCopy(t *testing.T) {
	c, _, slow := slowCluster(t, 2)
	createWide(c, 3, "stripe")
	s := c.nodes[0].State()
	striped := slices.DeleteFunc(s.LinksOn(3, 1), func(id placement.LinkID) bool { return s.GMap(id.GMap).Copies > 1 })
	slow.Store(true)
	scatterWrites(c, func() bool {
		_, in := inSyncOn(c.nodes[0].State(), 3, 1)
		return in == len(striped)
	})
	v, took := c.volume(0, "stripe"), time.Duration(0)
	for at := uint64(0); took < slowWrite; at += 1 << 20 { // until a write reaches the slow drive; the end of the disk fails the test
		began := time.Now()
		if err := <-volumetest.Write(v, at, volumetest.Pattern(at, placement.BlockSize), false); err != nil {
			t.Fatal(err)
		}
		took = time.Since(began)
	}
	if b := c.nodes[2].Status().Bricks; b[0].Slow || !b[1].Slow || b[1].Failed != nil {
		t.Errorf("the bricks are %+v", b)
	}
}

// TestOverloadSetsNoDriveAside checks that drives which are slow on several nodes stay in use.
func TestOverloadSetsNoDriveAside(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, overloadSetsNoDriveAside)
}

func overloadSetsNoDriveAside(t *testing.T) {
	c, _, slow := slowCluster(t, 1, 2)
	slow.Store(true)
	// The time of a probe depends on how it falls among the other writes, so a drive does not count as slow at every moment.
	wasSlow, wasAside, longEnough := map[placement.NodeID]bool{}, map[placement.NodeID]bool{}, elapsed(20*time.Second)
	scatterWrites(c, func() bool {
		for _, s := range c.nodes[1:] {
			speed := &s.storage.Load().bricks[1].probe.speed
			if speed.isSlow() {
				wasSlow[s.id] = true
			}
			if speed.isAside() {
				wasAside[s.id] = true
			}
		}
		return len(wasSlow) == 2 && longEnough()
	})
	if len(wasAside) > 0 {
		t.Errorf("these nodes have set a drive aside: %v", wasAside)
	}
}

// TestDriveSpeed checks that isolated slow probes are forgotten, and that each trial is longer than the last.
func TestDriveSpeed(t *testing.T) {
	const pause, complain = time.Second, 2 * time.Second
	var d driveSpeed
	for range 2 * slowStrikes {
		if d.add(complain, pause, complain) || d.add(0, forgetStrikes*complain, complain) || d.setAside() {
			t.Fatal("isolated strikes make the drive slow")
		}
	}
	for _, want := range []int{10, 20, 40, 80, 160, 320, 320} {
		for !d.add(complain, pause, complain) {
		}
		d.setAside()
		for range 1000 {
			d.add(complain/4, pause, complain)
		}
		seconds := 0
		for ; d.isAside(); seconds++ {
			d.add(0, pause, complain)
		}
		if seconds != want || d.isSlow() {
			t.Errorf("the trial took %d s, want %d s; still slow: %t", seconds, want, d.isSlow())
		}
	}
}
