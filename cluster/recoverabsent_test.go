package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/phrase"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestRecoverWithAbsentBrick checks that a disk with data on an absent brick is reported as complete only
// when the brick is back.
func TestRecoverWithAbsentBrick(t *testing.T) {
	testenv.SlowRace(t)
	for _, name := range []string{"not mounted", "not configured", "no copy of the state"} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				x := newRestoreTest(t, 1, 2)
				s, backup := x.nodes[0], x.backup(0)
				x.kill(0)
				x.start(0)
				<-time.After(time.Second)
				x.kill(0)
				second, configured := s.more[0], s.opt.Bricks
				s.dir, s.more[0] = vfs.NewMemory(1<<30), newMemDisk()
				switch name {
				case "not configured":
					s.more, s.opt.Bricks = nil, configured[:1]
				case "no copy of the state":
					s.dir = backup
					x.removeCopies(s.disk)
				}
				r := x.recoverFrom(0)
				absent := 0
				for _, p := range r.Disks[0].Parts {
					if p.Copy == AbsentCopy {
						absent += p.Buckets
					}
				}
				// An old state does not show which part of the disk is on the brick.
				if !slices.Equal(r.Absent, []string{"/brick1"}) || absent == 0 || (absent == placement.Buckets) != (name == "no copy of the state") {
					t.Errorf("absent bricks %v with %d buckets", r.Absent, absent)
				}
				if !r.Stale {
					s.more, s.opt.Bricks = append(s.more[:0], second), configured
					x.start(0)
					x.verify()
				}
			})
		})
	}
}

// TestRecoverInWorkingCluster checks that a recovery is refused with advice on rejoining if the other nodes
// have a majority.
func TestRecoverInWorkingCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 3, 1)
		eventually(t, x.nodes[2].Node, func(s *meta.State) bool { return s.Majority([]placement.NodeID{2, 3}) })
		<-time.After(time.Second)
		x.kill(2)
		s := x.nodes[2]
		s.dir = vfs.NewMemory(1 << 30)
		opt := s.opt
		x.must(opt.check())
		r, err := openRecovery(&opt, x.env(s), nil, nil)
		x.must(err)
		defer r.Close()
		for answer, want := range map[string]string{"n1 n2": "--replace n3`", "n2": "switch it off permanently"} {
			r.Answer = strings.Fields(answer)
			if err := r.Do("test"); !errors.Is(err, change.ErrInUse) || !strings.Contains(phrase.HintOf(err), want) {
				t.Errorf("%s answer: error %v with hint %q, want %q", answer, err, phrase.HintOf(err), want)
			}
		}
	})
}
