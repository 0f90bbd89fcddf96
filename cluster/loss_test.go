package cluster

import (
	"bytes"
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
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// until waits, in virtual time, for a state of the first node.
func (d *modelled) until(what string, ok func(*meta.State) bool) {
	d.t.Helper()
	for began := time.Now(); !ok(d.nodes[0].State()); <-time.After(time.Second / 4) {
		if time.Since(began) > 2*time.Minute {
			d.t.Fatalf("%s: not after two minutes; lost: %s; links: %+v", what, lostText(d.nodes[0].State()), d.nodes[0].Links())
		}
	}
}

// die kills a node, and waits until the cluster reports it as down.
func (d *modelled) die(i int) {
	d.t.Helper()
	d.kill(i)
	d.until("the node is down", func(s *meta.State) bool { return !s.Node(d.nodes[i].id).Down.IsZero() })
}

// lostText describes the result of State.ListLost.
func lostText(s *meta.State) (text string) {
	for _, x := range s.ListLost() {
		if text += x.Disk.Name; x.Snapshot != nil {
			text += "@" + x.Snapshot.Name
		}
		text += fmt.Sprintf(" %d %v;", x.Blocks, x.Runs)
	}
	return text
}

// unreadable reads every block of a disk or snapshot, and returns the runs that fail with a medium error. All other blocks
// must equal want.
func (d *modelled) unreadable(name string, want []byte) (runs []disks.Run, blocks uint64) {
	d.t.Helper()
	s := d.nodes[0].State()
	var v *volume.Volume
	if s.Disk(name) != nil {
		v = d.volume(0, name)
	} else {
		var err error
		v, err = d.nodes[0].SnapshotVolume(s.Snapshot(s.Disk("data").ID, name))
		d.must(err)
	}
	for off := 0; off < len(want); {
		r := <-volumetest.Read(v, uint64(off), min(placement.ChunkSize-off%placement.ChunkSize, len(want)-off))
		bad, medium := errors.AsType[*volume.MediumError](r.Err)
		if medium && int(bad.Off) > off {
			r, medium = <-volumetest.Read(v, uint64(off), int(bad.Off)-off), false
		}
		switch {
		case medium:
			run := disks.Run{First: bad.Off / placement.BlockSize, Count: bad.N / placement.BlockSize}
			runs, blocks, off = disks.AppendRun(runs, run, len(want)), blocks+run.Count, off+int(bad.N)
		case r.Err != nil || !bytes.Equal(r.Data, want[off:][:len(r.Data)]):
			d.t.Fatalf("%s has wrong data at offset %d: %v", name, off, r.Err)
		default:
			off += len(r.Data)
		}
	}
	return runs, blocks
}

// listsExactly waits until the cluster state lists exactly the blocks of the disk that cannot be read, followed by rest. It
// returns those blocks.
func (d *modelled) listsExactly(rest string) []disks.Run {
	d.t.Helper()
	runs, blocks := d.unreadable("data", d.want)
	if blocks > 0 {
		rest = fmt.Sprintf("data %d %v;%s", blocks, runs, rest)
	}
	d.until("the lost blocks are "+rest, func(s *meta.State) bool { return lostText(s) == rest })
	return runs
}

func (d *modelled) acceptLoss(want ...placement.NodeID) {
	d.t.Helper()
	s := d.nodes[0].State()
	var got []placement.NodeID
	for _, b := range s.AwaitedBricks() {
		got = append(got, b.Server)
	}
	if !slices.Equal(got, want) || s.ForecastLoss(s.AwaitedBricks()).Lossless() {
		d.t.Fatalf("nodes %v are awaited, not %v; the forecast is %q", got, want, s.ForecastLoss(s.AwaitedBricks()))
	}
	d.propose(layout.AcceptLoss(s.AwaitedBricks()))
	d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
}

func (d *modelled) discard(r disks.Run) {
	d.t.Helper()
	d.must(<-volumetest.Zero(d.volume(0, "data"), r.First*placement.BlockSize, r.Count*placement.BlockSize))
	clear(d.want[r.First*placement.BlockSize:][:r.Count*placement.BlockSize])
}

// TestLostLinks checks that the part of a striped disk on a lost node fails to read, is listed exactly, and becomes readable
// block by block as it is overwritten or discarded. Snapshots and copies keep the loss, and merges do not change what is readable.
func TestLostLinks(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, lostLinks)
}

