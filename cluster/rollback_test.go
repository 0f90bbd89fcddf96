package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestBrickSetBack restarts a node on an earlier image of its drive. The old data must never be read, and the
// node must copy everything again (R14).
func TestBrickSetBack(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, brickSetBack)
}

func brickSetBack(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 4 << 20, BlockSize: 4096}); err != nil {
		t.Fatal(err)
	}
	const size = 1 << 20
	fill := func(tag uint64) []byte {
		data := volumetest.Pattern(tag, size)
		for off := 0; off < size; off += placement.ChunkSize {
			if err := <-volumetest.Write(c.volume(0, "data"), uint64(off), data[off:off+placement.ChunkSize], false); err != nil {
				t.Fatal(err)
			}
		}
		return data
	}
	fill(1)
	c.kill(2)
	revert := c.nodes[2].image()
	c.start(2)
	c.whole(0)
	data := fill(2)
	c.kill(2)
	revert()
	c.start(2)
	c.whole(0)
	if !reportsOldBrick(c.nodes[0].State(), 3) {
		t.Error("no event reports the old brick")
	}
	c.kill(0) // node 3 then has the only copy of the link that it shares with node 1
	eventually(t, c.nodes[1].Node, func(st *meta.State) bool {
		return !slices.ContainsFunc(st.LinksOf(1), func(l placement.LinkID) bool {
			m, _ := st.MemberOf(l, 1)
			return st.Link(l).InSync.Has(m)
		})
	})
	if got := readAt(t, c.volume(1, "data"), 0, size); !bytes.Equal(got, data) {
		t.Error("the disk does not hold the last write")
	}
}

func reportsOldBrick(s *meta.State, node placement.NodeID) bool {
	return slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Node == node && e.Code == "link.discarded" })
}

// sequenceWait exceeds the time in which a node of a small cluster reports the sequence number of a brick that was written.
const sequenceWait = 35 * time.Second

// revertThirdNode takes an image of the third machine while its node runs, and then writes to every link. After the given time it writes
// again, kills some nodes and reverts the machine. The image has the node's last incarnation and the current versions of its links.
func (d *modelled) revertThirdNode(after time.Duration, dead ...int) {
	<-time.After(sequenceWait) // so that the image also has the first reported number
	s := d.nodes[2]
	dir, revert := s.dir.Crash(1), s.image()
	for off := 0; off < len(d.want); off += 1 << 20 {
		d.write(off, placement.ChunkSize+placement.BlockSize)
	}
	<-time.After(after)
	for off := 0; off < len(d.want); off += 1 << 20 { // these are still in doubt after a crash
		d.write(off+placement.ChunkSize+2*placement.BlockSize, placement.BlockSize)
	}
	for _, i := range dead {
		d.kill(i)
	}
	s.dir = dir
	revert()
}

// startTogether starts nodes that need each other for a quorum.
func (c *memCluster) startTogether(nodes ...int) {
	for _, i := range nodes {
		c.open(i)
	}
	for _, i := range nodes {
		c.leased(i)
	}
}

// TestMachineSetBackWithinAStart reverts a node whose partners are available. The sequence number of its brick exposes an older
// image (R14). If the image is too recent for that, the node gets its missing records when its links open or it rejoins.
func TestMachineSetBackWithinAStart(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, dead := range map[string][]int{"the others keep running": {2}, "all nodes restart": {0, 1, 2}} {
		for _, age := range []time.Duration{0, sequenceWait} {
			t.Run(fmt.Sprint(name, " after ", age), func(t *testing.T) {
				virtual(t, func(t *testing.T) {
					d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
					d.revertThirdNode(age, dead...)
					d.startTogether(dead...)
					d.holds("data", d.want)
					d.until("all copies are complete", whole)
					if s := d.nodes[0].State(); reportsOldBrick(s, 3) != (age > 0) || reportsOldBrick(s, 1) || reportsOldBrick(s, 2) {
						t.Error("the events do not name exactly the bricks that are old")
					}
					d.settled() // a node that has lost a part of raft's log does not vote at first
					d.die(1)    // the reverted node then has the only copy of some links
					d.holds("data", d.want)
				})
			})
		}
	}
}

