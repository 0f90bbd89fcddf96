package operator

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/slab"
	"petal/placement"
	"petal/tools/testenv"
)

// scenario is a run that raises conditions which the seeded failures raise rarely or never.
type scenario struct {
	name     string
	nodes    int
	scheme   string // of disk b
	failures []Failure
	steps    func(*Script, *simWorld)
}

func (c scenario) plan() Plan {
	return Plan{Seed: 1, Nodes: c.nodes, Bricks: 1, Disks: []Disk{{Name: "a", Scheme: "mirror"}, {Name: "b", Scheme: c.scheme}}, Failures: c.failures,
		Scenario: func(s *Script, w World) { c.steps(s, w.(*simWorld)) }}
}

// loseUntil returns the steps in which the link of n3 loses packets until a condition appears.
func loseUntil(code string) func(*Script, *simWorld) {
	return func(s *Script, w *simWorld) {
		w.machines["n3"].LosePackets(0.06)
		s.Await(code)
		w.machines["n3"].LosePackets(0)
	}
}

var scenarios = []scenario{
	{"partition", 4, "mirror", nil, func(s *Script, w *simWorld) {
		w.machines["n3"].Partition(w.machines["n4"].Machine, true)
		s.Await("node-cut-off")
		w.machines["n3"].Partition(w.machines["n4"].Machine, false)
	}},
	{"lossy link", 3, "mirror", nil, loseUntil("node-set-aside")},
	{"lossy link with the only copy", 3, "stripe", nil, loseUntil("node-unreliable")},
	{"recovery without replacements", 3, "stripe", []Failure{{Kind: NodeLost, Node: "n2"}, {Kind: NodeLost, Node: "n3"}}, func(s *Script, _ *simWorld) {
		s.Await("no-quorum")
		s.On("n1", "systemctl stop petal")
		s.On("n1", "petal cluster recover --accept-loss")
		s.On("n1", "systemctl start petal")
		s.Await("node-lost")
		s.Await("disk-part-lost")
	}},
	{"older copy", 3, "mirror", []Failure{{Kind: PowerOff, Node: "n2"}, {After: 8 * time.Second, Kind: NodeLost, Node: "n3"}}, func(s *Script, w *simWorld) {
		s.On("n2", "systemctl start petal")
		s.Await("node-catching-up")
		w.Sleep(10 * time.Second)
		s.Fix("petal cluster link force")
		s.Await("data-lost")
	}},
	{"replaced node returns", 4, "parity:2+1", []Failure{{Kind: PowerOff, Node: "n3"}, {After: rebuildAfter + 10*time.Second, Kind: Rot, Node: "n1"},
		{Kind: Rot, Node: "n2"}, {Kind: Rot, Node: "n4"}}, func(s *Script, _ *simWorld) {
		s.On("n3", "systemctl start petal")
		s.Await("copy-kept")
	}},
	{"older copy is given up", 3, "mirror", nil, func(s *Script, _ *simWorld) {
		s.Petal("disk create c --size 64MiB --scheme stripe")
		s.Inject(PowerOff, "n3")
		s.Await("node-down")
		s.Petal("cluster accept-loss --yes n3")
		s.On("n3", "systemctl start petal")
		s.await("the node has returned", "node-down", false)
		s.Await("copy-kept")
		s.Petal("cluster accept-loss --yes --older-copies n3")
		s.await("the copy is erased", "copy-kept", false)
		s.Petal("disk delete c")
	}},
	{"given up for good", 3, "stripe", []Failure{{Kind: NodeLost, Node: "n3"}}, func(s *Script, _ *simWorld) {
		s.Await("node-down")
		s.Petal("cluster accept-loss --yes n3")
		s.Await("ranges-lost")
		s.Fix("petal cluster accept-loss --away-copies n3")
		s.Fix("petal disk set b --clear-loss --force")
	}},
	{"maintenance", 3, "mirror", nil, func(s *Script, _ *simWorld) {
		s.Petal("node maintenance n3 on")
		s.Do(func() error {
			second, err := s.r.petal("node maintenance n2 on")
			status, _ := s.r.petal("status")
			if !strings.Contains(second.Out, "all disks will be unavailable") || !strings.Contains(status.Out, "node n3 is in maintenance") {
				return fmt.Errorf("the second node in maintenance: %s%s", second.Out, status.Out)
			}
			return err
		})
	}},
	{"lost in maintenance", 3, "stripe", nil, func(s *Script, _ *simWorld) { // the last resorts appear when the maintenance ends
		s.Petal("node maintenance n3 on")
		s.Inject(NodeLost, "n3")
	}},
	{"scrub window", 3, "mirror", nil, func(s *Script, _ *simWorld) {
		s.Petal("scrub set --every 1m --between 12:00-13:00")
		s.Await("scrub-overdue")
		s.Petal("scrub set --every 14d")
	}},
	{"slow scrub", 3, "mirror", nil, func(s *Script, w *simWorld) {
		s.Petal("disk create c --size 32MiB --scheme mirror3")
		for i := range 512 {
			s.Do(func() error {
				return s.r.insist("a write", func(done func(error)) {
					w.Write("c", i*placement.ChunkSize, bytes.Repeat([]byte{1}, placement.ChunkSize), done)
				})
			})
		}
		s.Petal("scrub now --wait")
		w.Sleep(100 * time.Second)
		s.Petal("scrub set --every 1m --rate 1MiB") // the scrub is overdue in 20 s
		s.Await("job-behind")
		s.Do(func() error {
			if list, err := s.r.petal("job list"); err != nil || !strings.Contains(list.Out, "iB/s, about") {
				return fmt.Errorf("the list has no rate and expected end: %s%v", list.Out, err)
			}
			return nil
		})
		s.Petal("scrub set --every 14d --rate 64MiB")
	}},
	{"jobs without a node", 3, "stripe", nil, func(s *Script, _ *simWorld) {
		s.Petal("snapshot schedule set minutely b --every 1m --keep-last 1")
		s.Inject(PowerOff, "n3")
		s.Petal("snapshot delete b@first")
		s.Await("schedule-failing")
		s.Petal("snapshot schedule delete minutely")
		s.Await("merge-failing")
	}},
	{"late schedule", 3, "mirror", nil, func(s *Script, w *simWorld) {
		s.Petal("snapshot schedule set hourly a --every 1h --keep-last 1")
		w.Sleep(70 * time.Second)
		w.machines["n1"].SetClock(-5 * time.Hour)
		s.Await("schedule-late")
	}},
	{"copy without space", 3, "mirror", []Failure{{Kind: Full, Node: "n2"}}, func(s *Script, _ *simWorld) {
		s.Await("brick-filling")
		s.Petal("disk copy a c --no-wait --no-export")
		s.Await("copy-waiting")
	}},
	{"target without portals", 4, "mirror", nil, func(s *Script, w *simWorld) {
		s.Petal("target offer iqn.2026-11.petal:a --nodes n4")
		s.Petal("node drain n4 --wait")
		s.Petal("node remove n4")
		w.machines["n4"].kill()
		w.names = w.names[:3]
		s.Await("target-not-offered")
	}},
	{"unreachable shards", 3, "parity:2+1", nil, func(s *Script, w *simWorld) {
		state := w.machines["n1"].Node().State()
		family := state.Disk("b").Family
		link := state.GMap(state.Family(family).GMap).LinkOf(placement.BucketOf(family, 0))
		members := state.LinkNodes(link)
		head := w.machines[state.NameOf(members[state.Link(link).Head])]
		other := w.machines[state.NameOf(1+2+3-members[0]-members[1])] // it has shards of the link, but no copy
		s.Petal("disk create c --size 1MiB --scheme stripe")           // so that neither node can be set aside
		head.Partition(other.Machine, true)
		s.Petal("scrub now")
		s.Await("job-failing")
		head.Partition(other.Machine, false)
	}},
	{"drain without room", 3, "mirror3", nil, func(s *Script, w *simWorld) {
		// The command refuses such a drain, but nodes can be lost after one has begun.
		s.Do(func() error { return w.submitDrain("n3") })
		s.Await("drain-blocked")
	}},
	{"class without room", 3, "mirror3", nil, misplacedData},
	{"no room for the state", 3, "mirror", nil, func(s *Script, w *simWorld) {
		for group := range 12 { // each adds 40 KB to the cluster state
			names := ""
			for i := range 200 {
				names += fmt.Sprintf(" iqn.2026-11.petal:%0180d", i)
			}
			s.Inject(Full, "n2")
			s.Petal(fmt.Sprint("target group add g", group, names))
			w.Sleep(100 * time.Millisecond)
		}
		s.Await("brick-state-copy-stale")
	}},
	{"differing copies", 3, "mirror", nil, func(s *Script, w *simWorld) {
		write := func() error {
			return s.r.insist("a write", func(done func(error)) { w.Write("c", 0, bytes.Repeat([]byte{1}, placement.ChunkSize), done) })
		}
		s.Petal("disk create c --size 1MiB --scheme mirror3")
		s.Do(write)
		w.Sleep(10 * time.Second)
		s.Do(func() error { return w.zeroOneCopy(w.machines["n2"], "c") })
		w.Sleep(5 * time.Second)
		s.Petal("scrub now")
		s.Await("scrub-copies-differ")
		s.Do(write)
	}},
	{"slow drive", 3, "stripe", nil, func(s *Script, w *simWorld) {
		w.machines["n2"].Drives[0].Latency = 3 * time.Second
		w.Every(time.Second, s.r.stir) // only a drive with writes in flight is noticed to be slow
		s.Clear("brick-slow", "petal drive replace")
	}},
	{"no room to catch up", 3, "mirror3", []Failure{{Kind: NodeLost, Node: "n2"}}, func(s *Script, w *simWorld) {
		replaceWithSmallDrive(s, w, "n2")
		s.Clear("resync-no-space", "petal drive add")
	}},
	{"unavailable snapshots", 3, "stripe", nil, func(s *Script, w *simWorld) {
		leaveSnapshotsBehind(s, w)
		s.Inject(PowerOff, "n3")
		s.Clear("snapshot-unavailable", "systemctl start petal")
	}},
}

