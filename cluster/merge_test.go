package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/snapshot"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// newCramped makes a cluster with an empty disk. Hosts can fill each brick with about room bytes.
func newCramped(t *testing.T, nodes int, scheme string, room int) *modelled {
	c := newMemClusterWith(t, nodes, 1, func(_ int, o *Options) {
		if o.Bricks[0].Capacity = o.Bricks[0].Journal + 1<<20 + int64(room); nodes > 1 {
			o.Bricks[0].Capacity += 64 << 20 // see replica.Shared
		}
	})
	const size = 128 << 20
	disk := &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: size, BlockSize: 512, Scheme: scheme, Links: modelledLinks}
	s, err := c.nodes[0].Propose(t.Context(), meta.Command(disk))
	if err != nil {
		t.Fatal(err)
	}
	return &modelled{memCluster: c, family: s.Disk("data").Family}
}

// fill writes pieces of n bytes at the offsets that at returns until there is no space, and returns how many.
func (d *modelled) fill(n int, at func(i int) int) int {
	d.t.Helper()
	for i, failed := 0, 0; ; {
		off, data := at(i), volumetest.Pattern(uint64(1000+i), n)
		switch err := <-volumetest.Write(d.volume(0, "data"), uint64(off), data, false); {
		case err == nil:
			d.want = append(d.want, make([]byte, max(0, off+n-len(d.want)))...)
			copy(d.want[off:], data)
			i, failed = i+1, 0
			<-time.After(time.Millisecond) // members measure their space now and then
		case !errors.Is(err, syscall.ENOSPC):
			d.t.Fatal(err)
		case failed == 1:
			return i
		default:
			failed++
			<-time.After(time.Second) // reservations that were not needed come back
		}
	}
}

// held returns how much the bricks hold together.
func (d *modelled) held() (sum int) {
	for _, s := range d.up() {
		used, _, _ := s.brickAt(0).Space()
		sum += int(used)
	}
	return sum
}

// merged waits until the family has the given number of epochs. It fails if the bricks ever grow by more than
// extra bytes.
func (d *modelled) merged(nodes, extra int) {
	d.t.Helper()
	for began, most := time.Now(), d.held()+extra; d.nodes[0].State().Family(d.family).EpochCount() > nodes; <-time.After(5 * time.Millisecond) {
		if used := d.held(); used > most || time.Since(began) > 150*time.Second {
			d.t.Fatalf("after %v the merge is not done, and the bricks hold %d KiB more than before", time.Since(began), (used-most+extra)>>10)
		}
	}
}

// TestMergeOnFullBricks deletes a snapshot whose successor holds nearly all data, when hosts cannot write any more.
// One node of the mirror is down, so its merge has to copy the blocks.
func TestMergeOnFullBricks(t *testing.T) {
	testenv.CI(t)
	for scheme, nodes := range map[string]int{"stripe": 1, "mirror3": 3} {
		t.Run(scheme, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				const first, room = 1 << 20, 20 << 20 // more than a merge may borrow
				d := newCramped(t, nodes, scheme, room)
				d.want = make([]byte, first)
				d.write(0, first)
				d.snapshot("one")
				d.fill(placement.ChunkSize, func(i int) int { return first + i*placement.ChunkSize })
				d.snapshot("two")
				if nodes > 1 {
					d.kill(2)
					d.without(2)
				}
				gmap := d.nodes[0].State().Family(d.family).GMap
				versions, began := d.nodes[0].State().Versions(gmap), time.Now()
				d.deleteSnapshots("one")
				d.merged(2, (nodes-1)*4<<20)
				if took := time.Since(began); nodes > 1 && took < 25*time.Second {
					t.Errorf("the merge moved a whole brick in %v, so it held much of the space that hosts need", took)
				}
				d.holds("data", d.want)
				if d.nodes[0].State().Versions(gmap) != versions {
					t.Error("a member has left a link")
				}
				if n := d.fill(placement.ChunkSize, func(i int) int { return 64<<20 + i*placement.ChunkSize }); n > 2 {
					t.Errorf("hosts could write %d chunks into the space that the merge had borrowed", n)
				}
				d.deleteSnapshots("two")
				d.must(<-volumetest.Zero(d.volume(0, "data"), 0, 128<<20))
				d.takes(0, 0)
			})
		})
	}
}