func lostLinks(t *testing.T) {
	const size, block = 8 << 20, placement.BlockSize
	d := newModelled(t, 3, "stripe", size, 0)
	before := slices.Clone(d.want)
	d.snapshot("before")
	d.die(2)
	d.acceptLoss(3)
	if parts := d.nodes[0].State().PartsOf(3); len(parts) > 0 {
		t.Errorf("the node still has the links %v", parts)
	}
	all, blocks := d.unreadable("before", before)
	if blocks == 0 || blocks > size/block/2 {
		t.Fatalf("%d blocks of the snapshot are lost", blocks)
	}
	inSnapshot := fmt.Sprintf("data@before %d %v;", blocks, all)
	if runs := d.listsExactly(inSnapshot); !slices.Equal(runs, all) {
		t.Fatalf("the disk has lost %v, and its snapshot %v", runs, all)
	}
	first := all[0].First
	if mapped, _, err := d.volume(1, "data").Provisioned(first*block, block); !mapped {
		t.Errorf("a lost block is reported as unmapped, so hosts may assume zeros: %v", err)
	}

	d.write(int(first+1)*block, 2*block)
	d.discard(disks.Run{First: first + 5, Count: 1})
	runs := d.listsExactly(inSnapshot)
	if want := []disks.Run{{First: first, Count: 1}, {First: first + 3, Count: 2}}; !slices.Equal(runs[:2], want) {
		t.Fatalf("the lost runs begin with %v, not %v", runs[:2], want)
	}

	d.snapshot("middle")
	d.snapshot("after")
	d.propose(&metapb.DeleteSnapshot{Disk: "data", Name: "before"})
	d.propose(&metapb.DeleteSnapshot{Disk: "data", Name: "middle"})
	d.until("the merges are complete", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.Merges(s.Family(d.family)), disks.Merge.Moves)
	})
	if got, _ := d.unreadable("after", d.want); !slices.Equal(got, runs) {
		t.Fatalf("after the merges, %v are lost, not %v", got, runs)
	}
	d.pauseScrubs()
	d.propose(&metapb.Leave{Name: "n3"}) // a copy waits while the node may return
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "copy", FromDisk: "data", FromSnapshot: "after", Copy: true, Scheme: "mirror"})
	d.until("the copy is complete", func(s *meta.State) bool { return len(s.Copies()) == 0 })
	got, blocks := d.unreadable("copy", d.want)
	if !slices.Equal(got, runs) {
		t.Fatalf("the copy has lost %v, not %v", got, runs)
	}
	d.until("the copy's loss is listed", func(s *meta.State) bool {
		return strings.HasPrefix(lostText(s), fmt.Sprintf("copy %d [%v", blocks, runs[0]))
	})
	d.propose(&metapb.DeleteDisk{Name: "copy"})
	d.propose(&metapb.DeleteSnapshot{Disk: "data", Name: "after"})

	d.discard(disks.Run{Count: size / block}) // so long that it lists the mapped chunks
	if runs := d.listsExactly(""); runs != nil {
		t.Fatalf("%v are still lost", runs)
	}
	d.until("no trace of the gap is left", func(s *meta.State) bool { return s.Disk("data").Gaps == nil && s.Family(d.family).GapBounds == nil })
	d.holds("data", d.want)
}

// TestOutdatedCopyIsHidden checks that hosts read an outdated copy only after the administrator has cleared the loss.
func TestOutdatedCopyIsHidden(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, outdatedCopyIsHidden)
}

func outdatedCopyIsHidden(t *testing.T) {
	const size, block = 8 << 20, placement.BlockSize
	d := newModelled(t, 5, "mirror", size, 0)
	old := slices.Clone(d.want)
	d.die(2)
	d.without(2)
	d.write(0, size)
	d.die(3)
	d.start(2)
	d.until("only the links with the dead node lack a copy", func(s *meta.State) bool {
		return !slices.ContainsFunc(s.LinksOf(3), func(id placement.LinkID) bool {
			return !slices.Contains(s.LinkNodes(id), 4) && !s.LinkInfo(id).Degraded.IsZero()
		})
	})
	d.acceptLoss(4)
	runs := d.listsExactly("")
	if len(runs) == 0 {
		t.Fatal("nothing is lost")
	}
	d.write(int(runs[0].First)*block, block)
	for _, r := range d.listsExactly("") {
		copy(d.want[r.First*block:][:r.Count*block], old[r.First*block:])
	}
	d.clearLoss()
	d.until("nothing is listed", func(s *meta.State) bool { return lostText(s) == "" })
	d.holds("data", d.want)
}

