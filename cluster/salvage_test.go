package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/control"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// useOlderData gives up the copies that are away, and then does what `petal disk set data --clear-loss --force` does.
func (d *modelled) useOlderData() {
	d.t.Helper()
	d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
	d.giveUpAway()
	s := d.nodes[0].State()
	disk := s.Disk("data")
	if len(s.NeededBy(disk)) == 0 {
		d.clearLoss()
		return
	}
	d.propose(&metapb.Salvage{Disk: disk.ID[:], Force: s.Supports(change.LastingRepairs)})
	d.until("the lost blocks are filled", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Salvaging(disk.ID) })
	})
	d.published()
}

// giveUpAway releases the kept copies that were given up and have not returned.
func (d *modelled) giveUpAway() {
	d.t.Helper()
	s := d.nodes[0].State()
	if away := slices.DeleteFunc(s.Needed(), func(k layout.KeptCopy) bool { return !s.Away(k) }); len(away) > 0 {
		d.propose(layout.ReleaseKept(away))
	}
}

// clearLoss clears the loss of the disk, without a salvage.
func (d *modelled) clearLoss() {
	d.t.Helper()
	d.giveUpAway()
	d.propose(&metapb.UpdateDisk{Name: "data", ClearLoss: true})
	d.published()
}

// published waits until all running nodes have the state of the first one, as a request to the API does before it returns.
func (d *modelled) published() {
	d.t.Helper()
	index := d.nodes[0].State().Index()
	for _, x := range d.up() {
		eventually(d.t, x.Node, func(s *meta.State) bool { return s.Index() >= index })
	}
}

// stop closes a node cleanly.
func (c *memCluster) stop(i int) {
	c.t.Helper()
	if err := c.nodes[i].Close(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	c.kill(i)
}

// TestNoOrderErasesTheLastCopy loses the journal of one copy of a mirror, and the node of the other. All data must survive,
// whichever loss is accepted first, and even if the node with the journal is given up by mistake.
func TestNoOrderErasesTheLastCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, order := range []string{"journal, node", "clean stop, journal, node", "node, journal", "both nodes, journal"} {
		t.Run(order, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				c := newWithSSD(t, 3, 0)
				d := c.flushedDisk("mirror")
				if order == "clean stop, journal, node" {
					d.stop(0)
				} else {
					d.kill(0)
				}
				d.kill(1)
				giveUp := func(bricks ...placement.Brick) {
					d.until("the node is down", func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
					d.propose(layout.AcceptLoss(append(bricks, placement.Brick{Server: 2})))
				}
				c.ssd = vfs.NewMemory(1 << 30)
				switch order {
				case "node, journal", "both nodes, journal":
					d.start(0)
					if order == "node, journal" {
						giveUp()
					} else {
						giveUp(placement.Brick{Server: 1})
					}
					d.kill(0)
					c.openWithoutSSD()
				default:
					c.openWithoutSSD()
					<-time.After(time.Minute) // enough to erase a copy
					giveUp()
				}
				d.useOlderData()
				d.holds("data", d.want)
				d.until("all copies are complete, and none is kept", func(s *meta.State) bool {
					return whole(s) && !slices.ContainsFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Node == 1 })
				})
				d.holds("data", d.want)
			})
		})
	}
}

// TestLostJournalAfterCleanStop checks that no loss is recorded for a journal that held nothing, and that a journal which
// has taken writes since is never mistaken for that one.
func TestLostJournalAfterCleanStop(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		c := newWithSSD(t, 1, 0)
		d := modelledIn(c.memCluster, "stripe", modelledLinks<<20)
		d.write(512, 8192)
		d.stop(0)
		c.openWithoutSSD()
		d.holds("data", d.want)
		if loss := d.nodes[0].State().Disk("data").Loss; loss != (disks.Loss{}) {
			t.Errorf("after a clean stop, the loss is %+v", loss)
		}
		d.stop(0)
		d.start(0)
		d.write(512, 8192)
		d.kill(0)
		c.openWithoutSSD()
		if loss := d.nodes[0].State().Disk("data").Loss; loss.LostSince.IsZero() || !loss.LastWrites {
			t.Errorf("after a crash, the loss is %+v", loss)
		}
	})
}

