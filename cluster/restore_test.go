package cluster

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/atomicfile"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/phrase"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// restoreTest is a cluster whose nodes lose their directories, or get them back from backups.
// Each disk is written in its first chunks, so one number describes its contents.
type restoreTest struct {
	*memCluster
	want map[string]uint64 // the pattern of each disk, by name
}

const restoreBytes = 4 * placement.ChunkSize

func newRestoreTest(t *testing.T, nodes, bricks int) *restoreTest {
	x := &restoreTest{newMemClusterWith(t, nodes, 1, func(_ int, o *Options) {
		for i := 1; i < bricks; i++ {
			o.Bricks = append(o.Bricks, BrickOptions{Path: "/brick" + string(rune('0'+i)), Journal: 16 << 20, Capacity: 256 << 20})
		}
	}), map[string]uint64{}}
	x.create(DiskSpec{Name: "data", Size: restoreBytes, BlockSize: 512})
	x.write("data", 1)
	return x
}

func (x *restoreTest) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

func (x *restoreTest) create(spec DiskSpec) {
	x.t.Helper()
	_, err := x.nodes[0].CreateDisk(x.t.Context(), spec)
	x.must(err)
}

func (x *restoreTest) cut(d CutDisk) {
	x.t.Helper()
	_, err := x.nodes[0].Snapshots().Take(x.t.Context(), []CutDisk{d}, nil)
	x.must(err)
}

func (x *restoreTest) resize(disk string, size uint64) {
	x.t.Helper()
	_, err := x.nodes[0].UpdateDisk(x.t.Context(), disk, DiskChange{Size: &size})
	x.must(err)
}

func (x *restoreTest) flatten(disk string) {
	x.t.Helper()
	before := x.nodes[0].State().Disk(disk).Family
	x.create(DiskSpec{Name: "flat", FromDisk: disk, Copy: true, Replaces: true})
	eventually(x.t, x.nodes[0].Node, func(s *meta.State) bool { return s.Disk(disk).Family != before })
}

// write fills the last restoreBytes of a disk with a pattern.
func (x *restoreTest) write(disk string, pattern uint64) {
	x.t.Helper()
	writeAt(x.t, x.volume(0, disk), x.nodes[0].State().Disk(disk).Size-restoreBytes, volumetest.Pattern(pattern, restoreBytes))
	x.want[disk] = pattern
}

func (x *restoreTest) holds(disk string, pattern uint64) bool {
	x.t.Helper()
	d := x.nodes[0].State().Disk(disk)
	return d != nil && bytes.Equal(readAt(x.t, x.volume(0, disk), d.Size-restoreBytes, restoreBytes), volumetest.Pattern(pattern, restoreBytes))
}

// verify checks that exactly the expected disks exist, and that they hold what was written last.
func (x *restoreTest) verify() {
	x.t.Helper()
	for disk, pattern := range x.want {
		if !x.holds(disk, pattern) {
			x.t.Errorf("disk %s is missing or does not hold pattern %d", disk, pattern)
		}
	}
	if got := len(x.nodes[0].State().Disks()); got != len(x.want) {
		x.t.Errorf("there are %d disks, want %d", got, len(x.want))
	}
}

// backup returns a copy of a running node's directory, like a snapshot of its file system.
func (x *restoreTest) backup(i int) *vfs.Memory {
	<-time.After(time.Second) // until the node is idle
	return x.nodes[i].dir.Crash(1)
}

// wantRefused checks that repeated starts of the first node all fail.
func (x *restoreTest) wantRefused(kind error) {
	x.t.Helper()
	s := x.nodes[0]
	for attempt := range 12 {
		n, err := OpenWith(s.opt, x.env(s))
		if err == nil {
			s.Node = n
		}
		if !errors.Is(err, kind) || !strings.Contains(phrase.HintOf(err), "petal cluster recover") {
			x.t.Fatalf("start %d: error %v with hint %q, want %v and a hint to recover", attempt+1, err, phrase.HintOf(err), kind)
		}
	}
}