// soakScenarios run only in make long.
var soakScenarios = []scenario{
	{"class of shards without room", 4, "parity:2+1", nil, drainOfTier},
	{"class with a lost node", 4, "mirror", nil, lostNodeOfClass},
	{"idle and weakened lock", 3, "mirror", nil, idleAndWeakenedLock},
	{"short lock", 3, "mirror", nil, shortLock},
	{"lock on a full brick", 3, "mirror", []Failure{{Kind: Full, Node: "n2"}}, lockOnFullBrick},
	{"trash on a lost node", 3, "mirror", nil, trashOnLostNode},
	{"bricks in clear", 3, "mirror", nil, clearBricks},
	{"degraded snapshots", 3, "mirror3", nil, func(s *Script, w *simWorld) {
		leaveSnapshotsBehind(s, w)
		s.Inject(NodeLost, "n3")
		w.Sleep(6 * time.Minute) // a conversion waits for the rebuild, which is longer than a command may take here
		s.Clear("snapshot-degraded", "petal disk set b --scheme")
	}},
	{"too small a drive", 3, "mirror3", []Failure{{Kind: NodeLost, Node: "n2"}}, func(s *Script, w *simWorld) {
		replaceWithSmallDrive(s, w, "n2")
		s.Await("resync-no-space")
		s.Clear("brick-full", "petal drive replace")
	}},
	{"snapshots on a lost node", 3, "stripe", nil, func(s *Script, w *simWorld) {
		leaveSnapshotsBehind(s, w)
		for block := 0; block < diskBlocks; block += chunkBlocks { // afterwards only the snapshots have the earlier data
			s.Do(func() error { return s.r.write(s.r.load.disks[1], block, chunkBlocks) })
		}
		w.Sleep(5 * time.Second)
		s.Inject(NodeLost, "n3")
		s.Await("snapshot-unavailable")
	}},
}