// TestOnlyIncompleteCopyRemains checks that exactly the blocks which a returning node has not copied yet are lost with the
// node that has them, and that they stay unreadable when the link moves to other nodes.
func TestOnlyIncompleteCopyRemains(t *testing.T) {
	testenv.CI(t)
	virtual(t, onlyIncompleteCopyRemains)
}

func onlyIncompleteCopyRemains(t *testing.T) {
	const size, missed = 8 << 20, 4 * placement.ChunkSize
	d := newModelled(t, 5, "mirror", size, 0)
	s, off := d.nodes[0].State(), 0
	link := func() placement.LinkID {
		return s.GMap(s.Family(d.family).GMap).LinkOf(placement.BucketOf(d.family, placement.Chunk(off/placement.ChunkSize)))
	}
	for slices.Contains(s.LinkNodes(link()), 1) {
		off += mebi
	}
	partial, dead := int(s.LinkNodes(link())[0])-1, s.LinkNodes(link())[1]
	d.takes(2*size, 0) // a record that is still in doubt would count as missed
	d.die(partial)
	d.without(partial)
	d.write(off, missed)
	d.nodes[partial].opt.ResyncRate = 1
	d.start(partial)
	d.until("the node is copying", func(s *meta.State) bool { return s.LinkInfo(link()).Filling != 0 })
	d.die(int(dead) - 1)
	d.nodes[partial].SetResyncRate(-1)
	d.acceptLoss(dead)
	d.until("no member is copying", whole)
	runs := d.listsExactly("")
	if len(runs) != 1 || runs[0].First*placement.BlockSize < uint64(off) || (runs[0].First+runs[0].Count)*placement.BlockSize != uint64(off+missed) {
		t.Fatalf("%v are lost, but the node has missed %d bytes at offset %d", runs, missed, off)
	}
	d.drain(fmt.Sprint("n", dead), true)
	d.drain(fmt.Sprint("n", partial+1), true)
	d.until("the incomplete copy has moved", func(s *meta.State) bool { return len(s.PartsOf(d.nodes[partial].id)) == 0 })
	if got, _ := d.unreadable("data", d.want); !slices.Equal(got, runs) {
		t.Fatalf("the new copies have lost %v, not %v", got, runs)
	}
	d.write(off, missed)
	d.holds("data", d.want)
}

// TestLostPartialLastBlock checks that a write or a discard ends the loss of a last block that is shorter than 4 KiB.
func TestLostPartialLastBlock(t *testing.T) { virtual(t, lostPartialLastBlock) }

func lostPartialLastBlock(t *testing.T) {
	const size, last = placement.ChunkSize + 1024, placement.ChunkSize
	d := newModelled(t, 1, "stripe", size, 0)
	d.snapshot("lost")
	d.kill(0)
	empty := newMemDisk()
	d.nodes[0].disk, d.nodes[0].maps = empty.disk, empty.maps
	d.start(0)
	d.reportedFailed(1, 0, true)
	d.must(d.replaceOnly(0, BrickReplacement{Old: "/brick", New: "/new", AcceptLoss: true}))
	d.until("the disk is writable", func(s *meta.State) bool { return !s.Disk("data").Gaps.Hide(s.Disk("data").Epoch) })
	if err := <-volumetest.Write(d.volume(0, "data"), last, make([]byte, 512), false); err == nil {
		t.Error("a write to half of the block has ended its loss")
	}
	d.write(0, size)
	d.holds("data", d.want)
	d.until("the gap has ended", func(s *meta.State) bool { return s.Disk("data").Gaps == nil })

	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "clone", FromDisk: "data", FromSnapshot: "lost"})
	d.must(<-volumetest.Zero(d.volume(0, "clone"), 0, size))
	d.holds("clone", make([]byte, size))
}

// TestReferenceToGap checks that the loss of a block is reported as final if the block is read through a reference. A stream
// stops at any other unreadable block until a scrub lists it, and a scrub does not follow references.
func TestReferenceToGap(t *testing.T) { virtual(t, referenceToGap) }

