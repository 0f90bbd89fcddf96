package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// These tests concern the blocks that a kept copy does not supply. They must be right or stay lost, and a loss must be reported.

// linkAt returns the link that holds an offset of the disk.
func (d *modelled) linkAt(off int) placement.LinkID {
	return d.nodes[0].State().PlacementOf(d.family).LinkOf(placement.BucketOf(d.family, placement.Chunk(off/placement.ChunkSize)))
}

// isOn reports whether a node has a copy of the link that holds an offset of the disk.
func (d *modelled) isOn(off int, node placement.NodeID) bool {
	return slices.Contains(d.nodes[0].State().LinkNodes(d.linkAt(off)), node)
}

// firstChunk returns the offset of the first chunk before end that meets a condition.
func (d *modelled) firstChunk(end int, ok func(off int) bool) int {
	d.t.Helper()
	for off := 0; off < end; off += placement.ChunkSize {
		if ok(off) {
			return off
		}
	}
	d.t.Fatal("no chunk has the placement that the test needs")
	return 0
}

// blockAt returns the run that consists of the block at an offset.
func blockAt(off int) disks.Run { return disks.Run{First: uint64(off / placement.BlockSize), Count: 1} }

// lacksExactly checks that some runs of the disk are unreadable, and that all other blocks are right.
func (d *modelled) lacksExactly(want ...disks.Run) {
	d.t.Helper()
	if got, _ := d.unreadable("data", d.want); !slices.Equal(got, want) {
		d.t.Fatalf("the unreadable runs are %v, want %v", got, want)
	}
}

// leftBlocksLost reports whether an event says that a salvage has left blocks lost.
func (d *modelled) leftBlocksLost() bool {
	return slices.ContainsFunc(d.nodes[0].State().Events(), func(e *change.Event) bool { return e.Code == disks.SalvageIncomplete })
}

// TestRepairLeavesDamagedBlockLost gives a block of the kept copy a wrong checksum. The disk reads that block directly, and through a reference.
func TestRepairLeavesDamagedBlockLost(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	const half = modelledLinks * mebi
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "stripe", 2*half, 0)
		d.byMap("data")
		d.copyByMap(0, half+mebi, half-mebi)
		off := d.firstChunk(half-mebi, func(off int) bool { return d.isOn(off, 3) })
		<-time.After(time.Minute) // the journals are destaged
		d.giveUp(2)
		d.flip(d.nodes[2], d.want[off:][:placement.BlockSize])
		d.bringBack(2)
		d.repair("data")
		d.lacksExactly(blockAt(off), blockAt(off+half+mebi))
		d.listsExactly("")
		if !d.leftBlocksLost() {
			t.Error("no event reports the remaining loss")
		}
	})
}

// newMirrorElsewhere returns a mirror whose data is in one link, and never on the first node.
func newMirrorElsewhere(t *testing.T) *flaky {
	d := newFlaky(t, 6, "mirror")
	d.drain(d.nodes[0])
	d.drained(d.nodes[0])
	return d
}

// killBoth kills a member of the link, calls meanwhile, and then kills the other member, which has the current data.
func (d *flaky) killBoth(meanwhile func()) (current, outdated *memMachine) {
	d.t.Helper()
	d.until("the link has two complete copies", func(s *meta.State) bool { return new(s.LinkInfo(d.link())).Whole().Len() == 2 })
	both := d.members()
	d.die(int(both[1].id - 1))
	meanwhile()
	d.die(int(both[0].id - 1))
	return both[0], both[1]
}

// giveUpDead gives up nodes that are down.
func (d *flaky) giveUpDead(nodes ...*memMachine) {
	d.t.Helper()
	var bricks []placement.Brick
	for _, x := range nodes {
		bricks = append(bricks, placement.Brick{Server: x.id})
	}
	d.propose(layout.AcceptLoss(bricks))
	d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
}

