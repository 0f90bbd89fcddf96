package cluster

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// add gives a running node another brick.
func (c *memCluster) add(i int, path string, d memDisk) {
	s := c.nodes[i]
	s.opt.Bricks = append(s.opt.Bricks, BrickOptions{Path: path, Journal: 16 << 20, Capacity: 256 << 20})
	s.more = append(s.more, d)
	s.AddBricksIn(s.opt.Bricks, func(o *BrickOptions) BrickEnv { return BrickEnv{FS: d.disk, MapFS: d.maps, Path: o.Path} })
}

// addAgain is like add, for a drive that was removed.
func (c *memCluster) addAgain(i int, path string, d memDisk) {
	c.must(brick.Request(d.disk))
	c.add(i, path, d)
}

// used waits until a node serves a brick.
func (c *memCluster) used(i int, brick uint32) {
	c.t.Helper()
	s := c.nodes[i]
	eventually(c.t, s.Node, func(state *meta.State) bool {
		srv := state.Node(s.id)
		return srv.Brick(brick).Number == brick && !srv.Absent(brick)
	})
}

// TestUnconfirmedBrick checks that an open brick is not reported as in service before the cluster has accepted it.
func TestUnconfirmedBrick(t *testing.T) { virtual(t, unconfirmedBrick) }

func unconfirmedBrick(t *testing.T) {
	c, d := newMemCluster(t, 3, 1), newMemDisk()
	s, drive, noQuorum := c.nodes[0], vfs.NewFault(d.disk, nil, 0), make(chan struct{})
	registered := func(state *meta.State) bool { return len(state.Node(s.id).AllBricks()) == 2 }
	drive.OnOp = func(vfs.Op) error {
		if registered(s.State()) {
			<-noQuorum
		}
		return nil
	}
	s.AddBricksIn(append(s.opt.Bricks, BrickOptions{Path: "/second", Journal: 16 << 20, Capacity: 256 << 20}),
		func(o *BrickOptions) BrickEnv { return BrickEnv{FS: drive, MapFS: d.maps, Path: o.Path} })
	eventually(t, s.Node, registered)
	c.kill(1)
	c.kill(2)
	close(noQuorum)
	for len(s.storage.Load().bricks) < 2 {
		<-time.After(time.Millisecond)
	}
	if err := s.Status().Bricks[1].Failed; err != ErrOpening {
		t.Errorf("without a quorum, the brick's error is %v", err)
	}
	c.open(1)
	c.start(2)
	c.used(0, 1)
	if err := s.Status().Bricks[1].Failed; err != nil {
		t.Errorf("with a quorum, the brick's error is %v", err)
	}
}

// TestBrickComesAndGoes checks that a running node can add a brick, which new disks then use, and remove it.
// A restart does not open the removed brick, and the next brick gets a new number.
func TestBrickComesAndGoes(t *testing.T) { virtual(t, brickComesAndGoes) }

func brickComesAndGoes(t *testing.T) {
	c := newMemCluster(t, 1, 1)
	s := c.nodes[0]
	c.add(0, "/second", newMemDisk())
	c.used(0, 1)
	if b := s.Status().Bricks; len(b) != 2 || b[1].Failed != nil {
		t.Fatalf("the bricks are %+v", b)
	}
	if _, err := s.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 16 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	if all, _ := inSyncOn(s.State(), 1, 1); all < 40 {
		t.Errorf("%d links of a new disk are on the new brick", all)
	}
	remove := meta.Command(&metapb.RemoveBrick{Node: "n1", Brick: 1})
	if _, err := s.Propose(t.Context(), remove); !errors.Is(err, change.ErrInUse) {
		t.Errorf("a brick with data is removed: %v", err)
	}
	if err := s.DeleteDisk(t.Context(), "data", false, false); err != nil {
		t.Fatal(err)
	}
	eventually(t, s.Node, func(state *meta.State) bool { return len(state.Links()) == 0 })
	if _, err := s.Propose(t.Context(), remove); err != nil {
		t.Fatal(err)
	}
	for len(s.Status().Bricks) > 1 {
		<-time.After(time.Second)
	}
	s.opt.Bricks, s.more = s.opt.Bricks[:1], nil
	c.add(0, "/third", newMemDisk())
	c.used(0, 2)
}

// TestBrickComesBackAtOnce checks that a brick that is configured again while it is closing is reopened
// afterwards.
func TestBrickComesBackAtOnce(t *testing.T) { virtual(t, brickComesBackAtOnce) }

func brickComesBackAtOnce(t *testing.T) {
	c := newMemCluster(t, 1, 1)
	s, d := c.nodes[0], newMemDisk()
	for number := range uint32(3) {
		s.opt.Bricks, s.more = s.opt.Bricks[:1], nil
		c.addAgain(0, "/second", d)
		c.used(0, number+1)
		if err := s.Submit(t.Context(), &metapb.RemoveBrick{Node: "n1", Brick: number + 1}); err != nil {
			t.Fatal(err)
		}
		for number == 1 && len(s.storage.Load().bricks) > 1 { // wait until the brick is about to be closed
			<-time.After(time.Millisecond)
		}
	}
	c.addAgain(0, "/second", d) // the configuration then omits it again
	s.AddBricksIn(s.opt.Bricks[:1], nil)
	for len(s.Status().Bricks) > 1 {
		<-time.After(time.Second)
	}
}

// TestRemovedBrickComesBack checks that a drained and removed brick counts as new when it is added again,
// although its superblock still had the versions of its former links.
func TestRemovedBrickComesBack(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, removedBrickComesBack)
}

