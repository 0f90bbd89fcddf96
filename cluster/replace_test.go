package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// replaceTest is a cluster with a disk whose first chunks have known contents.
type replaceTest struct {
	*memCluster
	want map[uint64]uint64 // the pattern of each chunk
	lost string            // JoinAnswer.Lost of the latest replacement
}

const replaceChunks = 64

func newReplaceTest(t *testing.T, nodes int, scheme string, change func(i int, o *Options)) *replaceTest {
	x := &replaceTest{newMemClusterWith(t, nodes, 1, change), map[uint64]uint64{}, ""}
	_, err := x.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 16 << 20, BlockSize: 4096, Scheme: scheme})
	x.must(err)
	x.write(0, replaceChunks)
	return x
}

func unchanged(int, *Options) {}

func (x *replaceTest) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatalf("%v (%s)", err, phrase.HintOf(err))
	}
}

// write gives the first chunks new contents, through node i.
func (x *replaceTest) write(i int, chunks uint64) {
	x.t.Helper()
	v := x.volume(i, "data")
	for k := range chunks {
		x.want[k] += 1000 + k
		x.must(<-volumetest.Write(v, k*placement.ChunkSize, volumetest.Pattern(x.want[k], placement.ChunkSize), false))
	}
}

func (x *replaceTest) verify(i int) {
	x.t.Helper()
	v := x.volume(i, "data")
	for k, pattern := range x.want {
		got := <-volumetest.Read(v, k*placement.ChunkSize, placement.ChunkSize)
		if got.Err != nil || !slices.Equal(got.Data, volumetest.Pattern(pattern, placement.ChunkSize)) {
			x.t.Fatalf("chunk %d is wrong at node %d; error %v", k, i+1, got.Err)
		}
	}
}

// reinstall gives a stopped machine an empty directory and, if blank is set, empty drives.
func (x *replaceTest) reinstall(i int, blank bool) {
	m := x.nodes[i]
	m.dir = vfs.NewMemory(1 << 30)
	if blank {
		m.disk, m.maps = vfs.NewMemory(1<<30), pebblefs.NewCrashableMem()
		for k := range m.more {
			m.more[k] = newMemDisk()
		}
	}
}

// replace asks node via to give the place of the named node to machine i.
func (x *replaceTest) replace(i, via int, name string) error {
	m := x.nodes[i]
	o := m.opt
	x.must(o.check())
	r, err := PlanReplacement(o, x.env(m), x.nodes[via].State().ClusterID(), name)
	if err != nil {
		return err
	}
	q := JoinRequest{Name: o.Name, Witness: o.Witness, Addresses: []string{o.Name + ":1"}, Release: change.Release, Times: o.timesPermille(), Replace: r}
	for attempt := 0; ; attempt++ {
		a, err := job.Wait(x.t.Context(), func(done func(JoinAnswer, error)) { x.nodes[via].AddMember(q, done) })
		if err == nil {
			x.lost = a.Lost
			return r.Save(o, x.env(m), a)
		}
		if !errors.Is(err, change.ErrNoQuorum) || attempt == 5 {
			return err
		}
	}
}

// refused checks that err has the given kind, and that its message or its hint contains text.
func (x *replaceTest) refused(err error, kind change.Kind, text string) {
	x.t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error()+"\n"+phrase.HintOf(err), text) {
		x.t.Fatalf("error %v with hint %q, want %q with %q", err, phrase.HintOf(err), kind, text)
	}
}

// copied returns how many chunks node i has copied since its start.
func (x *replaceTest) copied(i int) (chunks int) {
	for _, l := range x.nodes[i].Links() {
		chunks += int(l.Copied)
	}
	return chunks * placement.BlockSize / placement.ChunkSize
}

// TestReplaceNode checks that a machine takes the place of the dead leader, and copies only the blocks that its
// bricks lack. It then has a vote and all data, so that another node may fail.
func TestReplaceNode(t *testing.T) {
	testenv.CI(t)
	for name, blank := range map[string]bool{"sound bricks": false, "empty drives": true} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := newReplaceTest(t, 3, "mirror3", func(_ int, o *Options) {
					o.Bricks = append(o.Bricks, BrickOptions{Path: "/brick1", Journal: 16 << 20, Capacity: 256 << 20})
				})
				x.kill(0)
				x.reinstall(0, blank)
				eventually(t, x.nodes[1].Node, func(s *meta.State) bool { return !s.Node(1).Down.IsZero() })
				x.write(1, 4)
				x.must(x.replace(0, 1, "n1"))
				x.reinstall(0, false) // the first attempt was interrupted
				x.nodes[0].opt.Name = "new"
				x.must(x.replace(0, 2, "n1"))
				x.must(x.replace(0, 2, "n1"))
				x.start(0)
				x.whole(0)
				x.settled()
				if got, want := x.copied(0), map[bool]int{false: 4, true: replaceChunks}[blank]; got != want {
					t.Errorf("%d chunks were copied, want %d", got, want)
				}
				if v := x.nodes[0].State().Node(1); v.Name != "new" || len(v.AllBricks()) != 2 {
					t.Errorf("the node is %+v", v)
				}
				x.kill(1)
				eventually(t, x.nodes[0].Node, func(s *meta.State) bool { return !s.Node(2).Down.IsZero() })
				x.verify(0)
			})
		})
	}
}

