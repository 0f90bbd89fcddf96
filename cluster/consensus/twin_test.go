package consensus

import (
	"errors"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/placement"
	"petal/tools/testenv"
)

// TestSupersededProcess checks that a process stops serving and voting when another one starts as the same node, even if it leads.
func TestSupersededProcess(t *testing.T) {
	for id := placement.NodeID(1); id <= 3; id++ {
		w := clusterWorld(t, 12, 3)
		h, second, third := w.hosts[id], id%3+1, (id+1)%3+1
		w.hosts[second].group.ProposeAsync(start(int(id)), func(*meta.State, error) {})
		w.until(time.Second, "its lease ends", func() bool { return !h.serving() })
		w.run(5 * time.Second)
		if h.serving() {
			t.Errorf("node %d has a lease again", id)
		}
		w.must(second, disk("a", 1))
		w.crash(third) // for the others, this is like a partition in which that node and the new process are a majority
		if _, err := w.propose(second, disk("b", 2)); !errors.Is(err, change.ErrNoQuorum) {
			t.Errorf("the old process of node %d completes a majority: %v", id, err)
		}
	}
}

// TestTwinsStartTogether starts two copies of a node's directory at the same moment, so their proposals are alike. They must get different incarnations.
func TestTwinsStartTogether(t *testing.T) {
	testenv.PastLoss(t)
	w := clusterWorld(t, 12, 3)
	id := w.leader()%3 + 1
	w.crash(id)
	copied := &host{w: w, id: id, fs: w.hosts[id].fs.Crash(0), rate: 1}
	original := w.open(id)
	var answered bool
	var outcome error
	original.group.ProposeAsync(start(int(id)), func(_ *meta.State, err error) { answered, outcome = true, err })

	w.hosts[id] = copied // the other nodes' messages now go there
	w.open(id)
	w.begin(id)

	w.hosts[id] = original
	w.until(5*time.Second, "the original has an answer", func() bool { return answered })
	if !errors.Is(outcome, change.ErrNoQuorum) {
		t.Fatalf("the original takes the start of the copy for its own: %v", outcome)
	}
	if w.begin(id); original.incarnation <= copied.incarnation {
		t.Errorf("the incarnations are %d and %d", copied.incarnation, original.incarnation)
	}
}
