package cluster

import (
	"errors"
	"io/fs"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// reload makes a node try its configured bricks again, and gives it time for that.
func (c *memCluster) reload(i int) {
	s := c.nodes[i]
	all := c.env(s).Bricks
	s.AddBricksIn(s.opt.Bricks, func(o *BrickOptions) BrickEnv {
		return all[slices.IndexFunc(all, func(e BrickEnv) bool { return e.Path == o.Path })]
	})
	<-time.After(10 * time.Second)
	synctest.Wait()
}

// TestRemovedBrickStaysRemoved keeps a removed brick in the configuration. Neither a reload nor a restart may use it or create a
// brick in its place, until that is requested.
func TestRemovedBrickStaysRemoved(t *testing.T) {
	testenv.CI(t)
	remove := func(c *memCluster) {
		c.must(c.nodes[0].Submit(c.t.Context(), &metapb.RemoveBrick{Node: "n3", Brick: 1}))
	}
	for name, removal := range map[string]func(c *memCluster, s *memMachine){
		"by another node": func(c *memCluster, _ *memMachine) { remove(c) },
		"while the node is down": func(c *memCluster, _ *memMachine) {
			c.kill(2)
			remove(c)
			c.start(2)
		},
		"after a failure": func(c *memCluster, s *memMachine) {
			c.kill(2)
			drive := s.more[0]
			s.more[0] = newMemDisk()
			c.start(2)
			remove(c)
			s.more[0] = drive
		},
		"by a replacement": func(c *memCluster, s *memMachine) {
			c.must(s.stepReplacement(BrickReplacement{Old: "/second", New: "/brick"}))
		},
		"under petal 0.4": func(c *memCluster, s *memMachine) {
			remove(c)
			c.kill(2)
			s.dir.Remove(historyFile)
			c.start(2)
		},
	} {
		for _, drive := range []string{"mounted", "unmounted"} {
			t.Run(name+", "+drive, func(t *testing.T) {
				virtual(t, func(t *testing.T) {
					c := newMemCluster(t, 3, 1)
					s := c.nodes[2]
					c.add(2, "/second", newMemDisk())
					c.used(2, 1)
					c.reload(2)
					removal(c, s)
					<-time.After(10 * time.Second)
					if drive == "unmounted" {
						s.more[0] = newMemDisk()
					}
					for _, step := range []string{"reload", "restart", "reload"} {
						if step == "restart" {
							c.kill(2)
							c.start(2)
						} else {
							c.reload(2)
						}
						if all := s.State().Node(3).AllBricks(); len(all) != 1 {
							t.Fatalf("after a %s, the node has the bricks %+v", step, all)
						}
						if st := s.Status(); len(st.Bricks) != 1 || !slices.Equal(st.UnusedBricks, []string{"/second"}) {
							t.Fatalf("after a %s, the bricks are %+v, and unused are %q", step, st.Bricks, st.UnusedBricks)
						}
					}
					if files, _ := s.more[0].disk.List("."); drive == "unmounted" && len(files) > 0 {
						t.Errorf("the mount point has the files %q", files)
					}
					c.must(brick.Request(s.more[0].disk))
					c.reload(2)
					c.used(2, 2)
					if _, err := s.more[0].disk.Stat(brick.CreateMarker); !errors.Is(err, fs.ErrNotExist) {
						t.Errorf("the request has stayed: %v", err)
					}
				})
			})
		}
	}
}

// TestNoBrickInBareMountPoint starts a node without a drive whose data has moved elsewhere, as after a drain or a rebuild.
func TestNoBrickInBareMountPoint(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, noBrickInBareMountPoint)
}

func noBrickInBareMountPoint(t *testing.T) {
	c := newMemClusterWith(t, 1, 1, secondBrick)
	s := c.nodes[0]
	c.must(s.Submit(t.Context(), &metapb.DrainBrick{Node: "n1", Brick: 1}))
	c.kill(0)
	s.more[0] = newMemDisk()
	c.start(0)
	c.reload(0)
	if _, err := brick.Peek(s.more[0].disk); !errors.Is(err, brick.ErrNoBrick) || s.Status().Bricks[1].Failed == nil {
		t.Errorf("the mount point: %v; the bricks: %+v", err, s.Status().Bricks)
	}
	if b := s.State().Node(1).Brick(1); !b.Draining || b.Failed.IsZero() {
		t.Errorf("the brick is %+v", b)
	}
}

// TestListingAddsBrickAtNewPath checks that the configuration alone still adds a brick after another was removed, also if the first
// attempt fails.
func TestListingAddsBrickAtNewPath(t *testing.T) { virtual(t, listingAddsBrickAtNewPath) }

func listingAddsBrickAtNewPath(t *testing.T) {
	c := newMemClusterWith(t, 1, 1, secondBrick)
	s, d := c.nodes[0], newMemDisk()
	c.must(s.Submit(t.Context(), &metapb.RemoveBrick{Node: "n1", Brick: 1}))
	c.reload(0)
	c.must(d.disk.MkdirAll("letters"))
	c.add(0, "/third", d)
	eventually(t, s.Node, func(state *meta.State) bool { return len(state.Node(1).RemovedBricks()) == 2 })
	c.reload(0)
	if b := s.Status().Bricks; len(b) != 2 || !errors.Is(b[1].Failed, brick.ErrForeign) {
		t.Errorf("with other files in the directory, the bricks are %+v", b)
	}
	c.kill(0)
	s.more[1].disk = vfs.NewMemory(1 << 30)
	c.start(0)
	if b := s.Status().Bricks; len(b) != 2 || b[1].Path != "/third" || b[1].Failed != nil {
		t.Errorf("the bricks are %+v", b)
	}
}