// TestReplaceRefusals checks that a replacement never displaces a running node or gives up the only copy of data,
// and that the right bricks make such data available again.
func TestReplaceRefusals(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := newReplaceTest(t, 3, "stripe", unchanged)
		m := x.nodes[2]
		x.kill(2)
		older, olderMaps := m.disk.Crash(1), m.maps.CrashClone(pebblefs.CrashCloneCfg{})
		x.start(2)
		x.write(0, replaceChunks)
		x.kill(2)
		sound, soundMaps := m.disk, m.maps

		x.reinstall(2, true)
		x.refused(x.replace(2, 0, "n2"), change.ErrNotYet, "node n2 is up")
		x.refused(x.replace(2, 1, "n1"), change.ErrNotYet, "node n1 is up")
		x.refused(x.replace(2, 0, "n9"), change.ErrNotFound, "petal node list")
		x.refused(x.replace(2, 0, "n3"), change.ErrOld, "this machine does not have it")
		m.disk, m.maps = older, olderMaps
		x.refused(x.replace(2, 0, "n3"), change.ErrOld, "an older copy")
		m.disk, m.maps = sound, soundMaps
		_, err := PlanReplacement(m.opt, x.env(m), meta.ID{1}, "n3")
		x.refused(err, change.ErrInUse, "belongs to cluster")

		x.must(x.replace(2, 0, "n3"))
		x.start(2)
		x.verify(0)

		x.settled()
		x.kill(1)
		x.nodes[1].disk = older
		x.reinstall(1, false)
		x.refused(x.replace(1, 0, "n2"), change.ErrInUse, "use --replace n3")
	})
}

// TestReplaceSparesGivenUpCopy checks that empty drives do not take the place of a node that may still repair a loss, until its copy is given up.
func TestReplaceSparesGivenUpCopy(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		x := newReplaceTest(t, 3, "stripe", unchanged)
		first := x.nodes[0]
		x.kill(2)
		eventually(t, first.Node, func(s *meta.State) bool { return len(s.AwaitedBricks()) > 0 })
		x.must(first.Submit(t.Context(), layout.AcceptLoss(first.State().AwaitedBricks())))
		x.reinstall(2, true)
		x.refused(x.replace(2, 0, "n3"), change.ErrOld, "a copy of lost data")
		x.must(first.Submit(t.Context(), layout.ReleaseKept(first.State().Needed())))
		x.must(x.replace(2, 0, "n3"))
	})
}

// TestReplaceAcceptsLoss checks that data which was given up with a replacement fails to read, and does not read
// as zeros.
func TestReplaceAcceptsLoss(t *testing.T) {
	virtual(t, func(t *testing.T) {
		x := newReplaceTest(t, 3, "stripe", unchanged)
		m := x.nodes[2]
		x.kill(2)
		x.reinstall(2, true)
		m.opt.AcceptLoss = true
		x.must(x.replace(2, 0, "n3"))
		if !strings.Contains(x.lost, "of disk data") {
			t.Errorf("the machine is notified of the loss %q", x.lost)
		}
		m.opt.AcceptLoss = false
		x.start(2)
		failed, v := 0, x.volume(0, "data")
		for k, pattern := range x.want {
			if got := <-volumetest.Read(v, k*placement.ChunkSize, placement.ChunkSize); got.Err != nil {
				failed++
			} else if !slices.Equal(got.Data, volumetest.Pattern(pattern, placement.ChunkSize)) {
				t.Fatalf("chunk %d is wrong", k)
			}
		}
		if failed == 0 || failed == replaceChunks {
			t.Errorf("%d of %d chunks fail to read", failed, replaceChunks)
		}
	})
}

// TestReplacedMachineIsIgnored checks that the old machine, with its directory and bricks, neither starts nor
// helps to form a majority.
func TestReplacedMachineIsIgnored(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := newReplaceTest(t, 3, "mirror3", unchanged)
		m := x.nodes[2]
		x.kill(2)
		dir, disk, maps := m.dir, m.disk, m.maps
		x.reinstall(2, true)
		x.must(x.replace(2, 0, "n3"))
		x.start(2)
		x.whole(0)
		x.settled()
		x.kill(2)
		x.kill(1)
		m.dir, m.disk, m.maps = dir, disk, maps
		x.open(2)
		<-time.After(10 * m.opt.Times.Lease)
		if err := x.nodes[0].Sync(t.Context()); !errors.Is(err, change.ErrNoQuorum) || m.Started() {
			t.Errorf("with the old machine, the cluster answers %v; it has started: %t", err, m.Started())
		}
	})
}

// TestReplaceWithoutMajority checks that lost voters are replaced, with their bricks, after a recovery has kept
// their places.
func TestReplaceWithoutMajority(t *testing.T) {
	testenv.SlowRace(t)
	for name, nodes := range map[string]int{"one of two": 2, "two of three": 3} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := newReplaceTest(t, nodes, "stripe", unchanged)
				<-time.After(time.Second)
				last := nodes - 1
				var lost []string
				for i := range nodes {
					x.kill(i)
					lost = append(lost, x.nodes[i].opt.Name)
				}
				r, err := OpenRecoveryWith(x.nodes[last].opt, x.env(x.nodes[last]), nil, lost[:last]...)
				x.must(err)
				x.must(errors.Join(r.Do("test"), r.Close()))
				x.start(last)
				for i := range last {
					x.reinstall(i, false)
					x.must(x.replace(i, last, lost[i]))
					x.start(i)
				}
				x.settled()
				x.verify(0)
			})
		})
	}
}
