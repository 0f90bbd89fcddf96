package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestJournalWaitsForItsDrive checks that a journal moves only once CheckJournalPath allows it.
func TestJournalWaitsForItsDrive(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 1, 1, func(int, *Options) {})
		s, ssd := c.nodes[0], vfs.NewMemory(1<<30)
		first := s.opt.brick
		for _, refusal := range []error{errors.New("it is not mounted"), nil} {
			c.kill(0)
			s.opt.Bricks[0].JournalPath, s.opt.Bricks[0].CheckJournalPath = "/ssd", func() error { return refusal }
			s.opt.brick = func(o *brick.Options) {
				first(o)
				o.OpenPath = func(string) (vfs.FS, error) { return ssd, nil }
			}
			c.start(0)
			if dir := s.brickAt(0).JournalDir(); (dir == "") != (refusal != nil) {
				t.Errorf("the check returns %v, and the journal is in %q", refusal, dir)
			}
		}
	})
}

// withSSD is a cluster whose first node has two bricks, and keeps the journal of one of them on an SSD.
type withSSD struct {
	*memCluster
	ssd     *vfs.Memory
	brick   int
	refusal error // the result of CheckJournalPath
}

func newWithSSD(t *testing.T, nodes, number int) *withSSD {
	c := &withSSD{ssd: vfs.NewMemory(1 << 30), brick: number}
	c.memCluster = newMemClusterWith(t, nodes, 1, func(i int, o *Options) {
		if i > 0 {
			return
		}
		secondBrick(i, o)
		o.Bricks[number].JournalPath, o.Bricks[number].CheckJournalPath = "/ssd", func() error { return c.refusal }
		o.brick = func(o *brick.Options) {
			o.SegmentBytes, o.OpenPath = 1<<20, func(string) (vfs.FS, error) { return c.ssd, nil }
		}
	})
	return c
}

// status returns the status of the brick, once the node has started.
func (c *withSSD) status() BrickStatus {
	<-c.nodes[0].Ready()
	return c.nodes[0].Status().Bricks[c.brick]
}

// TestUnmountedJournal checks that the journal of an unmounted drive is not given up, that a reload finds it once the
// drive is mounted, and that an event then resolves the alert.
func TestUnmountedJournal(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newWithSSD(t, 1, 1)
		l, s := newLoad(c.memCluster), c.nodes[0]
		l.during(l.some)
		c.kill(0)
		mounted := c.ssd.Crash(1)
		c.ssd, c.refusal, s.opt.Bricks[1].AcceptLoss = vfs.NewMemory(1<<30), errors.New("it is not mounted"), true
		c.start(0)
		if b := c.status(); !b.JournalFailed || !strings.HasSuffix(fmt.Sprint(b.Failed), "is missing: it is not mounted") {
			t.Fatalf("the brick is %+v", b)
		}
		c.kill(0)
		c.refusal, s.opt.Bricks[1].AcceptLoss, s.opt.AcceptLoss = nil, false, true
		c.start(0)
		if b := c.status(); !b.JournalFailed {
			t.Fatalf("with a drive that /etc/fstab does not list, and a loss that was accepted for no particular brick: %+v", b)
		}
		eventually(t, s.Node, func(s *meta.State) bool { return !s.Node(1).Brick(1).Failed.IsZero() })
		_, _, err := s.Node.planBrickReplacement(BrickReplacement{Old: "/second", Check: true})
		if hint := phrase.HintOf(err); !strings.Contains(hint, "only the brick's journal has failed") {
			t.Errorf("a replacement: %v (%s)", err, hint)
		}
		c.ssd = mounted
		s.AddBricksIn(s.opt.Bricks, func(*BrickOptions) BrickEnv { return c.env(s).Bricks[1] })
		eventually(t, s.Node, func(s *meta.State) bool {
			return slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Code == change.BrickResponds })
		})
		l.check("the drive is mounted")
		if !s.State().Disk("data").LostSince.IsZero() {
			t.Error("the disk is marked as having lost data")
		}
	})
}