// TestMachineSetBackWithoutItsPartner reverts a node that is in sync, and starts it while the node with the other copies is down. Its
// links must wait for that node.
func TestMachineSetBackWithoutItsPartner(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
		d.revertThirdNode(sequenceWait, 0, 1, 2)
		d.startTogether(0, 2)
		d.until("node 2 is down", func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
		for off := 0; off < len(d.want); off += 1 << 20 {
			want := d.want[off : off+placement.ChunkSize]
			if r := <-volumetest.Read(d.volume(0, "data"), uint64(off), len(want)); r.Err == nil && !bytes.Equal(r.Data, want) {
				t.Errorf("a read at offset %d returns old data", off)
			}
		}
		d.start(1)
		d.until("all copies are complete", whole)
		d.holds("data", d.want)
		d.settled()
		d.die(1)
		d.holds("data", d.want)
	})
}

// TestRecentImageWithoutItsPartner reverts a node to an image that is too recent to be recognized, and lets it continue alone. Its partner
// returns with committed writes that the node lacks. The loss must be recorded, also for the node's parts of a disk with one copy,
// and the copies must become equal.
func TestRecentImageWithoutItsPartner(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, writes := range []bool{false, true} {
		t.Run(fmt.Sprint("later writes ", writes), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
				d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "single", Size: 1 << 30, BlockSize: 512, Scheme: "stripe", Links: modelledLinks})
				stale := d.continueWithRecentImage()
				for off := 0; writes && off < len(d.want); off += 1 << 20 {
					d.write(off, placement.BlockSize)
					d.write(off+placement.ChunkSize, placement.BlockSize)
				}
				d.start(1)
				d.until("all copies are complete", whole)
				s := d.nodes[0].State()
				checkLossOfThirdNode(t, s, stale)
				if !slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return e.Code == meta.LossDiverged && e.Node == 2 }) {
					t.Error("no event reports the loss")
				}
				d.settled()
				d.die(2)
				d.holds("data", d.want)
			})
		})
	}
}

// TestRecentImageOfTheOnlyCurrentCopy reverts a node of which one partner had left before the lost writes, and returns without
// revealing their loss. When the other partner reveals it, the loss must be recorded for the links of both.
func TestRecentImageOfTheOnlyCurrentCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 5, "mirror", modelledLinks<<20, 0)
		s := d.nodes[0].State()
		d.die(3)
		stale := d.continueWithRecentImage()
		if !slices.ContainsFunc(s.LinksOf(4), func(l placement.LinkID) bool { return stale.Has(l.Position) }) {
			t.Fatal("no link of the partner that left first has lost writes")
		}
		d.start(3)
		d.until("node 4 has its copies again", func(s *meta.State) bool {
			return !slices.ContainsFunc(s.LinksOf(4), func(l placement.LinkID) bool { return s.Link(l).InSync.Len() < 2 || s.LinkInfo(l).Filling != 0 })
		})
		d.start(1)
		d.until("all copies are complete", whole)
		checkLossOfThirdNode(t, d.nodes[0].State(), stale)
		d.holds("data", d.want)
	})
}

// checkLossOfThirdNode checks that every disk has a loss in exactly the links of that node. They must include the stale links, in which
// hosts have read old data of the disk "data".
func checkLossOfThirdNode(t *testing.T, s *meta.State, stale placement.Positions) {
	t.Helper()
	if stale == (placement.Positions{}) {
		t.Error("hosts have read no old data")
	}
	for _, disk := range s.AllDisks() {
		for _, id := range s.LinksIn(s.PlacementOf(disk.Family).ID) {
			lost, old := disk.Lost.Has(id.Position), disk.Name == "data" && stale.Has(id.Position)
			if lost != slices.Contains(s.LinkNodes(id), 3) || old && !lost {
				t.Errorf("disk %s, on nodes %v: a loss is recorded: %t; hosts have read old data: %t", disk.Name, s.LinkNodes(id), lost, old)
			}
		}
	}
}