// loseCurrent lets the link continue with a copy that has missed the writes of meanwhile. It returns the node that it has given up.
func (d *flaky) loseCurrent(meanwhile func()) (node int) {
	d.t.Helper()
	current, outdated := d.killBoth(meanwhile)
	d.start(int(outdated.id - 1))
	d.giveUpDead(current)
	return int(current.id - 1)
}

// TestRepairFromTwoDamagedCopies gives up both copies of a mirror, which return with different damaged blocks.
func TestRepairFromTwoDamagedCopies(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newMirrorElsewhere(t)
		<-time.After(time.Minute) // the journals are destaged
		both := d.members()
		for i, x := range both {
			d.kill(int(x.id - 1))
			d.flip(x, d.block(1, i))
			d.flip(x, d.block(2, 0))
		}
		<-time.After(10 * time.Second) // their leases expire
		d.giveUpDead(both...)
		for _, x := range both {
			d.bringBack(int(x.id - 1))
		}
		d.repair("data")
		d.lacksExactly(blockAt(2 * placement.ChunkSize))
	})
}

// TestRepairTakesNoOlderVersion damages the only current version of a block. An outdated copy has the version before it.
func TestRepairTakesNoOlderVersion(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, kept := range []bool{false, true} {
		t.Run(fmt.Sprint("outdated copy is kept=", kept), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newMirrorElsewhere(t)
				current := d.loseCurrentAnd(kept, func() {
					d.write(0, placement.BlockSize)
					<-time.After(time.Second) // the data is destaged
				})
				d.flip(d.nodes[current], d.block(0, 0))
				d.bringBack(current)
				d.repair("data")
				d.lacksExactly(blockAt(0))
			})
		})
	}
}

// loseCurrentAnd is loseCurrent. If kept is set, the outdated copy is given up too, and returns as a kept copy.
func (d *flaky) loseCurrentAnd(kept bool, meanwhile func()) (node int) {
	d.t.Helper()
	if !kept {
		return d.loseCurrent(meanwhile)
	}
	current, outdated := d.killBoth(meanwhile)
	d.giveUpDead(current, outdated)
	d.start(int(outdated.id - 1))
	return int(current.id - 1)
}

// TestRepairKeepsDiscardsOfFirstEpoch discards blocks of a disk that never had a snapshot, which leaves no record. An outdated copy has data there.
func TestRepairKeepsDiscardsOfFirstEpoch(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, kept := range []bool{false, true} {
		t.Run(fmt.Sprint("outdated copy is kept=", kept), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newMirrorElsewhere(t)
				d.bringBack(d.loseCurrentAnd(kept, func() {
					d.discard(disks.Run{First: 3, Count: 40})
					<-time.After(time.Second) // the discard is destaged
				}))
				d.repair("data")
				d.holds("data", d.want)
			})
		})
	}
}

// TestRepairKeepsDiscardsOfSealedBlocks discards blocks that stay in the shards and in their labels.
func TestRepairKeepsDiscardsOfSealedBlocks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 5, "parity:2+1", modelledLinks*mebi, 0)
		d.snapshot("one")
		d.seal()
		for off := 0; off < len(d.want); off += mebi {
			d.discard(disks.Run{First: uint64(off/placement.BlockSize) + 3, Count: 2})
		}
		d.snapshot("two")
		d.deleteSnapshots("one") // the merge takes the discards into the first epoch
		d.awaitMoves()
		<-time.After(time.Minute) // the journals are destaged
		d.die(3)
		d.die(4)
		d.acceptLoss(4, 5)
		d.start(3)
		d.bringBack(4)
		d.until("all links are scrubbed", allChecked)
		d.repair("data")
		d.holds("data", d.want)
	})
}

func allChecked(s *meta.State) bool {
	return !slices.ContainsFunc(s.Kept(), func(k layout.KeptCopy) bool { return !k.Checked })
}