// TestManySmallMerges checks that the merges of one family do not each wait for the interval of the job, and that the job is shown as
// active until the last one has ended.
func TestManySmallMerges(t *testing.T) { virtual(t, manySmallMerges) }

func manySmallMerges(t *testing.T) {
	const count = 30
	d := newModelled(t, 1, "stripe", placement.ChunkSize, 0)
	var names []string
	for i := range count {
		names = append(names, fmt.Sprint("s", i))
		d.write(0, placement.ChunkSize)
		d.snapshot(names[i])
	}
	d.deleteSnapshots(names[:count-1]...)
	epochs := func() int { return d.nodes[0].State().Family(d.family).EpochCount() }
	d.merged(epochs()-1, 1<<20)
	began := time.Now()
	for ; epochs() > 3; <-time.After(7 * time.Millisecond) {
		if !slices.ContainsFunc(d.nodes[0].Jobs().Status(), func(j job.Status) bool { return j.Name == snapshot.MergeJob && len(j.Items) > 0 }) {
			t.Fatalf("the job is not active, but the family has %d epochs", epochs())
		}
	}
	if took := time.Since(began); took > count*250*time.Millisecond {
		t.Errorf("%d merges took %v", count, took)
	}
	d.holds("data", d.want)
}

// TestMergeOfScatteredBlocks merges chunks that have few blocks in each epoch on a full brick. An extent for each
// would take three times the space, and the slots become free in another order than they were taken.
func TestMergeOfScatteredBlocks(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, mergeOfScatteredBlocks)
}

func mergeOfScatteredBlocks(t *testing.T) {
	const block, chunks = placement.BlockSize, 256
	d := newCramped(t, 1, "stripe", 8<<20)
	d.want = make([]byte, chunks*placement.ChunkSize)
	for c := range chunks {
		d.write(c*placement.ChunkSize, 3*block)
		<-time.After(10 * time.Millisecond)
	}
	d.snapshot("one")
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(2 * chunks) {
		d.write(i/2*placement.ChunkSize+(8+i%2*4)*block, block)
		<-time.After(10 * time.Millisecond)
	}
	d.snapshot("two")
	d.fill(placement.ChunkSize, func(i int) int { return (chunks + i) * placement.ChunkSize })
	d.deleteSnapshots("one")
	d.merged(2, 2<<20)
	d.holds("data", d.want)
	d.kill(0)
	d.start(0)
	d.holds("data", d.want)
}

// TestMergeMovesEntries bounds the bytes that a merge reads and writes in the journals and data files, for each copy.
func TestMergeMovesEntries(t *testing.T) {
	testenv.SlowRace(t)
	const chunks, block = 256, placement.BlockSize
	for name, c := range map[string]struct{ changed, most int }{
		"whole chunks":     {placement.ChunkSize, chunks * block * 3 / 2},
		"scattered blocks": {block, chunks * block * 7 / 2},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				var journal, data atomic.Int64
				count := func(op vfs.Op) error {
					if op.Kind != vfs.OpRead && op.Kind != vfs.OpWrite {
						return nil
					}
					if strings.HasPrefix(op.Name, "journal/") {
						journal.Add(op.Len)
					} else if strings.HasPrefix(op.Name, "data/") {
						data.Add(op.Len)
					}
					return nil
				}
				d := &modelled{want: make([]byte, chunks*placement.ChunkSize)}
				d.memCluster = newMemClusterWith(t, 2, 1, func(_ int, o *Options) {
					usual := o.brick
					o.brick = func(o *brick.Options) {
						usual(o)
						counted := vfs.NewFault(o.FS, nil, 1)
						counted.OnOp, o.FS = count, counted
					}
				})
				disk := &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: uint64(len(d.want)), BlockSize: 512, Scheme: "mirror", Links: modelledLinks}
				d.family = d.propose(disk).Disk("data").Family
				d.write(0, len(d.want))
				d.snapshot("one")
				for i := range chunks {
					d.write(i*placement.ChunkSize, c.changed)
				}
				d.snapshot("two")
				d.takes(2*(len(d.want)+chunks*c.changed), 0)
				journal.Store(0)
				data.Store(0)
				d.deleteSnapshots("one")
				d.hasEpochs(2)
				d.takes(2*len(d.want), 0)
				t.Logf("journals: %d bytes, data files: %d bytes", journal.Load(), data.Load())
				if sum := int(journal.Load()+data.Load()) / 2; sum > c.most {
					t.Errorf("the merge has cost each copy %d bytes, more than %d", sum, c.most)
				}
				d.holds("data", d.want)
			})
		})
	}
}