// TestDivergedCopyIsKept lets a node continue alone with a recent image while it is still copying blocks from its partner. The
// partner's copy is then the only source of these blocks, and must not be erased.
func TestDivergedCopyIsKept(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
		d.die(2)
		d.write(0, len(d.want))
		d.nodes[2].opt.ResyncRate = 1 << 10
		d.start(2)
		d.until("node 3 is in sync", func(s *meta.State) bool {
			return !slices.ContainsFunc(s.LinksOf(3), func(l placement.LinkID) bool { return s.Link(l).InSync.Len() < 2 })
		})
		d.continueWithRecentImage()
		d.start(1)
		s := d.nodes[0].State()
		shared := len(slices.DeleteFunc(s.LinksOf(2), func(l placement.LinkID) bool { return !slices.Contains(s.LinksOf(3), l) }))
		d.until("the copies are needed", func(s *meta.State) bool { return len(s.NeededBy(s.Disk("data"))) == shared })
		d.nodes[2].SetResyncRate(-1)
		d.useOlderData()
		d.until("all copies are complete", whole)
		d.holds("data", d.want)
	})
}

// continueWithRecentImage stops the first three nodes, and starts all but the second. The third lacks the last writes. The model then has
// what hosts read, and the result lists the links in which that is not what they wrote.
func (d *modelled) continueWithRecentImage() (stale placement.Positions) {
	d.revertThirdNode(10*time.Second, 0, 1, 2) // by then the other nodes have destaged the writes, which shows that they are committed
	d.startTogether(0, 2)
	d.until("node 2 is down", func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
	g := d.nodes[0].State().PlacementOf(d.family)
	for off := 0; off < len(d.want); off += 1 << 20 {
		want := d.want[off : off+2*placement.ChunkSize]
		if r := <-volumetest.Read(d.volume(0, "data"), uint64(off), len(want)); r.Err == nil && !bytes.Equal(r.Data, want) {
			stale.Add(g.Position(placement.BucketOf(d.family, placement.Chunk(off/placement.ChunkSize))))
			copy(want, r.Data)
		}
	}
	return stale
}

// TestOnlyCopySetBack reverts the node of a disk with one copy. Neither a start nor a replacement may take the image for current.
func TestOnlyCopySetBack(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "stripe", modelledLinks<<20, 0)
		d.revertThirdNode(sequenceWait, 2)
		d.until("node 3 is down", func(s *meta.State) bool { return !s.Node(3).Down.IsZero() })
		m := d.nodes[2]
		r, err := PlanReplacement(m.opt, d.env(m), d.nodes[0].State().ClusterID(), "n3")
		d.must(err)
		r.AcceptLoss = true
		if s := d.nodes[0].State(); s.ForecastReplacement(r.command(s, &metapb.Join{}).GetReplaceNode()).Lossless() {
			t.Error("a replacement would adopt the image without a loss")
		}
		d.start(2)
		d.reportedFailed(3, 0, true)
		if s := d.nodes[0].State(); s.Disk("data").Lost != (placement.Positions{}) {
			t.Error("a loss is recorded that nobody has accepted")
		}
		d.kill(2)
		m.opt.Bricks[0].AcceptLoss = true
		d.start(2)
		d.until("the loss is recorded", func(s *meta.State) bool { return s.Disk("data").Lost != (placement.Positions{}) })
	})
}

// TestProcessSetBack checks that a process stops serving when it finds a report of its own that it does not remember, as after its
// machine was reverted together with its memory. A restart brings the node back.
func TestProcessSetBack(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
		n := d.nodes[2]
		super := n.storage.Load().bricks[0].Super()
		d.propose(&metapb.BrickSequences{Node: 3, Incarnation: n.incarnation.Load(),
			Bricks: []*metapb.BrickSequence{{Id: super.Brick[:], Sequence: super.Sequence + 1}}})
		d.until("node 3 is down", func(s *meta.State) bool { return !s.Node(3).Down.IsZero() })
		if n.Leased() || len(n.Superseded()) == 0 {
			t.Errorf("node 3 has a lease: %t; it is superseded according to %v", n.Leased(), n.Superseded())
		}
		if n.storage.Load().bricks[0].UpdateSuper(func(*brick.Super) error { return nil }) == nil {
			t.Error("the brick's sequence number can still advance")
		}
		d.kill(2)
		d.start(2)
		d.until("the brick is reported as old", func(s *meta.State) bool { return reportsOldBrick(s, 3) })
		d.until("all copies are complete", whole)
		d.holds("data", d.want)
	})
}