func referenceToGap(t *testing.T) {
	const size = 16 << 20
	d := newModelled(t, 3, "stripe", size, 0)
	d.byMap("data")
	d.copyByMap(0, size/2+mebi, size/2-mebi)
	d.die(2)
	d.acceptLoss(3)
	s, referred := d.nodes[0].State(), 0
	for c := placement.Chunk(0); c < size/placement.ChunkSize; c += mebi / placement.ChunkSize {
		r := <-volumetest.Read(d.volume(0, "data"), uint64(c)*placement.ChunkSize, placement.BlockSize)
		bad, medium := errors.AsType[*volume.MediumError](r.Err)
		if medium && !bad.Final {
			t.Errorf("chunk %d: %v", c, bad)
		}
		if medium && s.Disk("data").Gaps.In(s.GMap(s.Family(d.family).GMap).Position(placement.BucketOf(d.family, c))) == nil {
			referred++
		}
	}
	if referred == 0 {
		t.Error("no chunk outside the gap refers to the gap")
	}
}

// TestDamageWhileOtherCopyIsAway checks that a corrupt block waits for the other copy's node, whose brick is not replaced
// without consent. The block is repaired if that node returns, and the drain of that node completes if the loss is accepted.
func TestDamageWhileOtherCopyIsAway(t *testing.T) {
	testenv.CI(t)
	for _, returns := range []bool{true, false} {
		t.Run(fmt.Sprint("returns=", returns), func(t *testing.T) { virtual(t, func(t *testing.T) { damageWhileAway(t, returns) }) })
	}
}

func damageWhileAway(t *testing.T, returns bool) {
	const size = 1 << 20
	d := newModelled(t, 3, "mirror", size, 0)
	d.takes(2*size, 0)
	members := d.nodes[0].State().LinkNodes(d.link())
	stays, dead := slices.Min(members), slices.Max(members)
	d.flip(d.nodes[stays-1], d.block(0, 3))
	d.nodes[stays-1].cache.Clear()
	d.die(int(dead) - 1)
	d.drain(fmt.Sprint("n", dead), true)
	d.until("the damage is listed without a request for a scrub", func(s *meta.State) bool { return lostText(s) == "data 1 [{3 1}];" })
	<-time.After(time.Minute)
	s := d.nodes[0].State()
	if x := s.Scrubbed(d.link()); x.Lost != 1 || x.Awaited != 1 || x.Unrepaired != 0 || !slices.Equal(s.PartsOf(dead), []placement.LinkID{d.link()}) {
		t.Fatalf("the scrub has found %+v, and the dead node has the links %v", x, s.PartsOf(dead))
	}
	if err := s.CheckReplaceable(placement.Brick{Server: dead}); !errors.Is(err, change.ErrInUse) {
		t.Errorf("the brick with the only good copy may be replaced: %v", err)
	}
	if returns {
		d.start(int(dead) - 1)
	} else {
		d.acceptLoss(dead)
		d.until("the loss is final", func(s *meta.State) bool { return whole(s) && s.Scrubbed(d.link()).Awaited == 0 })
		if runs := d.listsExactly(""); !slices.Equal(runs, []disks.Run{{First: 3, Count: 1}}) {
			t.Fatalf("%v are lost", runs)
		}
		d.write(3*placement.BlockSize, placement.BlockSize)
	}
	d.until("nothing is lost", func(s *meta.State) bool {
		return whole(s) && len(s.PartsOf(dead)) == 0 && lostText(s) == "" && s.Scrubbed(d.link()).Lost == 0
	})
	d.holds("data", d.want)
}

// returnWithoutRejoining damages a block on one member while the other is away. That one then serves again, but its requests to rejoin get lost.
func returnWithoutRejoining(t *testing.T) (d *modelled, stays, away placement.NodeID) {
	const size = 1 << 20
	d = newModelled(t, 3, "mirror", size, 0)
	d.takes(2*size, 0)
	members := d.nodes[0].State().LinkNodes(d.link())
	stays, away = slices.Min(members), slices.Max(members)
	d.flip(d.nodes[stays-1], d.block(0, 3))
	d.nodes[stays-1].cache.Clear()
	d.die(int(away) - 1)
	d.propose(&metapb.SetScrub{Now: true})
	d.until("the damage is awaited", func(s *meta.State) bool { return s.Scrubbed(d.link()).Awaited == 1 })
	id := d.link()
	d.net.lose(func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Rejoin && m.Link == id })
	d.start(int(away) - 1)
	<-time.After(time.Minute)
	return d, stays, away
}