// TestMergeKeepsShards checks that sealed blocks are merged without being copied.
func TestMergeKeepsShards(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, mergeKeepsShards)
}

func mergeKeepsShards(t *testing.T) {
	const size = 4 << 20
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.snapshot("one")
	d.write(0, size)
	d.snapshot("two")
	d.takes(0, 2*size*3/2)
	d.deleteSnapshots("one")
	d.merged(2, 0)
	d.takes(0, size*3/2)
	d.kill(2)
	d.without(2)
	d.holds("data", d.want)
}

// rot damages a block of the disk on all nodes.
func (d *modelled) rot(chunk, i int) {
	d.t.Helper()
	for _, s := range d.up() {
		d.flip(s, d.block(chunk, i))
		s.cache.Clear()
	}
}

// lacksOnly checks that one block of a disk is a medium error at every node, and that all others are right.
func (d *modelled) lacksOnly(disk string, off int) {
	d.t.Helper()
	end := off + placement.BlockSize
	for _, s := range d.up() {
		v := d.volume(int(s.id)-1, disk)
		r := <-volumetest.Read(v, 0, len(d.want))
		if bad, ok := errors.AsType[*volume.MediumError](r.Err); !ok || bad.Off != uint64(off) || bad.N != placement.BlockSize {
			d.t.Fatalf("a read of %s at node %d ends with %v", disk, s.id, r.Err)
		}
		before, after := <-volumetest.Read(v, 0, off), <-volumetest.Read(v, uint64(end), len(d.want)-end)
		if !bytes.Equal(before.Data, d.want[:off]) || !bytes.Equal(after.Data, d.want[end:]) {
			d.t.Fatalf("the other blocks of %s are not as they were written: %v, %v", disk, before.Err, after.Err)
		}
	}
}

// reportsLost waits until scrubs report the given number of lost blocks, without asking for one.
func (d *modelled) reportsLost(blocks int) {
	d.t.Helper()
	d.reaches("lost blocks, summed over the servers", blocks*len(d.up()), func(s *memMachine) (sum int) {
		for _, id := range s.State().Links() {
			sum += int(s.State().Scrubbed(id).Lost)
		}
		return sum
	})
}

// TestLossMovesWithTheBlock follows a block without a good copy through two merges, a restart, a copy and a change
// of scheme, until it is overwritten. Older data lie below it, and must never show.
func TestLossMovesWithTheBlock(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, lossMovesWithTheBlock)
}

func lossMovesWithTheBlock(t *testing.T) {
	const size, bad = 1 << 20, 2*placement.ChunkSize + 7*placement.BlockSize
	d := newModelled(t, 3, "mirror3", size, 0)
	for _, name := range []string{"one", "two"} {
		d.snapshot(name)
		d.write(0, size)
	}
	d.snapshot("three")
	d.takes(3*3*size, 0)
	d.rot(2, 7)
	d.deleteSnapshots("two")
	d.hasEpochs(3)
	d.lacksOnly("data", bad)
	d.scrub(0, "LOST chunk 2 blocks [7]")

	d.deleteSnapshots("one")
	d.hasEpochs(2)
	d.kill(2)
	d.start(2)
	d.whole(0)
	d.takes(3*size, 0)
	d.lacksOnly("data", bad)

	copied := func(c *metapb.CreateDisk) {
		c.FromDisk, c.Copy = "data", true
		d.propose(c)
		d.reaches("copies under way", 0, func(s *memMachine) int { return len(s.State().Copies()) })
	}
	copied(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "copy"})
	d.lacksOnly("copy", bad)
	d.reportsLost(2)
	d.propose(&metapb.DeleteDisk{Name: "copy"})
	d.reportsLost(1)

	copied(&metapb.CreateDisk{Id: []byte{15: 3}, Name: "next", Scheme: "parity:2+1", Links: modelledLinks, Replaces: true})
	d.deleteSnapshots("three")
	d.family = d.nodes[0].State().Disk("data").Family
	d.seal()
	d.takes(0, size*3/2)
	d.lacksOnly("data", bad)
	d.reaches("families", 3, func(s *memMachine) int { return len(s.State().Families()) })
	d.reportsLost(1)

	d.write(bad, placement.BlockSize)
	d.holds("data", d.want)
	d.reportsLost(0)
}

