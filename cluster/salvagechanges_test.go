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
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

// These tests change a disk between a loss and its repair. Whatever the returning drive holds must come back.

// newOverwritten returns a striped disk on three nodes. Its snapshots "one" and "two" differ in the first block of each link.
func newOverwritten(t *testing.T) *modelled {
	d := newModelled(t, 3, "stripe", modelledLinks*mebi, 0)
	d.snapshot("one")
	d.touchLinks(0)
	d.snapshot("two")
	return d
}

// touchLinks overwrites one block in each link.
func (d *modelled) touchLinks(block int) {
	d.t.Helper()
	for off := 0; off < len(d.want); off += mebi {
		d.write(off+block*placement.BlockSize, placement.BlockSize)
	}
}

// giveUp kills a node and gives up its data.
func (d *modelled) giveUp(i int) {
	d.t.Helper()
	d.die(i)
	d.propose(layout.AcceptLoss([]placement.Brick{{Server: d.nodes[i].id}}))
	d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
}

// bringBack starts a node that was given up, and leaves it enough time to erase whatever it does not keep.
func (d *modelled) bringBack(i int) {
	d.t.Helper()
	d.start(i)
	<-time.After(20 * time.Second)
}

// repair fills the lost blocks of a disk from the kept copies.
func (d *modelled) repair(name string) {
	d.t.Helper()
	id := d.nodes[0].State().Disk(name).ID
	d.propose(&metapb.Salvage{Disk: id[:], Force: true})
	d.until("the salvage has ended", func(s *meta.State) bool { return len(s.SalvagingDisks()) == 0 })
	d.published()
}

// churn creates and deletes snapshots until the given number of epochs have been merged.
func (d *modelled) churn(merges int) {
	d.t.Helper()
	for i := range merges + 1 {
		d.snapshot(fmt.Sprint("hourly-", i))
	}
	for i := range merges {
		d.deleteSnapshots(fmt.Sprint("hourly-", i))
	}
	d.awaitMoves()
}

func (d *modelled) awaitMoves() {
	d.t.Helper()
	d.until("the merges are complete", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Merges(s.Family(d.family)), disks.Merge.Moves)
	})
}

func (d *modelled) resize(size int) {
	d.t.Helper()
	_, err := d.nodes[0].UpdateDisk(d.t.Context(), "data", DiskChange{Size: new(uint64(size)), Shrink: true})
	d.must(err)
	d.want = append(d.want[:min(size, len(d.want))], make([]byte, max(0, size-len(d.want)))...)
}

func TestRepairFollowsChanges(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, change := range map[string]func(*modelled) (disk string){
		"hundreds of snapshots": func(d *modelled) string {
			d.deleteSnapshots("one")
			d.awaitMoves()
			d.churn(270)
			return "data"
		},
		"clone without its origin": func(d *modelled) string {
			d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "clone", FromDisk: "data", FromSnapshot: "two"})
			d.propose(&metapb.DeleteDisk{Name: "data", Snapshots: true})
			d.awaitMoves()
			return "clone"
		},
		"rollback": func(d *modelled) string {
			_, err := d.nodes[0].Snapshots().Take(d.t.Context(), []CutDisk{{Disk: "data", BackTo: "two"}}, nil)
			d.must(err)
			return "data"
		},
		"shrink and growth": func(d *modelled) string {
			d.resize(len(d.want) / 2)
			d.resize(len(d.want) * 3)
			return "data"
		},
		"trash and another name": func(d *modelled) string {
			d.propose(&metapb.SetTrash{KeepS: 3600})
			s := d.propose(&metapb.DeleteDisk{Name: "data", Snapshots: true})
			d.propose(&metapb.RestoreTrash{Entry: uint64(s.Trash()[0].Trash.Number), Name: "restored"})
			d.propose(&metapb.UpdateDisk{Name: "restored", Rename: "renamed"})
			return "renamed"
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newOverwritten(t)
				if name == "rollback" { // the kept copy then has an epoch that nothing reads
					d.must(<-volumetest.Write(d.volume(0, "data"), 0, volumetest.Pattern(1, len(d.want)), false))
				}
				d.giveUp(2)
				disk := change(d)
				d.bringBack(2)
				d.repair(disk)
				d.holds(disk, d.want)
			})
		})
	}
}

