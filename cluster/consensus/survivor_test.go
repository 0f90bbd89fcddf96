package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/phrase"
	"petal/placement"
)

// survivor opens the directory of a host whose process has ended.
func (w *world) survivor(id placement.NodeID) *Survivor {
	w.t.Helper()
	v, err := OpenSurvivor(w.config(w.hosts[id]))
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

// lose crashes nodes permanently.
func (w *world) lose(ids ...placement.NodeID) {
	for _, id := range ids {
		w.crash(id)
		delete(w.hosts, id)
	}
}

// recoverFrom stops a node, recovers the cluster from it, and starts it again.
func (w *world) recoverFrom(id placement.NodeID, keep ...placement.NodeID) *meta.State {
	w.t.Helper()
	w.crash(id)
	v := w.survivor(id)
	s, err := v.Recover(meta.Recovery{Keep: keep, Who: "test", Now: time.Unix(1_800_000_100, 0)})
	if err != nil {
		w.t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		w.t.Fatal(err)
	}
	w.hosts[id].fs = w.hosts[id].fs.Crash(w.rnd.Uint64()) // the recovery must be durable
	w.open(id)
	return s
}

// TestRecoverMajorityLost checks that one survivor of five nodes can recover the cluster, that the other
// follows it, and that both commit new commands.
func TestRecoverMajorityLost(t *testing.T) {
	w := clusterWorld(t, 31, 5)
	before := w.must(1, disk("a", 1))
	w.run(time.Second)
	w.lose(1, 2, 3)
	if _, err := w.propose(4, disk("b", 2)); !errors.Is(err, change.ErrNoQuorum) {
		t.Fatalf("without a majority: %v", err)
	}
	s := w.recoverFrom(4, 5)
	if s.Disk("a") == nil || len(s.Nodes()) != 2 || s.NameOf(1) != "n1" || !s.Gone(1) || s.Gone(5) {
		t.Errorf("the survivor knows %d nodes, disk %v", len(s.Nodes()), s.Disk("a"))
	}
	for _, id := range s.Links() {
		l, old := s.LinkInfo(id), before.LinkInfo(id)
		survives := slices.ContainsFunc(s.LinkNodes(id), func(node placement.NodeID) bool { return node >= 4 })
		for m, node := range s.LinkNodes(id) {
			if l.InSync.Has(placement.Member(m)) && node < 4 && survives {
				t.Errorf("%v: node %d is lost, and in sync beside a survivor", id, node)
			}
		}
		if l.Ver <= old.Ver+1000 {
			t.Errorf("%v has version %d, after %d: a lost node may have used it", id, l.Ver, old.Ver)
		}
	}
	w.begin(4)
	w.crash(5) // the other survivor restarts too
	w.open(5)
	w.begin(5)
	w.leased()
	w.must(5, disk("b", 2))
	w.run(time.Second)
	w.sameState()
	if !slices.ContainsFunc(w.state().Events(), func(e *change.Event) bool {
		return e.Kind == "loss" && strings.Contains(e.Text, "n1, n2, n3")
	}) {
		t.Error("no event reports the recovery")
	}
}

// TestRecoverOfTwo checks that the learner of two nodes can recover the cluster, and that opening it as a
// survivor changes nothing.
func TestRecoverOfTwo(t *testing.T) {
	w := clusterWorld(t, 32, 2)
	w.must(1, disk("a", 1))
	w.run(time.Second)
	w.crash(2)
	v := w.survivor(2)
	if s := v.State(); s.Disk("a") == nil || s.Majority([]placement.NodeID{2}) || !s.Majority([]placement.NodeID{1}) {
		t.Error("the survivor reports a wrong state")
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	w.open(2)
	w.begin(2)
	w.must(2, disk("b", 2))
	w.run(time.Second)
	w.sameState()
	w.lose(1)
	w.recoverFrom(2)
	w.begin(2)
	w.leased()
	w.must(2, createCmd("c", 3, ""))
	if w.state().Disk("b") == nil {
		t.Error("a disk is gone")
	}
}

// TestRecoverFromTheOlder checks that a node which has more committed entries than the survivor refuses to
// follow it, and gives advice.
func TestRecoverFromTheOlder(t *testing.T) {
	w := clusterWorld(t, 33, 5)
	w.isolate(4, true)
	w.must(5, disk("a", 1))
	w.run(time.Second)
	w.lose(1, 2, 3)
	w.isolate(4, false)
	w.cut[[2]placement.NodeID{4, 5}], w.cut[[2]placement.NodeID{5, 4}] = true, true
	if s := w.recoverFrom(4, 5); s.Disk("a") != nil {
		t.Fatal("the isolated node knows the disk")
	}
	w.begin(4)
	w.isolate(4, false)
	w.until(30*time.Second, "the node with the newer state fails", func() bool { return w.hosts[5].group.Err() != nil })
	if err := w.hosts[5].group.Err(); !errors.Is(err, change.ErrOld) || !strings.Contains(phrase.HintOf(err), "petal cluster recover") {
		t.Error(err)
	}
}