// TestOverwrittenLossIsForgotten does what the manual says about a lost block of a snapshot: the block is written
// again and the snapshots are deleted. The space comes back, and nothing is reported any more.
func TestOverwrittenLossIsForgotten(t *testing.T) { virtual(t, overwrittenLossIsForgotten) }

func overwrittenLossIsForgotten(t *testing.T) {
	const size = 1 << 20
	d := newModelled(t, 1, "stripe", size, 0)
	d.snapshot("one")
	d.write(0, size)
	d.snapshot("two")
	d.takes(2*size, 0)
	d.rot(2, 7)
	d.scrub(0, "LOST chunk 2 blocks [7]")
	if b := d.nodes[0].Status().Bricks[0]; b.ChecksumErrors == 0 || b.DamageOver {
		t.Errorf("the brick does not report its damage: %+v", b)
	}
	d.write(2*placement.ChunkSize+7*placement.BlockSize, placement.BlockSize)
	d.deleteSnapshots("one", "two")
	d.takes(size+placement.BlockSize, 0)
	d.holds("data", d.want)
	d.reportsLost(0)
	d.reaches("bricks without damage", 1, func(s *memMachine) int { return map[bool]int{true: 1}[s.Status().Bricks[0].DamageOver] })
}

// TestMergeWaitsForAGoodCopy checks that a block is not given up while the node with its last good copy is down.
// The other blocks are merged meanwhile, and the wait is reported.
func TestMergeWaitsForAGoodCopy(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, mergeWaitsForAGoodCopy)
}

func mergeWaitsForAGoodCopy(t *testing.T) {
	const size = 2 << 20
	d := newModelled(t, 3, "mirror3", size, 0)
	d.snapshot("one")
	d.write(0, size)
	d.snapshot("two")
	d.takes(3*2*size, 0)
	d.kill(2)
	d.without(2)
	d.mergeWithout(2)
	d.rot(0, 7)
	d.deleteSnapshots("one")
	troubles := func(s *memMachine) int {
		return len(slices.DeleteFunc(s.State().Troubles(disks.MergeTrouble), func(t *meta.Trouble) bool {
			const want = "the merge of deleted snapshots of disk data is failing: a block cannot be read"
			return !strings.HasPrefix(t.Text, want) || !strings.HasSuffix(t.Advice, "cluster")
		}))
	}
	d.reaches("troubles", 2, troubles)
	d.takes(2*(size+placement.ChunkSize), 0)
	d.start(2)
	d.hasEpochs(2)
	d.holds("data", d.want)
	d.reaches("troubles", 0, troubles)
	if !slices.ContainsFunc(d.nodes[0].State().Events(), func(e *change.Event) bool {
		return e.Code == "merge.ended" && strings.HasPrefix(e.Text, "the merge of deleted snapshots of disk data ")
	}) {
		t.Error("no event says that the wait is over")
	}
}

// TestCopyLeavesSpaceToHosts copies a disk that does not fit a second time.
func TestCopyLeavesSpaceToHosts(t *testing.T) { virtual(t, copyLeavesSpaceToHosts) }