// TestRepairAfterThreeLosses lets a link continue with an outdated copy three times. Each copy that was given up has the only current
// version of one block.
func TestRepairAfterThreeLosses(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newMirrorElsewhere(t)
		for i := range 3 {
			write := func() { d.write(i*placement.BlockSize, placement.BlockSize) }
			write()
			lost := d.loseCurrent(write)
			d.bringBack(lost)
			d.drain(d.nodes[lost]) // so that the link's next copy is planned on another node
		}
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestRepairFromFirstOfTwoLosses lets only the copy of the first loss return. It is newer than the current copy for the writes before that loss.
func TestRepairFromFirstOfTwoLosses(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newMirrorElsewhere(t)
		d.bringBack(d.loseCurrent(func() { d.write(0, 2*placement.BlockSize) }))
		d.write(placement.BlockSize, placement.BlockSize)
		d.loseCurrent(func() { d.must(<-volumetest.Write(d.volume(0, "data"), placement.BlockSize, d.block(0, 1), false)) })
		d.giveUpAway()
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestSecondLossAvoidsKeptCopy checks that a link does not start again on a drive that keeps a copy of it, where merges would change that copy.
// If there is no other drive, the loss is refused.
func TestSecondLossAvoidsKeptCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "stripe", modelledLinks*mebi, 0)
		for _, node := range []int{2, 1} {
			d.giveUp(node)
			d.bringBack(node)
		}
		s := d.nodes[0].State()
		for _, k := range s.Kept() {
			if at, _ := s.KeptAt(k); slices.Contains(s.LinkBricks(k.Link), at) {
				t.Errorf("link %v lies on its kept copy", k.Link)
			}
		}
		last := layout.AcceptLoss([]placement.Brick{{Server: 1}})
		last.Over = []uint32{1}
		if _, err := s.Apply(meta.Command(last)); !errors.Is(err, change.ErrInUse) || !strings.Contains(phrase.HintOf(err), "--older-copies") {
			t.Errorf("giving up the last drive without a kept copy: %v", err)
		}
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestRepairSparesWriteOverReference damages a block that a host has written over a reference. It must not get the data of the source.
func TestRepairSparesWriteOverReference(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const half, distance = modelledLinks * mebi, (modelledLinks + 1) * mebi
	overwritten := func(t *testing.T, scheme string, ok func(d *modelled, source int) bool) (_ *modelled, source int) {
		d := newModelled(t, 3, scheme, 2*half, 0)
		d.byMap("data")
		d.copyByMap(0, distance, half-mebi)
		source = d.firstChunk(half-mebi, func(off int) bool { return d.isOn(off, 3) && ok(d, off) })
		d.write(source+distance, placement.BlockSize)
		<-time.After(time.Minute) // the journals are destaged
		return d, source
	}
	t.Run("no drive has it", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, source := overwritten(t, "stripe", func(d *modelled, source int) bool { return d.isOn(source+distance, 1) })
			d.giveUp(2)
			d.flip(d.nodes[0], d.want[source+distance:][:placement.BlockSize])
			d.nodes[0].cache.Clear()
			d.bringBack(2)
			d.repair("data")
			d.lacksExactly(blockAt(source + distance))
		})
	})
	t.Run("a kept copy has it", func(t *testing.T) {
		virtual(t, func(t *testing.T) {
			d, source := overwritten(t, "mirror", func(d *modelled, source int) bool { // the source's link is filled first
				return d.isOn(source+distance, 3) && d.linkAt(source).Position < d.linkAt(source+distance).Position
			})
			d.die(2)
			d.drain("n3", true)
			d.until("the copies are rebuilt", func(s *meta.State) bool { return len(s.PartsOf(3)) == 0 })
			<-time.After(time.Minute) // the journals are destaged
			d.rot(source/placement.ChunkSize, 0)
			d.rot((source+distance)/placement.ChunkSize, 0)
			d.start(2)
			d.until("the losses are known", func(s *meta.State) bool { return len(s.NeededBy(s.Disk("data"))) == 2 })
			d.repair("data")
			d.holds("data", d.want)
		})
	})
}