// replaceWithSmallDrive replaces a lost node by a machine on whose drive the journal and the reserves leave no room for copies.
func replaceWithSmallDrive(s *Script, w *simWorld, node string) {
	m := w.machines[w.SupplyMachine(node)]
	m.Drives = nil
	w.newDrive(m, 68<<20)
	s.Clear("node-down", "petal setup")
}

// leaveSnapshotsBehind makes disk b a mirror in the way of petal 0.2, which lets the snapshots keep the earlier scheme.
func leaveSnapshotsBehind(s *Script, w *simWorld) {
	node, id := w.machines["n1"].Node(), meta.ID{'B'}
	s.Do(func() error {
		cmd := meta.Command(&metapb.CreateDisk{Id: id[:], Name: "b-copy", FromDisk: "b", Scheme: "mirror", Links: 16, Copy: true, Replaces: true})
		_, err := wait(w, func(done func(*meta.State, error)) { node.ProposeAsync(cmd, done) })
		return err
	})
	s.Do(func() error {
		return s.r.until("the copy is complete", func() bool { return node.State().DiskByID(id) == nil })
	})
	s.r.load.disks[1].scheme = "mirror"
}

// zeroOneCopy stops a node, replaces its copy of a disk's first chunk by zeros with valid checksums, and starts it again.
func (w *simWorld) zeroOneCopy(m *simMachine, disk string) error {
	d := m.Node().State().Disk(disk)
	m.kill()
	env := m.BrickEnv(&cluster.BrickOptions{Path: m.paths[0]})
	pool := slab.New(16 << 20)
	defer pool.Discard()
	b, _, err := brick.Open(brick.Options{FS: env.FS, MapFS: env.MapFS, Path: env.Path, JournalBytes: journalBytes, SegmentBytes: journalBytes / 8,
		Pool: pool, Manual: true})
	if err != nil {
		return err
	}
	err = b.Append(&brick.Record{Kind: brick.Zero, Key: placement.Key{Family: d.Family, Node: d.Epoch}, Mask: placement.Full,
		Done: func(r *brick.Record, _ error) { b.Commit(r) }})
	for b.Step() || b.StepDestage(0) {
	}
	return errors.Join(err, b.StepFlushMap(), b.Close(), w.start(m))
}

// TestScenarios checks that the conditions of the scenarios are raised and cleared.
func TestScenarios(t *testing.T) {
	testenv.CI(t)
	runScenarios(t)
}

func runScenarios(t *testing.T) (results []result) {
	all := scenarios
	if testenv.Full() {
		all = slices.Concat(scenarios, soakScenarios)
	}
	for _, c := range all {
		t.Run(c.name, func(t *testing.T) {
			r := simulate(t, c.plan(), nil)
			if results = append(results, r); r.Error != "" {
				t.Errorf("%s\n%s", strings.Join(r.Log, "\n"), r.Error)
			} else if *nodesFlag {
				t.Log(strings.Join(r.Log, "\n"))
			}
		})
	}
	return results
}