// restartTwice starts the first node, creates a disk, and starts the node again. A start erases orphaned data
// once a later disk exists.
func (x *restoreTest) restartTwice() {
	x.t.Helper()
	x.start(0)
	x.create(DiskSpec{Name: "later", Size: restoreBytes, BlockSize: 512, Scheme: "stripe"})
	x.write("later", 99)
	x.kill(0)
	x.start(0)
	<-time.After(5 * time.Second)
}

// removeCopies makes a brick look as if it was written by a version that keeps no copy of the state.
func (x *restoreTest) removeCopies(brick *vfs.Memory) {
	for _, name := range []string{"state.0", "state.1"} {
		if err := brick.Remove(name); !errors.Is(err, fs.ErrNotExist) {
			x.must(err)
		}
	}
	x.must(brick.SyncDir("."))
}

// saveCopies returns a function that restores the current copy of the state on a node's first brick.
func (x *restoreTest) saveCopies(s *memMachine) (restore func()) {
	files := map[string][]byte{}
	for _, name := range []string{"state.0", "state.1"} {
		var err error
		files[name], err = readFile(s.disk, name, 1<<20)
		x.must(err)
	}
	return func() {
		for name, old := range files {
			x.must(atomicfile.WriteFS(s.disk, name, old))
		}
	}
}

// laterChanges are made after a backup of a node with the disk "data" and its snapshot "old".
var laterChanges = map[string]func(x *restoreTest){
	"snapshot": func(x *restoreTest) { x.cut(CutDisk{Disk: "data", Snapshot: "new"}); x.write("data", 3) },
	"rollback": func(x *restoreTest) { x.cut(CutDisk{Disk: "data", BackTo: "old"}); x.write("data", 3) },
	"flatten":  func(x *restoreTest) { x.flatten("data"); x.write("data", 3) },
	"resize":   func(x *restoreTest) { x.resize("data", 4*restoreBytes); x.write("data", 3) },
	"clone": func(x *restoreTest) {
		x.create(DiskSpec{Name: "other", FromDisk: "data", FromSnapshot: "old"})
		x.write("other", 3)
	},
	"create": func(x *restoreTest) {
		x.create(DiskSpec{Name: "other", Size: restoreBytes, BlockSize: 4096})
		x.write("other", 3)
	},
	"delete": func(x *restoreTest) {
		x.must(x.nodes[0].DeleteDisk(x.t.Context(), "data", false, true))
		delete(x.want, "data")
		<-time.After(time.Second)
	},
}

// changedAfterBackup returns a stopped standalone node whose directory is a backup from before a change. With
// restart, the node was restarted after the backup and has flushed its map. Otherwise the last writes are
// only in its journal.
func changedAfterBackup(t *testing.T, change string, restart bool) *restoreTest {
	x := newRestoreTest(t, 1, 1)
	x.cut(CutDisk{Disk: "data", Snapshot: "old"})
	x.write("data", 2)
	backup := x.backup(0)
	if restart {
		x.kill(0)
		x.start(0)
	}
	laterChanges[change](x)
	if restart {
		<-time.After(time.Minute)
	}
	x.kill(0)
	x.nodes[0].dir = backup
	return x
}

// checkFreshClone checks that a new clone of data@old shows nothing of another clone.
func (x *restoreTest) checkFreshClone() {
	x.t.Helper()
	x.create(DiskSpec{Name: "fresh", FromDisk: "data", FromSnapshot: "old"})
	if !x.holds("fresh", 1) {
		x.t.Error("a new clone does not hold the data of its snapshot")
	}
}

// TestRestoredStateLosesNothing checks that a state older than the brick is refused, and that a recovery
// keeps all writes.
func TestRestoredStateLosesNothing(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for edit := range laterChanges {
		t.Run(edit, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := changedAfterBackup(t, edit, false)
				x.wantRefused(change.ErrOld)
				if r := x.recoverFrom(0); r.Source != "/brick" || r.Stale {
					t.Errorf("recovered from %q, stale %t", r.Source, r.Stale)
				}
				x.restartTwice()
				x.verify()
				if edit != "delete" {
					x.checkFreshClone()
				}
			})
		})
	}
}