func removedBrickComesBack(t *testing.T) {
	c := newScattered(t)
	s, d := c.nodes[0], c.nodes[0].more[0]
	if err := s.Submit(t.Context(), &metapb.DrainBrick{Node: "n1", Brick: 1}); err != nil {
		t.Fatal(err)
	}
	c.moved(func(state *meta.State) bool { return len(state.LinksOn(1, 1)) == 0 })
	b := s.storage.Load().bricks[1]
	for len(b.Links()) > 0 {
		<-time.After(time.Second) // links are discarded in the background
	}
	<-time.After(time.Second)
	if err := b.UpdateSuper(func(sb *brick.Super) error {
		sb.Links[s.State().Links()[0]] = brick.LinkVersion{Ver: 1}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := s.Submit(t.Context(), &metapb.RemoveBrick{Node: "n1", Brick: 1}); err != nil {
		t.Fatal(err)
	}
	for len(s.Status().Bricks) > 1 {
		<-time.After(time.Second)
	}
	s.opt.Bricks, s.more = s.opt.Bricks[:1], nil
	c.addAgain(0, "/second", d)
	c.used(0, 2)
	if n := c.served(3); n != c.chunks {
		t.Errorf("%d of %d chunks are readable", n, c.chunks)
	}
}

// TestSlowBrickIsNamed checks that the log names a brick that is slow to open.
func TestSlowBrickIsNamed(t *testing.T) { virtual(t, slowBrickIsNamed) }

func slowBrickIsNamed(t *testing.T) {
	said := make(chan string, 1)
	c := newMemClusterWith(t, 1, 1, func(_ int, o *Options) { o.Log = slog.New(lateBricks{slog.DiscardHandler, said}) })
	d := newMemDisk()
	d.disk.OnOp(func(vfs.Op) {
		select {
		case <-said:
			said <- "" // the brick is fast from here on
		case <-time.After(time.Second):
		}
	})
	c.add(0, "/second", d)
	c.used(0, 1)
	if len(said) == 0 {
		t.Error("the log does not name the slow brick")
	}
}

// lateBricks is a log handler that collects the bricks that are slow to open.
type lateBricks struct {
	slog.Handler
	said chan string
}

func (h lateBricks) Enabled(context.Context, slog.Level) bool { return true }

func (h lateBricks) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h lateBricks) Handle(_ context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if r.Message == "a brick is taking a long time to open" && a.Key == "path" && a.Value.String() == "/second" {
			h.said <- r.Message
		}
		return true
	})
	return nil
}

// TestFailedBrickIsRetried checks that AddBricks opens a brick that could not be opened before.
func TestFailedBrickIsRetried(t *testing.T) { virtual(t, failedBrickIsRetried) }

func failedBrickIsRetried(t *testing.T) {
	c := newScattered(t)
	s := c.nodes[0]
	c.kill(0)
	d := s.more[0]
	env := c.env(s)
	env.Bricks[1].FS = vfs.Unusable(fs.ErrPermission)
	n, err := OpenWith(s.opt, env)
	if err != nil {
		t.Fatal(err)
	}
	s.Node = n
	c.leased(0)
	if b := s.Status().Bricks; !errors.Is(b[1].Failed, fs.ErrPermission) {
		t.Errorf("the bricks are %+v", b)
	}
	c.ends()
	s.AddBricksIn(s.opt.Bricks, func(o *BrickOptions) BrickEnv { return BrickEnv{FS: d.disk, MapFS: d.maps, Path: o.Path} })
	c.used(0, 1)
	if n := c.served(2); n != c.chunks {
		t.Errorf("%d of %d chunks are readable again", n, c.chunks)
	}
}

// ends checks that commands for data that only the second brick holds fail instead of waiting forever.
func (c *scattered) ends() {
	c.t.Helper()
	bad := new(volume.MediumError)
	state, v := c.nodes[0].State(), c.volume(0, "data")
	family := state.Family(state.Disk("data").Family)
	for i := range c.chunks {
		if state.BrickOf(state.GMap(family.GMap).LinkOf(placement.BucketOf(family.ID, placement.Chunk(i))), 1) == 0 {
			continue
		}
		if got := <-volumetest.Read(v, i*placement.ChunkSize, placement.BlockSize); !errors.As(got.Err, &bad) || bad.Off != i*placement.ChunkSize {
			c.t.Errorf("reading chunk %d: %v", i, got.Err)
		}
		if err := <-volumetest.Write(v, i*placement.ChunkSize, volumetest.Pattern(i, placement.BlockSize), false); !errors.As(err, &bad) {
			c.t.Errorf("writing chunk %d: %v", i, err)
		}
		return
	}
}

// TestAnotherBrickInItsPlace checks that a lost brick is recognized as missing, so that its data can be
// recreated, even if another brick of the node is mounted at its path.
func TestAnotherBrickInItsPlace(t *testing.T) { virtual(t, anotherBrickInItsPlace) }

func anotherBrickInItsPlace(t *testing.T) {
	c := newMemClusterWith(t, 1, 1, func(i int, o *Options) {
		secondBrick(i, o)
		o.Bricks = append(o.Bricks, BrickOptions{Path: "/third", Journal: 16 << 20, Capacity: 256 << 20})
	})
	s := c.nodes[0]
	if _, err := s.CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 16 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	c.kill(0)
	s.opt.Bricks, s.more = s.opt.Bricks[:2], s.more[1:]
	if _, err := pebblefs.Clone(s.more[0].maps, s.more[0].maps, "/third", "/second", pebblefs.CloneSync); err != nil {
		t.Fatal(err)
	}
	c.start(0)
	c.used(0, 2)
	eventually(t, s.Node, func(state *meta.State) bool { return !state.Node(1).Brick(1).Failed.IsZero() })
	if b := s.State().Node(1).Brick(2); b.Path != "/second" || !b.Failed.IsZero() {
		t.Errorf("the other brick is %+v", b)
	}
}