func copyLeavesSpaceToHosts(t *testing.T) {
	const size = 28 << 20
	d := newCramped(t, 1, "stripe", 48<<20)
	d.want = make([]byte, size)
	d.write(0, size)
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "copy", FromDisk: "data", Copy: true})
	eventually(t, d.nodes[0].Node, func(s *meta.State) bool { return s.Disk("copy").Copy.Waits != "" })
	<-time.After(time.Minute)
	d.must(<-volumetest.Write(d.volume(0, "data"), size, volumetest.Pattern(1, 1<<20), false))
}

// TestMergeWithAFullMember fills the bricks to the last byte with a disk that has one copy. The members that do not
// lead a link then have to borrow space, too, and none may leave its link.
func TestMergeWithAFullMember(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, mergeWithAFullMember)
}

func mergeWithAFullMember(t *testing.T) {
	const size = 2 << 20
	d := newCramped(t, 2, "mirror", 8<<20)
	d.want = make([]byte, 2*size)
	d.write(0, size)
	d.snapshot("one")
	d.write(size, size)
	d.snapshot("two")
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "filler", Size: 1 << 30, BlockSize: 512, Scheme: "stripe", Links: modelledLinks})
	data := volumetest.Pattern(1, 1<<20)
	for off := uint64(0); off < 256<<20; off += uint64(len(data)) {
		if err := <-volumetest.Write(d.volume(0, "filler"), off, data, false); err != nil && !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
	}
	d.reaches("free bytes", 0, func(s *memMachine) int { return int(s.Status().Bricks[0].Available) })
	gmap := d.nodes[0].State().Family(d.family).GMap
	before := d.nodes[0].State().Versions(gmap)
	d.deleteSnapshots("one")
	d.merged(2, 2*4<<20)
	d.holds("data", d.want)
	if d.nodes[0].State().Versions(gmap) != before {
		t.Error("a member has left a link")
	}
}

// TestNewMemberLeavesSpaceToHosts drains a node although the others have no room for all of its copies.
func TestNewMemberLeavesSpaceToHosts(t *testing.T) {
	testenv.CI(t)
	virtual(t, newMemberLeavesSpaceToHosts)
}

func newMemberLeavesSpaceToHosts(t *testing.T) {
	const size, room = 14 << 20, 12 << 20
	d := newCramped(t, 3, "mirror", room)
	d.propose(&metapb.Rebalance{Off: true})
	d.want = make([]byte, size)
	d.write(0, size)
	d.takes(2*size, 0)
	d.drain("n3", true)
	<-time.After(15 * time.Second)
	for _, s := range d.nodes[:2] {
		if b := s.Status().Bricks[0]; b.Used < room*9/10 || b.Available <= b.Kept {
			t.Errorf("node %d holds %d KiB, and has %d KiB for hosts", s.id, b.Used>>10, (int(b.Available)-int(b.Kept))>>10)
		}
	}
	d.holds("data", d.want)
}

// TestReferencesEndDespiteLoss deletes the source of a copy by map that has a block without a good copy.
func TestReferencesEndDespiteLoss(t *testing.T) { virtual(t, referencesEndDespiteLoss) }

func referencesEndDespiteLoss(t *testing.T) {
	const off = placement.ChunkSize + 3*placement.BlockSize
	d := newReferring(t, 2)
	d.takes(8*mebi, 0)
	source := d.copyByMap(0, 3*mebi, mebi)
	d.rot(1, 3)
	d.write(off, placement.BlockSize)
	d.deleteSnapshots(source.Snapshot)
	d.sourcesGo()
	d.lacksOnly("data", 3*mebi+off)
}

// TestReceivingLeavesSpaceToHosts writes to the disk of a stream that is being received until that is refused.
func TestReceivingLeavesSpaceToHosts(t *testing.T) { virtual(t, receivingLeavesSpaceToHosts) }

func receivingLeavesSpaceToHosts(t *testing.T) {
	const part = "copy.part-0123456789abcdef"
	d := newCramped(t, 1, "stripe", 12<<20)
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: part, Size: 1 << 30, BlockSize: 512})
	data := volumetest.Pattern(1, 4*placement.ChunkSize)
	var err error
	for off := uint64(0); err == nil; off += uint64(len(data)) {
		err = <-volumetest.Write(d.volume(0, part), off, data, false)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	d.must(<-volumetest.Write(d.volume(0, "data"), 0, data, false))
}