// TestRepairFromShards gives up too many shards of a parity disk. Their labels name epochs that are merged before they return, and
// some of their places are being rebuilt when they do.
func TestRepairFromShards(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 5, "parity:2+1", modelledLinks*mebi, 0)
		d.snapshot("one")
		d.write(0, len(d.want))
		d.snapshot("two")
		d.seal()
		d.die(3)
		d.die(4)
		d.acceptLoss(4, 5)
		d.deleteSnapshots("one")
		d.awaitMoves()
		d.churn(20)
		d.start(3)
		d.bringBack(4)
		d.until("all links are scrubbed", func(s *meta.State) bool {
			return !slices.ContainsFunc(s.Kept(), func(k layout.KeptCopy) bool { return !k.Checked })
		})
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestCopyWaitsForRepair checks that neither a conversion nor a copy separates a disk from the drive that can repair it.
func TestCopyWaitsForRepair(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newOverwritten(t)
		conversion := DiskSpec{Name: "new", FromDisk: "data", Copy: true, Replaces: true, Scheme: "mirror"}
		refused := func(hint string) {
			t.Helper()
			for _, spec := range []DiskSpec{conversion, {Name: "new", FromDisk: "data", FromSnapshot: "two", Copy: true}} {
				_, err := d.nodes[0].CreateDisk(t.Context(), spec)
				if refusal, ok := errors.AsType[*change.Error](err); !ok || !strings.Contains(refusal.Advice, hint) {
					t.Fatalf("%+v: want a hint at %q, got %v", spec, hint, err)
				}
			}
		}
		d.giveUp(2)
		refused("--away-copies n3")
		d.bringBack(2)
		refused("--clear-loss")
		d.repair("data")
		_, err := d.nodes[0].CreateDisk(t.Context(), conversion)
		d.must(err)
		d.until("the disk is converted", func(s *meta.State) bool { return len(s.Copies()) == 0 })
		d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "clone", FromDisk: "data", FromSnapshot: "two"})
		d.repair("clone")
		d.holds("data", d.want)
		d.holds("clone", d.want)
	})
}

// TestLossDuringCopy gives up a part of a disk while it is being copied to a placement that loses nothing.
func TestLossDuringCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, converts := range []bool{true, false} {
		t.Run(fmt.Sprint("converts=", converts), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newOverwritten(t)
				d.die(2)
				spec := DiskSpec{Name: "new", FromDisk: "data", Copy: true, Replaces: converts, Scheme: "mirror", Home: 1}
				_, err := d.nodes[0].CreateDisk(t.Context(), spec)
				d.must(err)
				d.propose(layout.AcceptLoss([]placement.Brick{{Server: 3}}))
				d.until("the copy has ended, or waits for the repair", func(s *meta.State) bool {
					return len(s.Copies()) == 0 || strings.Contains(s.Copies()[0].Copy.Waits, "n3 was given up")
				})
				if len(d.nodes[0].State().Copies()) == 0 {
					t.Fatal("the copy has ended without the lost blocks")
				}
				d.bringBack(2)
				d.repair("data")
				if converts {
					d.until("the disk is converted", func(s *meta.State) bool { return len(s.Copies()) == 0 })
				}
				d.holds("data", d.want)
			})
		})
	}
}

// TestRepairWaitsForSecondDrive gives up two drives, of which one returns late. The first repair must leave its blocks lost.
func TestRepairWaitsForSecondDrive(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newOverwritten(t)
		d.giveUp(2)
		d.touchLinks(1)
		d.bringBack(2)
		d.giveUp(1)
		_, before := d.unreadable("data", d.want)
		d.repair("data")
		if _, after := d.unreadable("data", d.want); after == 0 || after >= before {
			t.Fatalf("%d blocks were lost, and %d still are", before, after)
		}
		d.bringBack(1)
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestRepairAfterOutdatedCopyIsLost gives up the current copy of a mirror, and later the outdated one with which it has continued. The
// second has the writes since the first loss, but older data than the first for all other blocks.
func TestRepairAfterOutdatedCopyIsLost(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 5, "mirror", modelledLinks*mebi, 0)
		d.propose(&metapb.Rebalance{Off: true})
		d.snapshot("one")
		d.die(2)
		d.touchLinks(0)
		d.die(3)
		d.start(2)
		d.propose(layout.AcceptLoss([]placement.Brick{{Server: 4}}))
		d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
		d.nodes[2].SetResyncRate(1)
		d.touchLinks(1)
		s := d.nodes[0].State()
		var holders []int
		for _, id := range s.Links() {
			if s.Disk("data").Gaps.In(id.Position) != nil && holders == nil {
				for _, node := range s.LinkNodes(id) {
					holders = append(holders, int(node)-1)
				}
			}
		}
		d.start(3)
		var bricks []placement.Brick
		for _, i := range holders {
			d.die(i)
			bricks = append(bricks, placement.Brick{Server: d.nodes[i].id})
		}
		d.propose(layout.AcceptLoss(bricks))
		for _, i := range holders {
			d.bringBack(i)
		}
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestRepairBringsBackDiscards checks that an outdated copy does not show through where the returning one has zeros.
func TestRepairBringsBackDiscards(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		d := newFlaky(t, 3, "mirror")
		both := d.members()
		slices.SortFunc(both, func(a, b *memMachine) int { return int(a.id) - int(b.id) })
		d.snapshot("one")
		d.die(int(both[1].id - 1))
		d.discard(disks.Run{First: 3, Count: 20})
		d.kill(int(both[0].id - 1))
		d.start(int(both[1].id - 1))
		d.returnGivenUp(both[0])
		d.repair("data")
		d.holds("data", d.want)
	})
}