// TestReplacedCopyIsKept lets a node return after its copies were rebuilt elsewhere and a snapshot was merged. Meanwhile, two
// blocks have become corrupt on all current copies, which no read has noticed. A host overwrites one of them.
func TestReplacedCopyIsKept(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
		d.snapshot("first")
		d.write(0, len(d.want))
		d.snapshot("second")
		s := d.nodes[0].State()
		chunk := 0
		for !slices.Contains(s.LinkNodes(s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, placement.Chunk(chunk)))), 3) {
			chunk++
		}
		d.die(2)
		d.drain("n3", true)
		d.until("the copies are rebuilt", func(s *meta.State) bool { return len(s.PartsOf(3)) == 0 })
		d.drain("n3", false)
		d.deleteSnapshots("first")
		d.hasEpochs(2)
		<-time.After(time.Minute) // the journals are destaged
		d.rot(chunk, 1)
		d.rot(chunk, 2)

		d.start(2)
		d.until("the loss is known", func(s *meta.State) bool { return len(s.NeededBy(s.Disk("data"))) == 1 })
		d.until("only the copy of the damaged link is kept", func(s *meta.State) bool { return len(s.Kept()) == 1 })
		if _, err := d.nodes[0].Propose(t.Context(), meta.Command(&metapb.Leave{Name: "n3"})); !errors.Is(err, change.ErrInUse) {
			t.Errorf("the removal of the node: %v", err)
		}
		d.kill(2)
		d.start(2)
		d.until("the copy is readable", func(s *meta.State) bool { return s.KeptReadable(s.Kept()[0]) })
		d.write(chunk*placement.ChunkSize+placement.BlockSize, placement.BlockSize)
		d.write(chunk*placement.ChunkSize+5*placement.BlockSize, placement.BlockSize)
		d.useOlderData()
		d.holds("data", d.want)

		d.deleteSnapshots("second")
		d.until("nothing is kept", func(s *meta.State) bool { return len(s.Kept()) == 0 && len(control.Moves(s, time.Now())) == 0 })
		d.until("node 3 has only the copies of its links", func(s *meta.State) bool {
			return !slices.ContainsFunc(d.nodes[2].brickAt(0).Links(), func(id placement.LinkID) bool { return !slices.Contains(s.LinksOf(3), id) })
		})
		d.holds("data", d.want)
	})
}

// startEmpty gives a node that is down an empty first drive, and starts it with the loss accepted.
func (c *memCluster) startEmpty(i int) {
	c.t.Helper()
	m, empty := c.nodes[i], newMemDisk()
	m.disk, m.maps, m.opt.Bricks[0].AcceptLoss = empty.disk, empty.maps, true
	c.start(i)
}

// TestEmptyDriveSparesAKeptCopy starts an empty drive in place of the last current copy, while another node keeps an older one. That copy
// must fill the lost blocks, even if its node was given up and returns later.
func TestEmptyDriveSparesAKeptCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, history := range []string{"reverted", "given up"} {
		t.Run(history, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 3, "mirror", modelledLinks<<20, 0)
				if history == "reverted" {
					<-time.After(sequenceWait)
					revert := d.nodes[2].image()
					d.must(<-volumetest.Write(d.volume(0, "data"), 0, d.want, false)) // the image becomes old, but has the right data
					<-time.After(sequenceWait)
					for i := range d.nodes {
						d.kill(i)
					}
					revert()
					d.startTogether(0, 2)
					d.until("the older copy is kept", func(s *meta.State) bool { return len(s.Kept()) > 0 && !s.Node(2).Down.IsZero() })
					d.startEmpty(1)
				} else {
					<-time.After(time.Minute) // the journals are destaged
					d.die(2)
					d.propose(layout.AcceptLoss([]placement.Brick{{Server: 3}}))
					d.kill(1)
					d.startEmpty(1)
					d.start(2)
				}
				<-time.After(time.Minute) // enough to erase a copy
				if _, blocks := d.unreadable("data", d.want); blocks == 0 {
					t.Error("no block is lost")
				}
				d.useOlderData()
				d.holds("data", d.want)
			})
		})
	}
}