// TestRecoverWithoutState checks that a standalone node can be recovered without a backup of its state.
func TestRecoverWithoutState(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := changedAfterBackup(t, "clone", true)
		x.nodes[0].dir = vfs.NewMemory(1 << 30)
		x.wantRefused(change.ErrInUse)
		x.recoverFrom(0)
		x.restartTwice()
		x.verify()
		x.checkFreshClone()
	})
}

// TestRestoredStateWithoutCopy checks that later data is detected and kept even if the brick has no copy of
// the state, and that no number is reused.
func TestRestoredStateWithoutCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, c := range []struct {
		change, holder string // holder is the disk that has the last write afterwards
		restart        bool   // without it, only the data shows that the state is old
		outdated       bool
	}{
		{"snapshot", "data-found", false, true}, {"rollback", "data-found", true, true}, {"clone", "data-found", false, true},
		{"flatten", "found", true, true}, {"create", "found", false, true}, {"resize", "data", true, false},
	} {
		t.Run(c.change, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := changedAfterBackup(t, c.change, c.restart)
				x.removeCopies(x.nodes[0].disk)
				x.wantRefused(change.ErrOld)
				if r := x.recoverFrom(0); !r.Stale || slices.Contains(r.Salvage.Outdated, "data") != c.outdated {
					t.Errorf("stale %t, %+v", r.Stale, r.Salvage)
				}
				x.restartTwice()
				if lost := !x.nodes[0].State().Disk("data").LostSince.IsZero(); lost != c.outdated {
					t.Errorf("disk data is marked as having lost data: %t", lost)
				}
				if c.holder != "data" {
					x.write("data", 4) // must not appear in the salvaged disk
				}
				if !x.holds(c.holder, 3) {
					t.Errorf("disk %s does not hold the last write", c.holder)
				}
				if c.change != "flatten" {
					x.checkFreshClone()
					return
				}
				// The flatten has moved the snapshot's data to the family that was found.
				x.create(DiskSpec{Name: "fresh", FromDisk: "data", FromSnapshot: "old"})
				if x.nodes[0].State().Disk("fresh").LostSince.IsZero() {
					t.Error("a clone of the emptied snapshot is not marked as having lost data")
				}
				x.create(DiskSpec{Name: "saved", FromDisk: "found", FromSnapshot: x.nodes[0].State().Snapshots(x.nodes[0].State().Disk("found").ID)[0].Name})
				if !x.holds("saved", 1) {
					t.Error("the first snapshot of the found disk does not hold the data of the earlier snapshot")
				}
			})
		})
	}
}

// TestRecoverFromNewestCopy checks that a recovery uses the newest copy of the state on any brick.
func TestRecoverFromNewestCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 1, 3)
		s, backup := x.nodes[0], x.backup(0)
		restoreCopies := x.saveCopies(s)
		laterChanges["snapshot"](x)
		<-time.After(time.Second)
		x.kill(0)
		restoreCopies()
		x.removeCopies(s.more[0].disk)
		s.dir = backup
		x.wantRefused(change.ErrOld)
		if r := x.recoverFrom(0); r.Source != "/brick2" || r.Stale {
			t.Errorf("recovered from %q, stale %t", r.Source, r.Stale)
		}
		x.restartTwice()
		x.verify()
	})
}

// TestRecoverRestoredSurvivor recovers a cluster whose only survivor has a directory from a backup.
func TestRecoverRestoredSurvivor(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 2, 1)
		backup := x.backup(0)
		laterChanges["snapshot"](x)
		x.kill(0)
		x.kill(1)
		x.nodes[0].dir = backup
		x.wantRefused(change.ErrOld)
		if r := x.recoverFrom(0); !slices.Equal(r.Lost, []string{"n2"}) || r.Stale {
			t.Errorf("lost %v, stale %t", r.Lost, r.Stale)
		}
		x.restartTwice()
		x.verify()
	})
}

// TestRecoverLaggingSurvivor recovers from a node that has the writes after a snapshot, but not the
// snapshot's command.
func TestRecoverLaggingSurvivor(t *testing.T) {
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 2, 1)
		backup := x.backup(1)
		restoreCopies := x.saveCopies(x.nodes[1])
		laterChanges["snapshot"](x)
		x.kill(0)
		x.kill(1)
		restoreCopies()
		x.nodes[1].dir = backup
		x.nodes = x.nodes[1:]
		if r := x.recoverFrom(0); !slices.Equal(r.Salvage.Outdated, []string{"data"}) {
			t.Errorf("%+v", r.Salvage)
		}
		x.restartTwice()
		if !x.holds("data-found", 3) {
			t.Error("the last write is lost")
		}
	})
}

