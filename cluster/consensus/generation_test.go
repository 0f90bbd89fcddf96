package consensus

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// replaceThird crashes node 3, and makes the leader, node 1, append the command that replaces it.
func (w *world) replaceThird() {
	w.crash(3)
	w.run(2 * w.times.Guard)
	cmd := meta.Command(&metapb.ReplaceNode{Name: "n3", Machine: &metapb.Join{Name: "n3", Release: change.Release, Addresses: []string{"new:1"}}})
	w.hosts[1].group.ProposeAsync(cmd, func(_ *meta.State, err error) {
		if err != nil {
			w.t.Fatal(err)
		}
	})
}

// TestReplacementLeads checks that a node which has applied a replacement, but not the removal of the old machine
// from raft, follows the new machine when that has become the leader.
func TestReplacementLeads(t *testing.T) {
	w := clusterWorld(t, 41, 5)
	const behind placement.NodeID = 4
	w.replaceThird()
	w.until(time.Second, "node 4 has applied the replacement", func() bool { return w.hosts[behind].group.State().Node(3).Evicting })
	w.isolate(behind, true)
	w.run(2 * w.times.Guard)

	delete(w.hosts, 3)
	w.host(3).generation = w.state().Node(3).Generation
	w.open(3)
	w.restarted()
	w.voters(5)
	w.run(time.Second) // node 3 applies its promotion
	g := w.hosts[1].group
	g.enter(func() { g.rn.TransferLeader(3) })
	w.until(time.Second, "the new machine leads", func() bool { return w.leader() == 3 })

	w.isolate(behind, false)
	w.sameState()
}

// TestLateProposalOfOldMachine checks that the old machine cannot start by a command that the leader accepts
// while the replacement is in flight.
func TestLateProposalOfOldMachine(t *testing.T) {
	w := clusterWorld(t, 42, 3)
	w.replaceThird()
	late, err := proto.Marshal(&metapb.Proposal{Origin: 3, Session: 9, Number: 1, Floor: 1, Command: start(3)})
	if err != nil {
		t.Fatal(err)
	}
	g := w.hosts[1].group
	g.enter(func() { g.receivePropose(3, &metapb.Propose{Proposal: late}) })
	w.run(time.Second)
	if node := w.state().Node(3); !node.Awaited() {
		t.Errorf("the old machine has started as process %d, in generation %d", node.Incarnation, node.Generation)
	}
}