// TestLostJournalIsGivenUp loses a journal in a power cut of all nodes, so that the brick is still listed as in sync. The
// disk without a second copy must keep its older writes and be marked, and the mirror must lose nothing.
func TestLostJournalIsGivenUp(t *testing.T) {
	testenv.Long(t)
	for number := range 2 { // different commands register the first brick and the others
		t.Run(fmt.Sprint("brick ", number), func(t *testing.T) { virtual(t, func(t *testing.T) { lostJournalIsGivenUp(t, number) }) })
	}
}

func lostJournalIsGivenUp(t *testing.T, number int) {
	const chunks = 256
	c := newWithSSD(t, 3, number)
	each := func(block uint64, f func(off uint64, data []byte)) {
		for i := range uint64(chunks) {
			f(i*placement.ChunkSize+block*placement.BlockSize, volumetest.Pattern(2*i+block, placement.BlockSize))
		}
	}
	write := func(disk string, block uint64) {
		each(block, func(off uint64, data []byte) {
			if err := <-volumetest.Write(c.volume(0, disk), off, data, false); err != nil {
				t.Fatal(err)
			}
		})
	}
	wrong := func(disk string, block uint64) (n int) {
		each(block, func(off uint64, data []byte) {
			if !bytes.Equal(readAt(t, c.volume(0, disk), off, len(data)), data) {
				n++
			}
		})
		return n
	}
	for _, scheme := range []string{"stripe", "mirror"} {
		spec := DiskSpec{Name: scheme, Scheme: scheme, Size: chunks * placement.ChunkSize, BlockSize: 4096}
		if _, err := c.nodes[0].CreateDisk(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		write(scheme, 0)
	}
	<-time.After(time.Minute) // the maps are flushed, in virtual time
	write("stripe", 1)
	write("mirror", 1)
	for i := range c.nodes {
		c.kill(i)
	}
	former := c.ssd.Crash(1)
	c.ssd, c.nodes[0].opt.Bricks[number].AcceptLoss = vfs.NewMemory(1<<30), true
	for i := range c.nodes {
		c.open(i)
	}
	check := func(when string) {
		t.Helper()
		c.leased(0)
		if b := c.status(); b.Failed != nil {
			t.Fatalf("%s: %v", when, b.Failed)
		}
		c.whole(0)
		if s := c.nodes[0].State(); s.Disk("stripe").LostSince.IsZero() || !s.Disk("mirror").LostSince.IsZero() {
			t.Errorf("%s: the losses are %v and %v", when, s.Disk("stripe").Loss, s.Disk("mirror").Loss)
		}
		if old, last, mirror := wrong("stripe", 0), wrong("stripe", 1), wrong("mirror", 0)+wrong("mirror", 1); old > 0 || last == 0 || mirror > 0 {
			t.Errorf("%s: the stripe lacks %d older and %d last writes, and the mirror %d", when, old, last, mirror)
		}
	}
	check("the loss is accepted")

	c.kill(0)
	current := c.ssd
	c.ssd, c.nodes[0].opt.Bricks[number].AcceptLoss = former, false
	c.start(0)
	if b := c.status(); !b.JournalFailed {
		t.Errorf("with the former SSD, the brick is %+v", b)
	}
	c.kill(0)
	c.ssd = current.Crash(1)
	c.open(0)
	check("after a restart")
}

// openWithoutSSD replaces the SSD of the first node, which is down, and starts that node with the loss accepted.
func (c *withSSD) openWithoutSSD() {
	c.t.Helper()
	c.ssd, c.nodes[0].opt.Bricks[c.brick].AcceptLoss = vfs.NewMemory(1<<30), true
	c.start(0)
	eventually(c.t, c.nodes[0].Node, func(s *meta.State) bool { return !s.Node(1).Absent(uint32(c.brick)) })
}

// loseSSD is like openWithoutSSD, for a node that has crashed.
func (c *withSSD) loseSSD() {
	c.t.Helper()
	began := time.Now()
	c.openWithoutSSD()
	if took := time.Since(began); took < c.nodes[0].opt.Times.Guard {
		c.t.Errorf("the brick serves after %v, while a member that it has excluded may still have an old lease", took)
	}
}

// flushedDisk returns a filled disk whose data is in the flushed maps.
func (c *withSSD) flushedDisk(scheme string) *modelled {
	d := modelledIn(c.memCluster, scheme, modelledLinks<<20)
	<-time.After(time.Minute)
	return d
}

// TestLostJournalBesideOutdatedCopy checks that a brick which was opened only once is not mistaken for an empty one. The node
// would refuse to start, and advise the use of the outdated copy.
func TestLostJournalBesideOutdatedCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newWithSSD(t, 3, 0)
		d := c.flushedDisk("mirror")
		d.die(1)
		d.without(1)
		d.write(0, len(d.want))
		<-time.After(time.Minute)
		d.kill(0)
		c.loseSSD()
		d.start(1)
		d.until("all copies are complete", whole)
		d.holds("data", d.want)
	})
}