// TestRepairOfHardReferences checks the references that a salvage may be unable to follow. What it does not fill must stay lost, and the
// disk must keep a record of that until the blocks are overwritten.
func TestRepairOfHardReferences(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const part = modelledLinks * mebi
	for name, x := range map[string]struct {
		scheme string
		refer  func(*modelled)
	}{
		"unaligned": {"stripe", func(d *modelled) { d.copyByMap(512, part+mebi, part-mebi) }},
		"nested": {"stripe", func(d *modelled) {
			d.copyByMap(0, part+mebi, part-mebi)
			<-time.After(disks.SourceLife) // a disk gets no second source at once
			d.copyByMap(part, 2*part+mebi, part-mebi)
		}},
		"sealed": {"parity:4+1", func(d *modelled) {
			d.copyByMap(0, part+mebi, part-mebi)
			d.seal()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 5, x.scheme, 3*part, 0)
				d.byMap("data")
				x.refer(d)
				lost := d.nodes[0].State().LinkNodes(d.linkAt(d.firstChunk(part, func(off int) bool { return !d.isOn(off, 1) })))
				lost = slices.Sorted(slices.Values(lost))
				for _, node := range lost {
					d.die(int(node - 1))
				}
				d.acceptLoss(lost...)
				for _, node := range lost {
					d.bringBack(int(node - 1))
				}
				d.until("all links are scrubbed", allChecked)
				d.repair("data")
				runs, _ := d.unreadable("data", d.want)
				if len(runs) == 0 || runs[0].First < part/placement.BlockSize {
					t.Fatalf("want only referenced blocks to stay lost, got %v", runs)
				}
				hasLoss := func() bool { return d.nodes[0].State().Disk("data").Loss != disks.Loss{} }
				if !d.leftBlocksLost() || !hasLoss() {
					t.Fatalf("an event reports the remaining loss: %t; the disk has a record of it: %t", d.leftBlocksLost(), hasLoss())
				}
				for _, r := range runs {
					d.write(int(r.First)*placement.BlockSize, int(r.Count)*placement.BlockSize)
				}
				d.repair("data")
				d.holds("data", d.want)
				if hasLoss() {
					t.Error("the loss remains after the blocks were overwritten")
				}
			})
		})
	}
}

// TestRepairUncoversReferences loses two nodes, of which one is removed. Its links have references to blocks that the other brings back.
func TestRepairUncoversReferences(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	const half, distance = modelledLinks * mebi, (modelledLinks + 1) * mebi
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 5, "stripe", 2*half, 0)
		d.byMap("data")
		d.copyByMap(0, distance, half-mebi)
		source := d.firstChunk(half-mebi, func(off int) bool {
			return !d.isOn(off, 1) && !d.isOn(off+distance, 1) && !d.isOn(off+distance, d.nodes[0].State().LinkNodes(d.linkAt(off))[0])
		})
		s := d.nodes[0].State()
		returns, gone := s.LinkNodes(d.linkAt(source))[0], s.LinkNodes(d.linkAt(source + distance))[0]
		d.giveUp(int(gone - 1))
		d.giveUp(int(returns - 1))
		d.bringBack(int(returns - 1))
		d.propose(layout.ReleaseKept(slices.DeleteFunc(d.nodes[0].State().Kept(), func(k layout.KeptCopy) bool { return k.Node != gone })))
		d.repair("data")
		r := <-volumetest.Read(d.volume(0, "data"), uint64(source+distance), placement.ChunkSize)
		if r.Err != nil || !slices.Equal(r.Data, d.want[source:][:placement.ChunkSize]) {
			t.Fatalf("the referenced chunk has not come back: %v", r.Err)
		}
	})
}