// TestBrickMissesRecovery checks that a node does not start with a brick that has the newest state but was
// absent during a recovery. A second recovery admits the brick and marks its disks.
func TestBrickMissesRecovery(t *testing.T) {
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 1, 2)
		s := x.nodes[0]
		<-time.After(time.Second)
		restoreCopies := x.saveCopies(s)
		x.cut(CutDisk{Disk: "data", Snapshot: "new"})
		<-time.After(time.Second)
		x.kill(0)
		restoreCopies()
		absent := s.more[0]
		s.dir, s.more[0] = vfs.NewMemory(1<<30), newMemDisk()
		if r := x.recoverFrom(0); len(r.Unread) != 1 {
			t.Errorf("the absent brick is not reported: %v", r.Unread)
		}
		x.start(0)
		x.kill(0)
		s.more[0] = absent
		x.wantRefused(change.ErrOld)
		if r := x.recoverFrom(0); !slices.Equal(r.Salvage.Outdated, []string{"data"}) {
			t.Errorf("%+v", r.Salvage)
		}
		x.start(0)
		x.verify()
	})
}

// TestRecoverRestoredCluster restores all nodes from backups. Elections make their logs longer than the
// bricks have seen, but they must still refuse to start, and then follow the node that is recovered.
func TestRecoverRestoredCluster(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 3, 1)
		backups := []*vfs.Memory{x.backup(0), x.backup(1), x.backup(2)}
		laterChanges["snapshot"](x)
		<-time.After(time.Second)
		for i, s := range x.nodes {
			x.kill(i)
			s.dir = backups[i]
		}
		for range 4 {
			for i := range x.nodes {
				x.open(i)
			}
			for i, s := range x.nodes {
				if <-s.Ready(); !errors.Is(s.Failed(), change.ErrOld) {
					t.Fatalf("node %d starts with an old state: %v", i+1, s.Failed())
				}
			}
			<-time.After(time.Second)
			for i := range x.nodes {
				x.kill(i)
			}
		}
		x.recoverFrom(0, "n2", "n3")
		for i := range x.nodes {
			x.start(i)
		}
		x.whole(0)
		x.verify()
	})
}

// TestFoundDiskInCluster loses every copy of the state that knows a disk. The recovery must infer the disk's scheme from the
// bricks of one node, whether or not the old state has a placement with that scheme, so that all nodes return its data.
func TestFoundDiskInCluster(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const chunks, step = 2048 + 128, 8 // all links get data before the last chunk of the first node
	for _, c := range []struct{ before, scheme string }{
		{"mirror3", "mirror"}, {"stripe", "mirror3"}, {"mirror", "stripe"}, {"mirror3", "stripe"},
	} {
		t.Run(c.scheme+" after "+c.before, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := newRestoreTest(t, 3, 1)
				x.create(DiskSpec{Name: "known", Size: restoreBytes, BlockSize: 512, Scheme: c.before})
				backups := []*vfs.Memory{x.backup(0), x.backup(1), x.backup(2)}
				x.create(DiskSpec{Name: "other", Size: chunks * placement.ChunkSize, BlockSize: 512, Scheme: c.scheme})
				for v, i := x.volume(0, "other"), uint64(0); i < chunks; i += step {
					writeAt(t, v, i*placement.ChunkSize, volumetest.Pattern(i, placement.BlockSize))
				}
				<-time.After(time.Minute) // until the maps have the writes
				for i, s := range x.nodes {
					x.kill(i)
					s.dir = backups[i]
					x.removeCopies(s.disk)
				}
				if r := x.recoverFrom(0, "n2", "n3"); len(r.Salvage.Found) != 1 || len(r.Salvage.Partial) > 0 {
					t.Fatalf("%+v", r.Salvage)
				}
				for i := range x.nodes {
					x.start(i)
				}
				x.whole(0)
				s := x.nodes[0].State()
				if got := s.GMap(s.Family(s.Disk("found").Family).GMap).Scheme.String(); got != c.scheme {
					t.Errorf("the disk is found with the scheme %s", got)
				}
				if size := s.Disk("found").Size; size < 2048*placement.ChunkSize {
					t.Errorf("the found disk has %d bytes", size)
				}
				for node := range x.nodes {
					for v, i := x.volume(node, "found"), uint64(0); i*placement.ChunkSize < s.Disk("found").Size; i += step {
						if !bytes.Equal(readAt(t, v, i*placement.ChunkSize, placement.BlockSize), volumetest.Pattern(i, placement.BlockSize)) {
							t.Fatalf("node %d returns other data for chunk %d", node+1, i)
						}
					}
				}
			})
		})
	}
}

