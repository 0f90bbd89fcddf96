package consensus

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// faultyNode is the only voter of a cluster, with real goroutines, a small log and a drive that can refuse writes.
type faultyNode struct {
	*Group
	t       *testing.T
	drive   *vfs.Fault
	clock   times.Clock
	created int // disks whose creation was acknowledged
	tried   int
}

func newFaultyNode(t *testing.T) *faultyNode {
	n := &faultyNode{t: t, drive: vfs.NewFault(vfs.NewMemory(64<<20), nil, 1), clock: bubbleClock{time.Now().Add(-time.Hour)}}
	if err := n.open(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	if err := n.Bootstrap(&metapb.Init{ClusterId: append(make([]byte, 15), 1), NodeName: "n1", Release: change.Release}); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *faultyNode) open() error {
	g, err := Open(Config{FS: n.drive, Dir: "meta", Self: 1, Clock: n.clock, Times: times.Default(), Transport: nobody{},
		Rand: rand.New(rand.NewPCG(1, uint64(n.tried))), Wall: time.Now, segment: 64 << 10, capacity: 384 << 10})
	if err == nil {
		n.Group = g
	}
	return err
}

// create creates up to count disks, and returns the first error.
func (n *faultyNode) create(count int) error {
	for range count {
		n.tried++
		cmd := createCmd(fmt.Sprint("d", n.tried), byte(n.tried), "")
		cmd.GetCreateDisk().Id[0] = byte(1 + n.tried>>8)
		if _, err := n.Propose(n.t.Context(), cmd); err != nil {
			return err
		}
		n.created++
	}
	return nil
}

// works checks that the log can wrap around, and that a restart finds every acknowledged disk.
func (n *faultyNode) works() {
	n.t.Helper()
	<-time.After(3 * time.Second)
	if err := errors.Join(n.create(150), n.Close(), n.open()); err != nil {
		n.t.Fatalf("with a drive that works again: %v", err)
	}
	if s, err := n.ReadIndex(n.t.Context()); err != nil || len(s.Disks()) < n.created {
		n.t.Errorf("%d of %d disks remain (%v)", len(n.State().Disks()), n.created, err)
	}
}

const fullDrive = "create * fail ENOSPC"

// TestDriveRecovers lets the drive refuse the state file until the log is full too. The group must name the cause, and continue
// when the drive does.
func TestDriveRecovers(t *testing.T) {
	testenv.SlowRace(t)
	for plan, cause := range map[string]string{
		fullDrive: "no space left",
		"allocate * fail EDQUOT\nwrite meta/snapshot.new fail EDQUOT": "quota",
		"sync meta/snapshot.new fail EIO":                             "input/output",
		"syncdir meta fail EUCLEAN":                                   "needs cleaning",
		"rename meta/snapshot* fail EROFS":                            "read-only",
	} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFaultyNode(t)
				n.drive.SetPlan(vfs.MustPlan(plan))
				if err := n.create(200); err == nil || !strings.Contains(err.Error(), cause) {
					t.Fatalf("after %d commands: %v", n.created, err)
				}
				<-time.After(time.Minute)
				n.drive.SetPlan(nil)
				n.works()
			})
		})
	}
}

// TestStartWithFullLog restarts a group whose log has filled. The start must fail while there is no room, and succeed afterwards.
func TestStartWithFullLog(t *testing.T) {
	for _, plan := range []string{fullDrive, "create meta/snapshot.new fail EIO"} {
		synctest.Test(t, func(t *testing.T) {
			n := newFaultyNode(t)
			n.drive.SetPlan(vfs.MustPlan(plan))
			if n.create(200) == nil {
				t.Fatal("the log does not fill")
			}
			n.Close()
			if plan == fullDrive {
				if err := n.open(); !vfs.Full(err) {
					t.Fatalf("on a full drive: %v", err)
				}
			}
			n.drive.SetPlan(nil)
			if err := n.open(); err != nil {
				t.Fatal(err)
			}
			n.works()
		})
	}
}

// TestBlockedLeaderHandsOver checks that the other voters continue while the leader's drive refuses the state file.
func TestBlockedLeaderHandsOver(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorld(t, 1)
	w.bootstrap()
	w.join(2, metapb.NodeKind_DATA)
	w.join(3, metapb.NodeKind_DATA)
	w.voters(3)
	first := w.leader()
	g, other := w.hosts[first].group, first%3+1
	drive := vfs.NewFault(g.cfg.FS, vfs.MustPlan("create meta/snapshot.new fail ENOSPC"), 1)
	g.cfg.FS = drive
	d := w.must(other, disk("a", 1)).Disk("a").ID
	swap := func() *metapb.Command {
		version := w.hosts[other].group.State().Reservation(d).Version
		return meta.Command(&metapb.SwapReservation{Disk: d[:], Version: version, Value: make([]byte, 60<<10)})
	}
	for i := 0; w.leader() == first; i++ {
		if w.propose(other, swap()); i > 200 {
			t.Fatalf("node %d still leads", first)
		}
	}
	w.run(5 * time.Second)
	w.must(other, disk("b", 2))
	if !vfs.Full(g.Status().Unsaved) {
		t.Errorf("the status has the cause %v", g.Status().Unsaved)
	}
	drive.SetPlan(nil)
	w.until(time.Minute, "the node catches up", func() bool { return g.State().Disk("b") != nil && w.hosts[first].leased() && g.Status().Unsaved == nil })
}
