package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// stepReplacement calls ReplaceBrick until the replacement has finished or failed.
func (s *memMachine) stepReplacement(r BrickReplacement) (err error) {
	for finished := false; !finished && err == nil; <-time.After(100 * time.Millisecond) {
		err = await(context.Background(), func(done func(error)) {
			s.ReplaceBrick(r, func(last bool, err error) { finished = last; done(err) })
		})
	}
	return err
}

// replaceOnly replaces the only brick of node i by a new drive, as `petal drive replace` does.
func (c *memCluster) replaceOnly(i int, r BrickReplacement) error {
	c.t.Helper()
	s, d := c.nodes[i], newMemDisk()
	if r.New != r.Old {
		c.add(i, r.New, d)
		c.used(i, 1)
	}
	if err := s.stepReplacement(r); err != nil {
		return err
	}
	s.opt.Bricks = []BrickOptions{{Path: r.New, Journal: 16 << 20, Capacity: 256 << 20}}
	s.disk, s.maps, s.more = d.disk, d.maps, nil
	s.AddBricksIn(s.opt.Bricks, func(o *BrickOptions) BrickEnv { return BrickEnv{FS: d.disk, MapFS: d.maps, Path: o.Path} })
	c.used(i, 1)
	return nil
}

// keepsLease returns a function that checks that a node has held its lease without interruption.
func (c *memCluster) keepsLease(i int) (check func()) {
	lost := make(chan struct{}, 100)
	c.nodes[i].OnLease(func(leased bool) {
		if !leased {
			lost <- struct{}{}
		}
	})
	return func() {
		c.t.Helper()
		if len(lost) > 0 || !c.nodes[i].Leased() {
			c.t.Errorf("node %d has lost its lease", i+1)
		}
	}
}

func (c *memCluster) reportedFailed(node placement.NodeID, brick uint32, failed bool) {
	c.t.Helper()
	eventually(c.t, c.nodes[0].Node, func(s *meta.State) bool { return s.Node(node).Brick(brick).Failed.IsZero() != failed })
}

// TestReplaceOnlyBrick replaces the only brick of a running node under load, in each state that a drive can be
// in. The node must keep its lease, and the new brick must hold all data after a restart.
func TestReplaceOnlyBrick(t *testing.T) {
	testenv.Long(t)
	for _, x := range []struct{ how, path string }{
		{"healthy", "/new"}, {"failed", "/new"}, {"hanging", "/new"}, {"missing", "/new"}, {"failed", "/brick"}, {"missing", "/brick"},
	} {
		t.Run(x.how+x.path, func(t *testing.T) { virtual(t, func(t *testing.T) { replaceOnlyBrick(t, x.how, x.path) }) })
	}
}

func replaceOnlyBrick(t *testing.T, how, path string) {
	c := newMemCluster(t, 3, 0.2)
	l, s := newLoadOn(c, 8), c.nodes[2]
	l.during(l.some)
	c.kill(2)
	var drive stall
	if how == "missing" {
		d := newMemDisk()
		s.disk, s.maps = d.disk, d.maps
	}
	s.disk.OnOp(drive.wait)
	c.start(2)
	leased, answer := c.keepsLease(2), func() {}
	if how != "missing" {
		c.whole(0)
	}
	l.during(func() {
		switch how {
		case "failed":
			s.disk.Stop(errors.New("the drive has failed"))
		case "hanging":
			answer = drive.begin()
		}
		l.some()
	})
	c.reportedFailed(3, 0, how != "healthy")
	l.during(func() {
		if err := c.replaceOnly(2, BrickReplacement{Old: "/brick", New: path}); err != nil {
			t.Error(err)
		}
		c.whole(0)
	})
	leased()
	answer() // a drive that responds after its replacement must do no harm
	l.during(l.some)
	if b := s.State().Node(3).AllBricks(); len(b) != 1 || b[0].Path != path || len(s.State().LinksOn(3, 1)) == 0 {
		t.Errorf("the bricks are %+v", b)
	}
	for len(s.Status().Bricks) > 1 {
		<-time.After(time.Second)
	}
	c.kill(2)
	c.start(2)
	c.whole(0)
	c.kill(1) // the new brick then has the only copy of the links that it shares with node 2
	c.without(1)
	l.check("the brick is replaced")
}

// TestReplaceKeepsOnlyCopy checks that a lone node stays up without its only brick, and that the brick is given
// up only if the loss is accepted.
func TestReplaceKeepsOnlyCopy(t *testing.T) { virtual(t, replaceKeepsOnlyCopy) }

