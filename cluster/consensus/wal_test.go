package consensus

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// recordsOfWords parses a log. "1:5 1:6" are entries as term:index, and "|" separates records. "reset 3:9"
// marks a snapshot from the leader, and "mark 3:9" a local one.
func recordsOfWords(t *testing.T, log string) []*metapb.Record {
	t.Helper()
	var out []*metapb.Record
	for _, words := range strings.Split(log, "|") {
		r := &metapb.Record{}
		kind := ""
		for _, w := range strings.Fields(words) {
			var term, index uint64
			if _, err := fmt.Sscanf(w, "%d:%d", &term, &index); err != nil {
				kind = w
				continue
			}
			switch kind {
			case "":
				r.Entries = append(r.Entries, &metapb.LogEntry{Term: term, Index: index})
			case "reset", "mark":
				r.Snapshot = &metapb.Mark{Term: term, Index: index, Reset_: kind == "reset"}
			case "hard":
				r.Hard = &metapb.Hard{Term: term, Commit: index}
			}
		}
		out = append(out, r)
	}
	return out
}

func TestReplay(t *testing.T) {
	for _, c := range []struct{ name, log, snapshot, want string }{
		{"nothing", "", "0:0", "term 0 commit 0:"},
		{"entries", "1:1 1:2|1:3", "0:0", "term 1 commit 0: 1:1 1:2 1:3"},
		{"a later record wins", "1:1 1:2 1:3|2:2", "0:0", "term 2 commit 0: 1:1 2:2"},
		{"wins wholly", "1:4 1:5|2:3 2:4", "1:2", "term 2 commit 2: 2:3 2:4"},
		{"the snapshot has some", "1:1 1:2|1:3", "1:2", "term 1 commit 2: 1:3"},
		{"the snapshot has all", "1:1 1:2", "1:2", "term 1 commit 2:"},
		{"the snapshot has more", "1:1 1:2", "3:7", "term 3 commit 7:"},
		{"our own mark changes nothing", "1:1 1:2|mark 1:1|1:3", "1:1", "term 1 commit 1: 1:2 1:3"},
		{"a snapshot from the leader replaces the log", "1:1 1:2 1:3|reset 2:2|2:3", "2:2", "term 2 commit 2: 2:3"},
		{"a crash before its mark", "1:1 1:2 1:3", "2:2", "term 2 commit 2:"},
		{"a crash before its mark, the log agrees", "1:1 2:2 2:3", "2:2", "term 2 commit 2: 2:3"},
		{"and the log went on", "1:1 1:2|hard 3:7|3:8", "3:7", "term 3 commit 7: 3:8"},
		{"and a snapshot followed", "1:1 1:2|hard 3:7|3:8 3:9", "3:8", "term 3 commit 8: 3:9"},
		{"and the log, which disagreed, went on", "1:1 1:2 1:3|hard 2:2|2:3", "2:2", "term 2 commit 2: 2:3"},
		{"and the log, which disagreed, did not go on", "1:1 1:2 1:3|hard 2:2", "2:2", "term 2 commit 2:"},
		{"commit is never beyond the log", "1:1|hard 5:9", "0:0", "term 5 commit 1: 1:1"},
		{"a gap", "1:1|1:3", "0:0", "damaged"},
		{"a gap after the snapshot", "1:5", "1:3", "damaged"},
		{"a gap that the snapshot has in part", "1:1|1:5", "1:3", "damaged"},
		{"a mark without its snapshot", "1:1 1:2|reset 2:7", "1:2", "damaged"},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			r := replayed{hard: &metapb.Hard{}}
			fmt.Sscanf(c.snapshot, "%d:%d", &r.term, &r.index)
			var err error
			for i, m := range recordsOfWords(t, c.log) {
				if err = r.add(journal.LSN(i+1), m); err != nil {
					break
				}
			}
			if err == nil {
				err = r.fit()
			}
			got := fmt.Sprintf("term %d commit %d:", r.hard.Term, r.hard.Commit)
			for _, e := range r.entries {
				got += fmt.Sprintf(" %d:%d", e.GetTerm(), e.GetIndex())
			}
			if err != nil {
				if got = "damaged"; !errors.Is(err, meta.ErrCorrupt) {
					t.Fatal(err)
				}
			}
			if got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

// single opens a group of one node with a small log.
func single(disk vfs.FS, clock times.Clock) (*Group, error) {
	return Open(Config{FS: disk, Dir: "meta", Self: 1, Clock: clock, Times: times.Default(), Transport: nobody{}, Rand: rand.New(rand.NewPCG(1, 1)),
		Manual: true, segment: 64 << 10, capacity: 256 << 10})
}

type still struct{}

func (still) Now() time.Duration                              { return time.Hour }
func (still) AfterFunc(d time.Duration, f func()) times.Timer { return still{} }
func (still) Stop() bool                                      { return true }

// life records what a single group has acknowledged.
type life struct {
	acked   int
	session uint64
}

// live opens the group and proposes numbered reservations until n have succeeded or the drive fails.
func live(disk vfs.FS, l *life, n int) error {
	g, err := single(disk, still{})
	if err != nil {
		return err
	}
	defer g.Close()
	if g.wal.session <= l.session {
		return fmt.Errorf("session %d follows session %d", g.wal.session, l.session)
	}
	l.session = g.wal.session
	id := meta.ID{7}
	if g.State().ClusterID() == (meta.ID{}) {
		if err := g.Bootstrap(&metapb.Init{ClusterId: id[:], NodeName: "n1", Release: change.Release}); err != nil {
			return err
		}
	}
	// Even the first read must include everything that was acknowledged.
	var read *meta.State
	g.ReadIndexAsync(func(s *meta.State, err error) { read = s })
	for read == nil && g.Step() {
	}
	switch {
	case read == nil:
		return errDead
	case l.acked > 0 && (read.Disk("a") == nil || read.Reservation(read.Disk("a").ID).Version < uint64(l.acked)):
		return fmt.Errorf("a read gives a state without version %d", l.acked)
	}
	if read.Disk("a") == nil {
		if err := proposeAlone(g, disk1("a")); err != nil {
			return err
		}
	}
	for range n {
		v := g.State().Reservation(g.State().Disk("a").ID).Version
		if v < uint64(l.acked) {
			return fmt.Errorf("version %d, and %d was acknowledged", v, l.acked)
		}
		d := g.State().Disk("a").ID
		cmd := meta.Command(&metapb.SwapReservation{Disk: d[:], Version: v, Value: make([]byte, 3000)})
		if err := proposeAlone(g, cmd); err != nil {
			return err
		}
		l.acked = int(v) + 1
	}
	return nil
}

func disk1(name string) *metapb.Command { return createCmd(name, 1, "") }

var errDead = errors.New("no answer")

func proposeAlone(g *Group, cmd *metapb.Command) error {
	err := errDead
	g.ProposeAsync(cmd, func(_ *meta.State, e error) { err = e })
	for err == errDead && g.Step() {
	}
	return err
}

// TestPowerCuts checks that a group keeps all acknowledged commands and reuses no session when the power
// fails at any drive operation, twice in a row.
func TestPowerCuts(t *testing.T) {
	testenv.CI(t)
	count := vfs.NewMemory(64 << 20)
	ops := 0
	count.OnOp(func(vfs.Op) { ops++ })
	if err := live(count, &life{}, 120); err != nil {
		t.Fatal(err)
	}
	if _, err := count.Stat("meta/snapshot"); err != nil || ops < 150 {
		t.Fatalf("%d operations, snapshot: %v: the test sees too little", ops, err)
	}
	step := 1
	if testing.Short() {
		step = 7
	}
	for cut := 0; cut < ops; cut += step {
		l := &life{}
		disk := vfs.NewMemory(64 << 20)
		for again := range 2 {
			disk = liveUntil(t, disk, l, cut/(1+again), uint64(cut))
		}
		if err := live(disk, l, 3); err != nil {
			t.Fatalf("cut at %d: %v", cut, err)
		}
	}
}

// liveUntil runs live until the given drive operation, and returns the drive as a power failure leaves it.
func liveUntil(t *testing.T, disk *vfs.Memory, l *life, cut int, seed uint64) *vfs.Memory {
	var mu sync.Mutex
	var clone *vfs.Memory
	n := 0
	disk.OnOp(func(vfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		if n == cut {
			disk.Stop(errors.New("power cut"))
			clone = disk.Crash(seed)
		}
		n++
	})
	err := live(disk, l, 120)
	if clone == nil {
		if err != nil {
			t.Fatalf("cut at %d: %v", cut, err)
		}
		disk.OnOp(nil)
		return disk
	}
	return clone
}

// TestPowerCutOfAll checks that acknowledged commands survive repeated power failures of the whole cluster.
func TestPowerCutOfAll(t *testing.T) {
	testenv.SlowRace(t)
	for seed := range uint64(5) {
		w := clusterWorld(t, 200+seed, 3)
		w.disk = func() time.Duration { return time.Duration(w.rnd.Int64N(int64(20 * time.Millisecond))) }
		acked := map[string]bool{}
		for round := range 8 {
			for i := range 5 {
				name := fmt.Sprintf("d%d-%d", round, i)
				id := placement.NodeID(i%3 + 1)
				w.hosts[id].group.ProposeAsync(createCmd(name, byte(round*5+i+1), ""), func(_ *meta.State, err error) {
					if err == nil {
						acked[name] = true
					}
				})
			}
			w.run(time.Duration(w.rnd.Int64N(int64(60 * time.Millisecond))))
			for id := placement.NodeID(1); id <= 3; id++ {
				w.crash(id)
			}
			for id := placement.NodeID(1); id <= 3; id++ {
				w.open(id)
			}
			w.until(5*time.Second, "a leader", func() bool { return w.leader() != 0 })
			w.must(1, start(1))
			for name := range acked {
				if w.state().Disk(name) == nil {
					t.Fatalf("seed %d, round %d: disk %s was acknowledged and is gone", seed, round, name)
				}
			}
		}
		if len(acked) < 8 {
			t.Errorf("seed %d: only %d acknowledged: the test shows little", seed, len(acked))
		}
	}
}

// TestLeadersSnapshotWithoutMark checks that later commands survive if the power fails after a leader's
// snapshot is durable but before its mark is.
func TestLeadersSnapshotWithoutMark(t *testing.T) {
	testenv.PastLoss(t)
	for _, ahead := range []int{1000, 0, -5} { // relative to the end of the log
		disk, l := vfs.NewMemory(64<<20), &life{}
		if err := live(disk, l, 10); err != nil {
			t.Fatal(err)
		}
		g, err := single(disk, still{})
		if err != nil {
			t.Fatal(err)
		}
		for g.Step() { // applies the log
		}
		last, _ := g.storage.LastIndex()
		s, _, _ := g.State().ApplyEntry(g.State().Term()+10, uint64(int(last)+ahead), nil)
		g.Close()
		if err := writeStateFile(disk, "meta", s, change.Release); err != nil {
			t.Fatal(err)
		}
		for start := range 3 {
			if err := live(disk, l, 2); err != nil {
				t.Fatalf("%d entries ahead, start %d: %v", ahead, start, err)
			}
		}
	}
}

// TestTrimKeepsSession checks that the next process does not reuse a session that began while the log was
// trimmed.
func TestTrimKeepsSession(t *testing.T) {
	testenv.PastLoss(t)
	disk, l := vfs.NewMemory(64<<20), &life{}
	if err := live(disk, l, 10); err != nil {
		t.Fatal(err)
	}
	g, err := single(disk, still{})
	if err != nil {
		t.Fatal(err)
	}
	for g.Step() { // applies the log
	}
	s := g.State()
	if err := writeStateFile(disk, "meta", s, change.Release); err != nil {
		t.Fatal(err)
	}
	g.enter(func() {
		g.wal.session = 0 // as if its directory had been lost
		g.checkSession()
		g.write(&walWrite{m: &raftpb.Message{}, trim: s.Index()}, &metapb.Mark{Term: s.Term(), Index: s.Index()})
	})
	for g.Step() {
	}
	if l.session = g.wal.session; l.session == 0 {
		t.Fatal("the group began no new session")
	}
	g.Close()
	if err := live(disk, l, 1); err != nil {
		t.Fatal(err)
	}
}

// full returns the drive of a closed group that has written a state file.
func full(t testing.TB) *vfs.Memory {
	t.Helper()
	disk := vfs.NewMemory(64 << 20)
	if err := live(disk, &life{}, 120); err != nil {
		t.Fatal(err)
	}
	if _, err := disk.Stat("meta/snapshot"); err != nil {
		t.Fatalf("no snapshot was taken: %v", err)
	}
	return disk
}

// TestGroupRefusesDamage checks that Open fails if the state file or the log is damaged or missing, and never
// returns an older state.
func TestGroupRefusesDamage(t *testing.T) {
	for _, at := range []int64{0, 8, 12, 16, 24, 40} {
		disk := full(t)
		if err := disk.Damage("meta/snapshot", at, func(p []byte) { p[0] ^= 0x40 }, 1); err != nil {
			t.Fatal(err)
		}
		if g, err := single(disk, still{}); err == nil {
			g.Close()
			t.Errorf("byte %d of the snapshot is damaged and the group opens", at)
		} else if !errors.Is(err, meta.ErrCorrupt) && !errors.Is(err, meta.ErrNewer) {
			t.Errorf("byte %d of the snapshot is damaged: %v", at, err)
		}
	}
	disk := full(t)
	names, err := disk.List("meta/raft")
	for _, name := range append(names, "") {
		if err == nil {
			err = disk.Remove(path.Join("meta/raft", name))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := single(disk, still{}); !errors.Is(err, meta.ErrCorrupt) {
		t.Errorf("a snapshot without a log: %v", err)
	}
	disk = full(t)
	if err := disk.Remove("meta/snapshot"); err != nil {
		t.Fatal(err)
	}
	if _, err := single(disk, still{}); !errors.Is(err, meta.ErrCorrupt) {
		t.Errorf("a log without its snapshot: %v", err)
	}
}

func TestGroupIsLocked(t *testing.T) {
	disk := vfs.NewMemory(64 << 20)
	g, err := single(disk, still{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := single(disk, still{}); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("a second open: %v", err)
	}
	g.Close()
	if g, err = single(disk, still{}); err != nil {
		t.Fatal(err)
	}
	g.Close()
}

// TestLargestReservation checks that the largest valid reservation fits into the log at any position in a
// segment.
func TestLargestReservation(t *testing.T) {
	g, err := Open(Config{FS: vfs.NewMemory(64 << 20), Dir: "meta", Self: 1, Clock: still{}, Times: times.Default(), Transport: nobody{},
		Rand: rand.New(rand.NewPCG(1, 1)), Manual: true})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	id := meta.ID{7}
	if err := g.Bootstrap(&metapb.Init{ClusterId: id[:], NodeName: "n1", Release: change.Release}); err != nil {
		t.Fatal(err)
	}
	for g.Step() {
	}
	if err := proposeAlone(g, disk1("a")); err != nil {
		t.Fatal(err)
	}
	d := g.State().Disk("a").ID
	for i := range uint64(40) {
		err := proposeAlone(g, &metapb.Command{Kind: &metapb.Command_SwapReservation{
			SwapReservation: &metapb.SwapReservation{Disk: d[:], Version: i, Value: make([]byte, disks.MaxReservation)}}})
		if err != nil {
			t.Fatalf("%d: %v", i, err)
		}
	}
}
