package cluster

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// recoverFrom recovers the cluster from the stopped node i.
func (c *memCluster) recoverFrom(i int, keep ...string) *Recovery {
	c.t.Helper()
	s := c.nodes[i]
	env := c.env(s)
	id, err := readIdentity(env.FS)
	if err != nil {
		c.t.Fatal(err)
	}
	opt := s.opt
	if err := opt.check(); err != nil {
		c.t.Fatal(err)
	}
	r, err := openRecovery(&opt, env, id, keep)
	if err != nil {
		c.t.Fatal(err)
	}
	if err := r.Do("test"); err != nil {
		c.t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		c.t.Fatal(err)
	}
	return r
}

// TestRecoverKeepsWrites loses the only voter of two nodes while the other takes writes. After a recovery
// from the other node, every acknowledged write must be present.
func TestRecoverKeepsWrites(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, recoverKeepsWrites)
}

func recoverKeepsWrites(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 4 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	w, stop, ended := newSteadyWriter(0, 512), make(chan struct{}), make(chan struct{})
	v := c.volume(1, "data")
	go func() {
		w.run(v, rand.New(rand.NewPCG(1, 1)), stop)
		close(ended)
	}()
	<-time.After(time.Second)
	c.kill(0)
	<-time.After(time.Second)
	close(stop)
	<-ended
	acknowledged := 0
	for _, a := range w.allowed {
		if a[0] != 0 {
			acknowledged++
		}
	}
	if acknowledged == 0 {
		t.Fatal("no write was acknowledged")
	}
	c.kill(1)
	r := c.recoverFrom(1)
	if len(r.Lost) != 1 || r.Lost[0] != "n1" || len(r.Disks) != 1 || r.Disks[0].Parts[0].Copy != WholeCopy || r.Leased.IsZero() {
		t.Errorf("%+v", r)
	}
	c.start(1)
	if err := w.check(c.volume(1, "data")); err != nil {
		t.Error(err)
	}
	// The node also accepts new writes while it is alone.
	if err := <-volumetest.Write(c.volume(1, "data"), 0, volumetest.Pattern(7, 4096), false); err != nil {
		t.Error(err)
	}
}

// TestRecoverServesNoOlderCopyUnasked checks that the older copy of a link whose current copy is lost is
// served only on request, and that the loss is then recorded.
func TestRecoverServesNoOlderCopyUnasked(t *testing.T) { virtual(t, recoverServesNoOlderCopyUnasked) }

func recoverServesNoOlderCopyUnasked(t *testing.T) {
	c := newMemCluster(t, 2, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 4 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	if err := <-volumetest.Write(c.volume(0, "data"), 0, volumetest.Pattern(1, 4096), false); err != nil {
		t.Fatal(err)
	}
	c.kill(1)
	if err := <-volumetest.Write(c.volume(0, "data"), 0, volumetest.Pattern(2, 4096), false); err != nil {
		t.Fatal(err)
	}
	c.open(1) // the node learns that it was excluded, and dies before it has caught up
	eventually(t, c.nodes[1].Node, func(s *meta.State) bool {
		return slices.ContainsFunc(s.LinksOf(2), func(id placement.LinkID) bool { m, _ := s.MemberOf(id, 2); return !s.Link(id).InSync.Has(m) })
	})
	c.kill(1)
	c.kill(0)
	r := c.recoverFrom(1)
	if p := r.Disks[0].Parts[0]; p.Copy != StaleCopy || p.Since.IsZero() || p.Server != "n2" {
		t.Fatalf("%+v", r.Disks)
	}
	c.start(1)
	if got := <-volumetest.Read(c.volume(1, "data"), 0, 4096); got.Err == nil {
		t.Error("an older copy is served without ForceLink")
	}
	for _, id := range c.nodes[1].State().LinksOf(2) {
		if err := c.nodes[1].ForceLink(t.Context(), id, 2, true, "test"); err != nil && !strings.Contains(err.Error(), "already has a current copy") {
			t.Error(err)
		}
	}
	if got := readAt(t, c.volume(1, "data"), 0, 4096); string(got) != string(volumetest.Pattern(1, 4096)) {
		t.Error("the disk does not hold the data of the older copy")
	}
}

// TestRecoverMarksBypassedDisks loses the voter of two nodes after it has taken a write alone. The other node was off, and believes
// that its copy is current.
func TestRecoverMarksBypassedDisks(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		c := newMemCluster(t, 2, 1)
		if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 4 << 20, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
		eventually(t, c.nodes[1].Node, func(s *meta.State) bool { return s.Disk("data") != nil })
		c.kill(1)
		if err := <-volumetest.Write(c.volume(0, "data"), 0, volumetest.Pattern(2, 4096), false); err != nil {
			t.Fatal(err)
		}
		c.kill(0)
		if r := c.recoverFrom(1); !slices.Equal(r.Salvage.Bypassed, []string{"data"}) {
			t.Errorf("the recovery announces %+v", r.Salvage)
		}
		c.start(1)
		if d := c.nodes[1].State().Disk("data"); d.LostSince.IsZero() || !d.LastWrites {
			t.Errorf("the disk has the loss %+v", d.Loss)
		}
	})
}