func replaceKeepsOnlyCopy(t *testing.T) {
	c := newMemCluster(t, 1, 1)
	l, s := newLoadOn(c, 8), c.nodes[0]
	l.during(l.some)
	withoutDrive := func() memDisk {
		c.kill(0)
		own, d := memDisk{s.disk, s.maps}, newMemDisk()
		s.disk, s.maps = d.disk, d.maps
		c.start(0)
		c.reportedFailed(1, 0, true)
		return own
	}
	own := withoutDrive()
	if err := c.replaceOnly(0, BrickReplacement{Old: "/brick", New: "/brick"}); !errors.Is(err, change.ErrInUse) {
		t.Fatalf("the only copy is given up: %v", err)
	}
	c.kill(0)
	s.disk, s.maps = own.disk, own.maps
	c.start(0)
	l.check("the drive is back")
	withoutDrive()
	if err := c.replaceOnly(0, BrickReplacement{Old: "/brick", New: "/new", AcceptLoss: true}); err != nil {
		t.Fatal(err)
	}
	if s.State().Disk("data").Gaps == nil {
		t.Error("the loss is not recorded")
	}
	data := volumetest.Pattern(1, placement.ChunkSize)
	if err := <-volumetest.Write(c.volume(0, "data"), 0, data, false); err != nil {
		t.Fatal(err)
	}
	if got := readAt(t, c.volume(0, "data"), 0, len(data)); !slices.Equal(got, data) {
		t.Error("the new brick does not return what was written")
	}
}

// TestHangingDriveIsReported checks that a node keeps its lease while its only drive hangs, that the brick is
// reported as failed only for that time, and that the node stops although the drive hangs.
func TestHangingDriveIsReported(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, hangingDriveIsReported)
}

func hangingDriveIsReported(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	l, s := newLoadOn(c, 8), c.nodes[2]
	c.kill(2)
	var drive stall
	s.disk.OnOp(drive.wait)
	c.start(2)
	c.whole(0)
	leased, answer := c.keepsLease(2), drive.begin()
	l.some()
	c.reportedFailed(3, 0, true)
	if b := s.Status().Bricks; !errors.Is(b[0].Failed, errHangs) {
		t.Errorf("the bricks are %+v", b)
	}
	l.check("the drive hangs")
	answer()
	c.reportedFailed(3, 0, false)
	c.whole(0)
	leased()
	defer drive.begin()()
	l.some()
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestDriveHangsAtStart checks that a node votes, serves and stops although one of its drives does not respond
// from the start, and that it opens the brick if the drive responds later.
func TestDriveHangsAtStart(t *testing.T) {
	testenv.CI(t)
	for hanging := range 2 {
		t.Run(fmt.Sprint(hanging), func(t *testing.T) { virtual(t, func(t *testing.T) { driveHangsAtStart(t, hanging) }) })
	}
}

func driveHangsAtStart(t *testing.T, hanging int) {
	c := newMemClusterWith(t, 3, 1, secondBrick)
	l, s := newLoadOn(c, 8), c.nodes[2]
	l.during(l.some)
	c.kill(2)
	c.kill(1) // node 1 then has no majority without node 3
	env, responds := c.env(s), make(chan struct{})
	dir := env.Bricks[hanging].FS
	env.Bricks[hanging].FS = vfs.Lazy(func() (vfs.FS, error) { <-responds; return dir, nil })
	var err error
	if s.Node, err = OpenWith(s.opt, env); err != nil {
		t.Fatal(err)
	}
	c.leased(2)
	if b := s.Status().Bricks; !errors.Is(b[hanging].Failed, ErrOpening) || b[1-hanging].Failed != nil {
		t.Errorf("the bricks are %+v", b)
	}
	if hanging == 1 {
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
		close(responds)
		<-time.After(time.Second) // in virtual time; the node finishes closing in the background
		return
	}
	close(responds)
	c.used(2, 0)
	c.start(1)
	c.whole(0)
	l.check("the drive responds")
}

// TestReplaceAwaitsNewBrick checks that a replacement waits for a new brick that is open but not confirmed yet.
func TestReplaceAwaitsNewBrick(t *testing.T) { virtual(t, replaceAwaitsNewBrick) }

func replaceAwaitsNewBrick(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	s, d := c.nodes[2], newMemDisk()
	var drive stall
	d.disk.OnOp(drive.wait)
	answer := drive.begin()
	c.add(2, "/new", d)
	eventually(t, s.Node, func(state *meta.State) bool { return len(state.Node(s.id).AllBricks()) == 2 })
	c.kill(0) // without a majority, the brick opens and is not confirmed
	c.kill(1)
	answer()
	for len(s.storage.Load().bricks) < 2 {
		<-time.After(time.Millisecond)
	}
	if cmds, last, err := s.Node.planBrickReplacement(BrickReplacement{Old: "/brick", New: "/new"}); len(cmds) > 0 || last || err != nil {
		t.Errorf("the step has the commands %v, is the last: %v, and fails with %v", cmds, last, err)
	}
}
