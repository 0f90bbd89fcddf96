package cluster

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// secondBrick gives each node of a memCluster a second brick.
func secondBrick(_ int, o *Options) {
	o.Bricks = append(o.Bricks, BrickOptions{Path: "/second", Journal: 16 << 20, Capacity: 256 << 20})
}

// inSyncOn counts the links on a brick, and those in which the brick is in sync.
func inSyncOn(s *meta.State, node placement.NodeID, brick uint32) (all, inSync int) {
	for _, id := range s.LinksOn(node, brick) {
		m, _ := s.MemberOf(id, node)
		if all++; s.Link(id).InSync.Has(m) {
			inSync++
		}
	}
	return all, inSync
}

// TestTwoBricks checks that a disk is spread evenly over all bricks, and that nodes return with both bricks
// after a crash and after a power failure of the whole cluster.
func TestTwoBricks(t *testing.T) {
	testenv.CI(t)
	virtual(t, twoBricks)
}

func twoBricks(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l := newLoad(c)
	for _, s := range c.nodes {
		for brick := range uint32(2) {
			if all, _ := inSyncOn(c.nodes[0].State(), s.id, brick); all < 40 || all > 45 {
				t.Errorf("%d of 128 links are on brick %d of node %d", all, brick, s.id)
			}
		}
	}
	l.during(func() { l.some(); c.kill(2); c.without(2) })
	l.check("one node is dead")
	l.during(func() { l.some(); c.start(2); c.whole(0) })
	l.check("the node is back")
	for i := range c.nodes {
		c.kill(i)
	}
	for i := range c.nodes {
		c.open(i)
	}
	for i := range c.nodes {
		c.leased(i)
	}
	l.check("the power is back")
	for _, s := range c.nodes {
		for _, b := range s.Status().Bricks {
			if b.Failed != nil || b.Used == 0 {
				t.Errorf("server %d: %+v", s.id, b)
			}
		}
	}
}

// TestOneOfTwoBricksFails checks that a failed drive affects only its own links. The node continues with its
// other brick, and hosts notice nothing.
func TestOneOfTwoBricksFails(t *testing.T) {
	testenv.CI(t)
	virtual(t, oneOfTwoBricksFails)
}

func oneOfTwoBricksFails(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l := newLoad(c)
	lost := 0
	c.nodes[2].OnLease(func(leased bool) {
		if !leased {
			lost++
		}
	})
	l.during(func() {
		l.some()
		c.nodes[2].more[0].disk.Stop(errors.New("the drive has failed"))
		eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
			_, in := inSyncOn(s, 3, 1)
			return in == 0 && !s.Node(3).Brick(1).Failed.IsZero()
		})
		l.some()
	})
	l.check("a drive has failed")
	if all, in := inSyncOn(c.nodes[0].State(), 3, 0); in != all || lost > 0 {
		t.Errorf("%d of %d links of the other brick are in sync; the lease was lost %d times", in, all, lost)
	}
	c.kill(2)
	c.start(2)
	c.whole(0)
	l.check("the drive is back")
}

// stall makes a drive stall.
type stall struct{ over atomic.Pointer[chan struct{}] }

func (s *stall) wait(vfs.Op) {
	if over := s.over.Load(); over != nil {
		<-*over
	}
}

// begin blocks all changes to the drive until answer is called.
func (s *stall) begin() (answer func()) {
	over := make(chan struct{})
	s.over.Store(&over)
	return func() { s.over.Store(nil); close(over) }
}

// TestOneOfTwoBricksStalls checks that a stalled drive takes only its own links out of sync. The node
// keeps its lease, and the links return when the drive answers again.
func TestOneOfTwoBricksStalls(t *testing.T) {
	testenv.Long(t)
	virtual(t, oneOfTwoBricksStalls)
}

func oneOfTwoBricksStalls(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l := newLoad(c)
	c.kill(2)
	var disk stall
	c.nodes[2].more[0].disk.OnOp(disk.wait)
	c.start(2)
	c.whole(0)
	lost := 0
	c.nodes[2].OnLease(func(leased bool) {
		if !leased {
			lost++
		}
	})
	l.during(func() {
		l.some()
		answer := disk.begin()
		eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
			_, in := inSyncOn(s, 3, 1)
			return in == 0
		})
		l.some()
		if all, in := inSyncOn(c.nodes[0].State(), 3, 0); in != all {
			t.Errorf("%d of %d links of the other brick are in sync", in, all)
		}
		answer()
		c.whole(0)
	})
	l.check("the drive answers again")
	if lost > 0 {
		t.Errorf("the lease was lost %d times", lost)
	}
}

// TestLogStalls checks that a node loses its lease when its raft log stalls, even though its bricks
// work.
func TestLogStalls(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, logStalls)
}

func logStalls(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	c.kill(2)
	var disk stall
	c.nodes[2].dir.OnOp(func(op vfs.Op) {
		if strings.HasPrefix(op.Name, "meta/") {
			disk.wait(op)
		}
	})
	c.start(2)
	c.whole(0)
	answer := disk.begin()
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "more", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Error(err)
	}
	c.without(2)
	if c.nodes[2].Leased() {
		t.Error("the node still has a lease")
	}
	answer()
	c.whole(0)
}