// TestFoundDiskThatHadMoved recovers with a state that knows neither a disk nor the drain that has moved a third of it. A block on a brick
// outside the inferred placement must not read as zeros, and must survive the moves that follow.
func TestFoundDiskThatHadMoved(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	virtual(t, foundDiskThatHadMoved)
}

func foundDiskThatHadMoved(t *testing.T) {
	const chunks, step = 512, 16
	x := &restoreTest{memCluster: newMemClusterWith(t, 3, 1, func(int, *Options) {})}
	backups := []*vfs.Memory{x.backup(0), x.backup(1), x.backup(2)}
	drainThird := func() {
		x.drain("n3", true)
		x.moved(func(s *meta.State) bool { return len(s.LinksOf(3)) == 0 })
		<-time.After(time.Minute) // until the maps have the writes and the discards
	}
	x.create(DiskSpec{Name: "other", Size: chunks * placement.ChunkSize, BlockSize: 512, Scheme: "stripe"})
	for v, i := x.volume(0, "other"), uint64(0); i < chunks; i += step {
		writeAt(t, v, i*placement.ChunkSize, volumetest.Pattern(i+1, placement.BlockSize))
	}
	family := x.nodes[0].State().Disk("other").Family
	drainThird()
	for i, s := range x.nodes {
		x.kill(i)
		s.dir = backups[i]
		x.removeCopies(s.disk)
	}
	x.recoverFrom(0, "n2", "n3")
	for i := range x.nodes {
		x.start(i)
	}
	x.whole(0)
	readAll := func() (failed int) {
		for v, i := x.volume(0, "found"), uint64(0); i*placement.ChunkSize < x.nodes[0].State().Disk("found").Size; i += step {
			r := <-volumetest.Read(v, i*placement.ChunkSize, placement.BlockSize)
			if _, medium := errors.AsType[*volume.MediumError](r.Err); medium {
				failed++
			} else if r.Err != nil || !bytes.Equal(r.Data, volumetest.Pattern(i+1, placement.BlockSize)) {
				t.Fatalf("chunk %d has other data, error %v", i, r.Err)
			}
		}
		return failed
	}
	if failed := readAll(); failed == 0 || failed > chunks/step/2 {
		t.Errorf("%d of %d reads have failed, want about a third", failed, chunks/step)
	}

	drainThird()
	readAll()
	stored := map[placement.Chunk]bool{}
	for _, s := range x.nodes {
		list, err := s.brickAt(0).List(family, func(c placement.Chunk) placement.Chunk { return c }, placement.Key{}, chunks)
		x.must(err)
		for _, c := range list {
			stored[c.Key.Chunk] = stored[c.Key.Chunk] || c.Valid != 0
		}
	}
	for i := placement.Chunk(0); i < chunks; i += step {
		if !stored[i] {
			t.Errorf("chunk %d has been erased", i)
		}
	}

	if _, err := x.nodes[0].UpdateDisk(t.Context(), "found", DiskChange{ReadOnly: new(false)}); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("the disk became writable with its gap, error %v", err)
	}
	_, err := x.nodes[0].UpdateDisk(t.Context(), "found", DiskChange{ReadOnly: new(false), ClearLoss: true})
	x.must(err)
	readAt(t, x.volume(0, "found"), placement.BlockSize, placement.BlockSize)
}