// TestRepairFollowsReferences loses blocks that an offloaded copy has mapped, and blocks of the source that it refers to.
func TestRepairFollowsReferences(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const size = 2 * modelledLinks * mebi
	for _, deleted := range []bool{false, true} {
		t.Run(fmt.Sprint("source deleted=", deleted), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				d := newModelled(t, 3, "stripe", size, 0)
				d.byMap("data")
				for off := 0; off < size/2; off += mebi {
					d.discard(disks.Run{First: uint64(off/placement.BlockSize) + 40, Count: 30})
				}
				source := d.copyByMap(3*placement.BlockSize, size/2+mebi, size/2-mebi)
				d.touchLinks(1)
				d.giveUp(2)
				if deleted {
					d.deleteSnapshots(source.Snapshot)
					<-time.After(20 * time.Second) // enough to merge the references
				}
				d.bringBack(2)
				d.repair("data")
				d.holds("data", d.want)
			})
		})
	}
}

// TestRepairWithUnknownEpoch fills a disk from a drive that was reverted to a time before many merges. Nothing tells whether the disk
// reads one of its epochs, so the blocks of that epoch must stay lost.
func TestRepairWithUnknownEpoch(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := newModelled(t, 3, "mirror", modelledLinks*mebi, 0)
		d.snapshot("one")
		d.touchLinks(0)
		d.snapshot("two")
		<-time.After(sequenceWait)
		revert := d.nodes[2].image()
		d.deleteSnapshots("one")
		d.awaitMoves()
		d.churn(20)
		d.must(<-volumetest.Write(d.volume(0, "data"), 0, d.want, false))
		<-time.After(sequenceWait)
		for i := range d.nodes {
			d.kill(i)
		}
		revert()
		d.startTogether(0, 2)
		d.until("the older copy is kept", func(s *meta.State) bool { return len(s.Kept()) > 0 && !s.Node(2).Down.IsZero() })
		d.startEmpty(1)
		<-time.After(20 * time.Second)
		_, before := d.unreadable("data", d.want)
		d.repair("data")
		if _, after := d.unreadable("data", d.want); after != before/(mebi/placement.BlockSize) || after == 0 {
			t.Errorf("%d blocks were lost, and %d still are", before, after)
		}
		reported := func(e *change.Event) bool { return e.Code == "disk.salvage-incomplete" }
		if s := d.nodes[0].State(); s.Disk("data").Gaps == nil || !slices.ContainsFunc(s.Events(), reported) {
			t.Error("the remaining loss is not reported")
		}
	})
}

// TestMergeHidesNoLossFromScrub moves a corrupt block to another epoch during the scrub that decides whether a kept copy is needed.
func TestMergeHidesNoLossFromScrub(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d := emptyModelledIn(newMemCluster(t, 3, 1), "mirror", modelledLinks*mebi)
		d.snapshot("empty")
		d.write(0, len(d.want))
		d.snapshot("full")
		g, chunk := d.nodes[0].State().PlacementOf(d.family), 0
		link := func() placement.LinkID { return g.LinkOf(placement.BucketOf(d.family, placement.Chunk(chunk))) }
		for !slices.Contains(d.nodes[0].State().LinkNodes(link()), 3) {
			chunk++
		}
		d.die(2)
		d.drain("n3", true)
		d.until("the copies are rebuilt", func(s *meta.State) bool { return len(s.PartsOf(3)) == 0 })
		<-time.After(time.Minute) // the journals are destaged
		d.rot(chunk, 1)
		d.start(2)
		d.until("the scrub has begun", func(s *meta.State) bool {
			return slices.ContainsFunc(d.nodes[:2], func(x *memMachine) bool { return x.Status().Bricks[0].ChecksumErrors > 0 })
		})
		d.deleteSnapshots("empty")
		d.until("the scrub has ended", func(s *meta.State) bool { return s.Unchecked(link()) == nil })
		if s := d.nodes[0].State(); s.Scrubbed(link()).Lost == 0 {
			t.Fatal("the scrub has found no loss")
		}
	})
}