// scattered is a disk without redundancy on a node with two bricks. One block of each chunk is written.
type scattered struct {
	*memCluster
	chunks uint64
}

func newScattered(t *testing.T) *scattered {
	t.Helper()
	c := &scattered{newMemClusterWith(t, 1, 1, secondBrick), 64}
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 16 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	for i := range c.chunks {
		if err := <-volumetest.Write(c.volume(0, "data"), i*placement.ChunkSize, volumetest.Pattern(i, placement.BlockSize), false); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// served verifies and counts the chunks that should be readable with the first bricks bricks.
func (c *scattered) served(bricks uint32) (n uint64) {
	c.t.Helper()
	state, v := c.nodes[0].State(), c.volume(0, "data")
	family := state.Family(state.Disk("data").Family)
	for i := range c.chunks {
		on := state.BrickOf(state.GMap(family.GMap).LinkOf(placement.BucketOf(family.ID, placement.Chunk(i))), 1)
		got := <-volumetest.Read(v, i*placement.ChunkSize, placement.BlockSize)
		switch {
		case (got.Err == nil) != (on < bricks):
			c.t.Errorf("chunk %d on brick %d: %v", i, on, got.Err)
		case got.Err == nil:
			if n++; !bytes.Equal(got.Data, volumetest.Pattern(i, placement.BlockSize)) {
				c.t.Errorf("chunk %d holds wrong data", i)
			}
		}
	}
	return n
}

// third gives the node a third brick that uses the drive d.
func (c *scattered) third(d memDisk) {
	c.t.Helper()
	if _, err := pebblefs.Clone(d.maps, d.maps, "/second", "/third", pebblefs.CloneSync); err != nil {
		c.t.Fatal(err)
	}
	s := c.nodes[0]
	s.opt.Bricks = append(s.opt.Bricks, BrickOptions{Path: "/third", Journal: 16 << 20, Capacity: 256 << 20})
	s.more = append(s.more, d)
}

// TestBrickIsMissing checks that only the data of a missing brick is unavailable, that the brick is not
// replaced automatically, and that its data returns with it.
func TestBrickIsMissing(t *testing.T) { virtual(t, brickIsMissing) }

func brickIsMissing(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	there := s.more[0]
	s.more[0] = newMemDisk()
	c.start(0)
	if b := s.Status().Bricks; b[0].Failed != nil || !errors.Is(b[1].Failed, change.ErrNotFound) {
		t.Errorf("the bricks are %+v", b)
	}
	if n := c.served(1); n == 0 || n == c.chunks {
		t.Errorf("%d of %d chunks are on the first brick", n, c.chunks)
	}
	c.kill(0)
	s.more[0] = there
	c.start(0)
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are readable again", n, c.chunks)
	}
}

// TestOrderOfBricks checks that the order of the bricks in the configuration does not matter, even if a loss is
// accepted.
func TestOrderOfBricks(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, orderOfBricks)
}

func orderOfBricks(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	swap := func() {
		s.disk, s.more[0].disk = s.more[0].disk, s.disk
		s.maps, s.more[0].maps = s.more[0].maps, s.maps
		slices.Reverse(s.opt.Bricks)
	}
	c.kill(0)
	swap()
	s.opt.AcceptLoss = true
	c.start(0)
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are left", n, c.chunks)
	}
}

// TestLostBrickIsReplaced checks that the data of a failed drive is recreated on other bricks, including
// those of its node.
func TestLostBrickIsReplaced(t *testing.T) {
	testenv.Long(t)
	virtual(t, lostBrickIsReplaced)
}

func lostBrickIsReplaced(t *testing.T) {
	c := newMemClusterWith(t, 3, 0.1, secondBrick)
	l := newLoad(c)
	l.during(l.some)
	c.nodes[2].more[0].disk.Stop(errors.New("the drive has failed"))
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
		left, _ := inSyncOn(s, 3, 1)
		return left == 0 && whole(s)
	})
	l.check("the other brick has all data")
}

// TestReplacedBrickIsNotWiped checks that a brick that was replaced is not erased for reuse unless the loss
// is accepted. It may hold the only copy of its data.
func TestReplacedBrickIsNotWiped(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, replacedBrickIsNotWiped)
}

func replacedBrickIsNotWiped(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	there := s.more[0]
	s.more[0] = newMemDisk()
	s.opt.AcceptLoss = true
	c.start(0)
	c.kill(0)
	s.opt.AcceptLoss = false
	c.third(there)
	c.start(0)
	if b := s.Status().Bricks; b[1].Failed != nil || !errors.Is(b[2].Failed, change.ErrInUse) {
		t.Errorf("the bricks are %+v", b)
	}
}

// TestCopyOfABrick checks that only one of two directories with the same brick serves. Otherwise the other
// would record starts too, and appear to have all writes.
func TestCopyOfABrick(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, copyOfABrick)
}

func copyOfABrick(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	d := s.more[0]
	c.third(memDisk{d.disk.Crash(1), d.maps.CrashClone(pebblefs.CrashCloneCfg{})})
	c.start(0)
	if b := s.Status().Bricks; b[1].Failed != nil || !errors.Is(b[2].Failed, change.ErrInUse) {
		t.Errorf("the bricks are %+v", b)
	}
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are served", n, c.chunks)
	}
}