// TestIdleBricksReportNothing checks that a brick advances twice after its last write. The reports, which every brick stores, must not
// cause further ones.
func TestIdleBricksReportNothing(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
		n := d.nodes[2]
		<-time.After(sequenceWait)
		first := n.State().Node(3).Brick(0).Sequence
		<-time.After(sequenceWait)
		before := n.storage.Load().bricks[0].Super().Sequence
		if first == 0 || before <= first {
			t.Errorf("the sequence number was %d after one interval and %d after two; want two advances", first, before)
		}
		<-time.After(2 * sequenceWait)
		if own, recorded := n.storage.Load().bricks[0].Super().Sequence, n.State().Node(3).Brick(0).Sequence; own != before || recorded != before {
			t.Errorf("the sequence number was %d; now the brick has %d, and the cluster state %d", before, own, recorded)
		}
	})
}

// TestHangingSuperblockDelaysOnlyItsBrick checks that a node closes its other bricks while the periodic write of a superblock hangs.
func TestHangingSuperblockDelaysOnlyItsBrick(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 3, 1, secondBrick)
		d, n := emptyModelledIn(c, "mirror", modelledLinks<<20), c.nodes[2]
		c.kill(2)
		var drive stall
		n.more[0].disk.OnOp(func(op vfs.Op) {
			if op.Name == "super" {
				drive.wait(op)
			}
		})
		c.start(2)
		c.whole(0)
		for off := 0; off < len(d.want); off += 1 << 20 {
			d.write(off, placement.BlockSize)
		}
		defer drive.begin()()
		<-time.After(sequenceWait)
		sound, hanging := n.storage.Load().bricks[0], n.storage.Load().bricks[1]
		if !hanging.sequence.writing.Load() {
			t.Fatal("no write of the superblock hangs")
		}
		hanging.Fail(errors.New("its journal has failed"))
		c.must(n.Close(t.Context()))
		if lock, err := n.more[0].disk.Lock("lock"); err == nil {
			lock.Close()
			t.Error("the failed brick has released its files while its superblock is being written")
		}
		if err := sound.Failed(); !errors.Is(err, brick.ErrClosed) {
			t.Errorf("the brick on the working drive is not closed: %v", err)
		}
	})
}

// TestOpenRefusesStateOlderThanALink restores a backup of the state from after the last start. The brick has
// recorded a later version of a link, so the start must be refused (R14).
func TestOpenRefusesStateOlderThanALink(t *testing.T) {
	dir := t.TempDir()
	n := testNode(t, dir)
	v, err := n.Volume(testDisk(t, n, "data", 1<<20).ID)
	if err != nil {
		t.Fatal(err)
	}
	writeAt(t, v, 0, volumetest.Pattern(1, 4096)) // the brick records a link's version before the link serves
	if err := n.storage.Load().bricks[0].UpdateSuper(func(s *brick.Super) error {
		for id, mark := range s.Links {
			mark.Ver += 9
			s.Links[id] = mark
		}
		if len(s.Links) == 0 {
			t.Error("the brick has recorded no link")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	n.Close(t.Context())
	wantRefusal(t, "a state older than a link", testOptions(dir), change.ErrOld)
	// The recovery that the refusal recommends must work.
	r, err := OpenRecovery(t.Context(), testOptions(dir), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Do("test"); err != nil || !r.Restored {
		t.Errorf("%v, restored %t", err, r.Restored)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if testNode(t, dir).State().Disk("data") == nil {
		t.Error("the disk is gone")
	}
}