// TestDamageStaysAwaitedUntilRejoin delays the rejoining of an awaited member. No scrub may drop the findings meanwhile, because hosts
// still cannot read these blocks.
func TestDamageStaysAwaitedUntilRejoin(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d, stays, away := returnWithoutRejoining(t)
		if x := d.nodes[0].State().Scrubbed(d.link()); x.Awaited != 1 {
			t.Errorf("before the member has rejoined, the last scrub is %+v", x)
		}
		d.net.lose(nil)
		d.net.cut(stays, away, true) // a new connection makes the member repeat its request
		d.net.cut(stays, away, false)
		d.until("nothing is lost", func(s *meta.State) bool { return whole(s) && s.Scrubbed(d.link()).Lost == 0 })
		d.holds("data", d.want)
	})
}

// TestOverwrittenDamageIsNotAwaited checks that a scrub ends a loss that a host has overwritten, although the awaited member never rejoins.
func TestOverwrittenDamageIsNotAwaited(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		d, _, _ := returnWithoutRejoining(t)
		d.write(3*placement.BlockSize, placement.BlockSize)
		d.until("nothing is lost", func(s *meta.State) bool { return s.Scrubbed(d.link()).Lost == 0 })
	})
}

// TestTooFewShards checks that exactly the blocks without enough shards are lost, whether two nodes are lost, or one node is
// lost and another has a corrupt shard.
func TestTooFewShards(t *testing.T) {
	testenv.CI(t)
	for _, corrupt := range []bool{true, false} {
		t.Run(fmt.Sprint("corrupt=", corrupt), func(t *testing.T) { virtual(t, func(t *testing.T) { tooFewShards(t, corrupt) }) })
	}
}

func tooFewShards(t *testing.T, corrupt bool) {
	const size = 8 << 20
	d := newModelled(t, 5, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	s := d.nodes[0].State()
	g := s.GMap(s.Family(d.family).GMap)
	chunk, places := 0, []layout.ShardPlace(nil)
	for ; places == nil || places[0].At.Server == 1 || places[2].At.Server == 1; chunk += 2 {
		places = s.Shards(g.LinkOf(placement.BucketOf(d.family, placement.Chunk(chunk)))).Places
	}
	dead := []placement.NodeID{places[0].At.Server}
	if corrupt {
		d.flip(d.nodes[places[1].At.Server-1], d.block(chunk-1, 3))
		d.nodes[places[1].At.Server-1].cache.Clear()
	} else {
		dead = append(dead, places[2].At.Server)
	}
	for _, id := range dead {
		d.die(int(id) - 1)
		d.drain(fmt.Sprint("n", id), corrupt)
	}
	if corrupt {
		d.until("the scrub finds the damage", func(s *meta.State) bool { return len(s.AwaitedBricks()) > 0 })
	}
	slices.Sort(dead)
	d.acceptLoss(dead...)
	d.until("the loss is listed before any host reads it", func(s *meta.State) bool { return lostText(s) != "" })
	runs := d.listsExactly("")
	first := uint64(chunk-2) * placement.BlocksPerChunk
	if want := []disks.Run{{First: first + 3, Count: 1}, {First: first + 19, Count: 1}}; len(runs) == 0 || corrupt && !slices.Equal(runs, want) {
		t.Fatalf("%v are lost", runs)
	}
	d.write(0, size)
	d.listsExactly("")
}

// TestCopyWaitsForFailingDrive checks that a disk copy loses nothing if the only drive fails its reads for a minute.
func TestCopyWaitsForFailingDrive(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, copyWaitsForFailingDrive)
}

func copyWaitsForFailingDrive(t *testing.T) {
	const size = 256 << 10
	d := newModelled(t, 1, "stripe", size, 0)
	d.snapshot("one")
	d.takes(size, 0)
	d.nodes[0].cache.Clear()
	d.nodes[0].unreadable.Store(true)
	d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "copy", FromDisk: "data", FromSnapshot: "one", Copy: true, Scheme: "stripe"})
	<-time.After(time.Minute)
	d.nodes[0].unreadable.Store(false)
	d.until("the copy is complete", func(s *meta.State) bool { return len(s.Copies()) == 0 })
	d.holds("copy", d.want)
	d.propose(&metapb.SetScrub{Now: true}) // the failed reads have caused a scrub, which has found nothing readable
	d.until("nothing is reported as lost", func(s *meta.State) bool { return lostText(s) == "" && s.Scrubbed(d.link()).Lost == 0 })
}