// TestLostJournalDuringAMove checks that a brick keeps its data although a new member has received a part of it.
func TestLostJournalDuringAMove(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for number := range 2 {
		virtual(t, func(t *testing.T) {
			c := newWithSSD(t, 3, number)
			d := c.flushedDisk("stripe")
			for _, s := range d.nodes {
				s.SetResyncRate(1)
			}
			d.drain("n1", true)
			d.until("a new member is in sync", func(s *meta.State) bool {
				return slices.ContainsFunc(s.LinksOn(1, uint32(number)), func(id placement.LinkID) bool {
					return s.LinkInfo(id).Coming&s.Link(id).InSync != 0
				})
			})
			d.kill(0)
			c.loseSSD()
			for _, s := range d.nodes {
				s.SetResyncRate(-1)
			}
			d.until("the node is empty", func(s *meta.State) bool { return len(s.PartsOf(1)) == 0 })
			d.holds("data", d.want)
			if d.nodes[0].State().Disk("data").LostSince.IsZero() {
				t.Error("the disk is not marked as having lost data")
			}
		})
	}
}

// TestLostJournalAndLostNode follows the advice for a mirror whose other node is lost too: that node is given up first.
func TestLostJournalAndLostNode(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newWithSSD(t, 3, 0)
		d := c.flushedDisk("mirror")
		d.kill(0)
		d.kill(1)
		c.ssd = vfs.NewMemory(1 << 30)
		d.start(0)
		d.until("the node is down", func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
		d.propose(layout.AcceptLoss([]placement.Brick{{Server: 2}}))
		d.kill(0)
		c.loseSSD()
		d.holds("data", d.want)
	})
}

// TestLostJournalOfParityDisk loses the records of writes, seals, shards and a merge. The other nodes return only after the
// journal was given up, and after one more crash.
func TestLostJournalOfParityDisk(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newWithSSD(t, 3, 0)
		d := c.flushedDisk("parity:2+1")
		d.snapshot("first")
		d.seal()
		<-time.After(time.Minute)
		d.write(0, len(d.want)/2)
		d.snapshot("second")
		second := slices.Clone(d.want)
		d.write(len(d.want)/4, len(d.want)/2)
		d.seal()
		d.deleteSnapshots("first")
		d.hasEpochs(2)
		d.kill(0)
		d.kill(1)
		c.loseSSD()
		d.kill(0)
		c.ssd, d.nodes[0].opt.Bricks[0].AcceptLoss = c.ssd.Crash(1), false
		d.start(0)
		d.start(1)
		d.until("all copies and shards are complete", func(s *meta.State) bool {
			return whole(s) && !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool {
				return slices.ContainsFunc(s.Shards(id).Places, func(p layout.ShardPlace) bool { return p.Lacks })
			})
		})
		d.die(2)
		d.holds("data", d.want)
		if runs, _ := d.unreadable("second", second); len(runs) > 0 || !d.nodes[0].State().Disk("data").LostSince.IsZero() {
			t.Errorf("the disk is marked as having lost data, or the snapshot has lost %v", runs)
		}
	})
}
