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
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
)

// secondBrick gives each server of a memCluster one more brick.
func secondBrick(_ int, o *Options) {
	o.Bricks = append(o.Bricks, BrickOptions{Path: "/second", Journal: 16 << 20, Capacity: 256 << 20})
}

// inSyncOn counts the links on one of a server's bricks, and those of them in which it is
// in sync.
func inSyncOn(s *meta.State, node placement.NodeID, brick uint32) (all, inSync int) {
	for _, id := range s.LinksOn(node, brick) {
		m, _ := s.MemberOf(id, node)
		if all++; s.Link(id).InSync.Has(m) {
			inSync++
		}
	}
	return all, inSync
}

// A disk lies on all bricks, evenly. Whoever is killed comes back with both of its own, and
// so do all when the power was gone everywhere.
func TestTwoBricks(t *testing.T) { virtual(t, twoBricks) }

func twoBricks(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l := newLoad(c)
	for _, s := range c.nodes {
		for brick := range uint32(2) {
			if all, _ := inSyncOn(c.nodes[0].State(), s.id, brick); all < 40 || all > 45 {
				t.Errorf("%d of 128 links are on brick %d of server %d", all, brick, s.id)
			}
		}
	}
	l.during(func() { l.some(); c.kill(2); c.without(2) })
	l.check("one is dead")
	l.during(func() { l.some(); c.start(2); c.whole(0) })
	l.check("it is back")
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

// A disk that fails takes its links out of sync, and nothing else: its server goes on with
// the other, and hosts notice nothing.
func TestOneOfTwoBricksFails(t *testing.T) { virtual(t, oneOfTwoBricksFails) }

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
		c.nodes[2].more[0].disk.Stop(errors.New("the disk is gone"))
		eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
			_, in := inSyncOn(s, 3, 1)
			return in == 0 && !s.Node(3).Brick(1).Failed.IsZero()
		})
		l.some()
	})
	l.check("a disk is gone")
	if all, in := inSyncOn(c.nodes[0].State(), 3, 0); in != all || lost > 0 {
		t.Errorf("%d of %d links of the other disk are in sync; the lease was lost %d times", in, all, lost)
	}
	c.kill(2)
	c.start(2)
	c.whole(0)
	l.check("the disk is back")
}

// standstill is what happens to a disk that does not answer for a while.
type standstill struct{ over atomic.Pointer[chan struct{}] }

func (s *standstill) wait(vfs.Op) {
	if over := s.over.Load(); over != nil {
		<-*over
	}
}

// begin has all changes of the disk wait until answer is called.
func (s *standstill) begin() (answer func()) {
	over := make(chan struct{})
	s.over.Store(&over)
	return func() { s.over.Store(nil); close(over) }
}

// A disk that stands still takes its links out of sync, too: its server keeps its lease for
// the others, and has the links again when the disk answers.
func TestOneOfTwoBricksStandsStill(t *testing.T) { virtual(t, oneOfTwoBricksStandsStill) }

func oneOfTwoBricksStandsStill(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l := newLoad(c)
	c.kill(2)
	var disk standstill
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
			t.Errorf("%d of %d links of the other disk are in sync", in, all)
		}
		answer()
		c.whole(0)
	})
	l.check("the disk answers again")
	if lost > 0 {
		t.Errorf("the lease was lost %d times", lost)
	}
}

// Without the log of what is agreed a server has no lease, whatever its bricks do.
func TestLogStandsStill(t *testing.T) { virtual(t, logStandsStill) }

func logStandsStill(t *testing.T) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	c.kill(2)
	var disk standstill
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
		t.Error("it has a lease")
	}
	answer()
	c.whole(0)
}

// scattered is a disk with one copy on a server with two bricks, a block written in each
// of its chunks.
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

// served reads all that there should be if the first so many bricks are there, and counts it.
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
				c.t.Errorf("chunk %d holds something else", i)
			}
		}
	}
	return n
}

// third gives the server a third brick, with what was on a second.
func (c *scattered) third(d memDisk) {
	c.t.Helper()
	if _, err := pebblefs.Clone(d.maps, d.maps, "/second", "/third", pebblefs.CloneSync); err != nil {
		c.t.Fatal(err)
	}
	s := c.nodes[0]
	s.opt.Bricks = append(s.opt.Bricks, BrickOptions{Path: "/third", Journal: 16 << 20, Capacity: 256 << 20})
	s.more = append(s.more, d)
}

// What only a missing disk has can't be used; all else can, and nothing takes its place
// unasked. When it is back, so is its data.
func TestBrickIsMissing(t *testing.T) { virtual(t, brickIsMissing) }

func brickIsMissing(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	there := s.more[0]
	s.more[0] = newMemDisk()
	c.start(0)
	if b := s.Status().Bricks; b[0].Failed != nil || !errors.Is(b[1].Failed, meta.ErrNotFound) {
		t.Errorf("the bricks are %+v", b)
	}
	if n := c.served(1); n == 0 || n == c.chunks {
		t.Errorf("%d of %d chunks are on the first brick", n, c.chunks)
	}
	c.kill(0)
	s.more[0] = there
	c.start(0)
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are there again", n, c.chunks)
	}
}

// A further brick does not become the first, not even where a loss is accepted: what it
// holds would be thrown away as that of other links.
func TestFurtherBrickIsNotTheFirst(t *testing.T) { virtual(t, furtherBrickIsNotTheFirst) }

func furtherBrickIsNotTheFirst(t *testing.T) {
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
	if _, err := OpenWith(s.opt, c.env(s)); !errors.Is(err, meta.ErrInUse) {
		t.Fatalf("it started: %v", err)
	}
	swap()
	s.opt.AcceptLoss = false
	c.start(0)
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are left", n, c.chunks)
	}
}

// What a disk held that has failed for good is made anew on the others, those of its own
// server among them.
func TestLostBrickIsMadeUpFor(t *testing.T) { virtual(t, lostBrickIsMadeUpFor) }

func lostBrickIsMadeUpFor(t *testing.T) {
	c := newMemClusterWith(t, 3, 0.1, secondBrick)
	l := newLoad(c)
	l.during(l.some)
	c.nodes[2].more[0].disk.Stop(errors.New("the disk is gone"))
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
		left, _ := inSyncOn(s, 3, 1)
		return left == 0 && whole(s)
	})
	l.check("the other disk has it all")
}

// A brick whose place another has taken has data that nobody goes by any more. It is not
// wiped to be used as a new one, unless the loss is accepted: it may be all there is.
func TestReplacedBrickIsNotWiped(t *testing.T) { virtual(t, replacedBrickIsNotWiped) }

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
	if b := s.Status().Bricks; b[1].Failed != nil || !errors.Is(b[2].Failed, meta.ErrInUse) {
		t.Errorf("the bricks are %+v", b)
	}
}

// Of two directories that hold the same brick, as after a move to another disk, one serves.
// The other would bear witness of starts, and then pass for the one that has all writes.
func TestCopyOfABrick(t *testing.T) { virtual(t, copyOfABrick) }

func copyOfABrick(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	d := s.more[0]
	c.third(memDisk{d.disk.Crash(1), d.maps.CrashClone(pebblefs.CrashCloneCfg{})})
	c.start(0)
	if b := s.Status().Bricks; b[1].Failed != nil || !errors.Is(b[2].Failed, meta.ErrInUse) {
		t.Errorf("the bricks are %+v", b)
	}
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are served", n, c.chunks)
	}
}
