package consensus

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestSlowComplaintIsIgnored checks that a member of petal 0.2 that calls itself slow is not taken for one that has
// stopped serving.
func TestSlowComplaintIsIgnored(t *testing.T) {
	w := clusterWorld(t, 17, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	l, g := w.state().Links()[0], w.hosts[w.leader()].group
	for _, slow := range []bool{true, false} {
		c := &metapb.Complaint{Gmap: l.GMap, Position: l.Position, Ver: w.state().Link(l).Ver, From: 1, About: 1, Slow: slow}
		g.enter(func() { g.receiveComplaint(g.view.LinkNodes(l)[1], c) })
		w.run(time.Second)
		if in := w.state().Link(l).InSync.Has(1); in != slow {
			t.Errorf("only slow: %t; in sync: %t", slow, in)
		}
	}
}

// TestRemovedNodeCannotPropose checks that the leader ignores proposals from a removed node, which can still
// connect while its certificate is valid.
func TestRemovedNodeCannotPropose(t *testing.T) {
	w := clusterWorld(t, 16, 4)
	victim := w.leader()%4 + 1
	name := w.state().Node(victim).Name
	w.crash(victim)
	w.must(w.leader(), meta.Command(&metapb.Leave{Name: name}))
	w.until(20*time.Second, "the node is removed", func() bool { return w.state().Node(victim) == nil })
	g := w.hosts[w.leader()].group
	cmd := meta.Command(&metapb.CreateTarget{Name: "iqn.2026-01.example:x"})
	say := func(from placement.NodeID) {
		proposal := marshalled(t, &metapb.Proposal{Origin: uint32(from), Session: 77, Number: 1, Command: cmd})
		body, err := proto.Marshal(&metapb.Message{Kind: &metapb.Message_Propose{Propose: &metapb.Propose{Proposal: proposal}}})
		if err != nil {
			t.Fatal(err)
		}
		g.Receive(from, body)
		w.run(time.Second)
	}
	say(victim)
	if len(w.state().Targets()) != 0 {
		t.Error("a removed node's proposal was applied")
	}
	for id := placement.NodeID(1); id <= 4 && len(w.state().Targets()) == 0; id++ {
		if id != victim {
			say(id)
		}
	}
	if len(w.state().Targets()) != 1 {
		t.Error("no member's proposal was applied either: the test shows nothing")
	}
}

func marshalled(t *testing.T, m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestRejoinNeedsALease checks that a member without a lease cannot rejoin. It would be excluded again
// immediately, in an endless cycle.
func TestRejoinNeedsALease(t *testing.T) {
	w := clusterWorld(t, 15, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	l := w.state().Links()[0]
	victim, other := w.state().LinkNodes(l)[1], w.state().LinkNodes(l)[0]
	w.crash(victim)
	w.until(5*time.Second, "the node is excluded", func() bool { return w.state().Link(l).InSync == 1 })
	w.open(victim) // this process requests no lease
	ver := w.state().Link(l).Ver
	if _, err := w.propose(other, rejoined(l, ver, 1)); !errors.Is(err, change.ErrNotYet) {
		t.Errorf("without a lease: %v", err)
	}
	w.begin(victim)
	w.leased()
	ver = w.state().Link(l).Ver
	if _, err := w.propose(other, rejoined(l, ver, 1)); err != nil {
		t.Errorf("with one: %v", err)
	}
}

// TestLeaderForgetsDeletedLinks checks that the leader drops the times of a deleted placement's links, and keeps those of the
// others, because the controller would begin its waits for them again.
func TestLeaderForgetsDeletedLinks(t *testing.T) {
	w := clusterWorld(t, 18, 3)
	w.must(1, diskOf("kept", 1, "mirror"))
	s := w.must(1, diskOf("gone", 2, "stripe"))
	family, g := s.Family(s.Disk("gone").Family), w.hosts[w.leader()].group
	w.run(time.Second)
	want := map[placement.LinkID]versionSeen{}
	g.enter(func() {
		for _, id := range s.Links() {
			if g.stableSince(id); id.GMap != family.GMap {
				want[id] = g.leader.since[id]
			}
		}
	})
	w.must(1, meta.Command(&metapb.DeleteDisk{Name: "gone"}))
	for holder := range uint32(3) {
		s = w.must(1, meta.Command(&metapb.FamilyFreed{Family: uint32(family.ID), Holder: holder + 1}))
	}
	if s.GMap(family.GMap) != nil {
		t.Fatal("the placement has not been deleted")
	}
	w.run(time.Second)
	if !maps.Equal(g.leader.since, want) {
		t.Errorf("the leader has the times of %d links, want the unchanged times of %d", len(g.leader.since), len(want))
	}
}

// TestAloneOnASlowDisk checks that a single node blames its drive, and not the voters, when a proposal times
// out.
func TestAloneOnASlowDisk(t *testing.T) {
	w := clusterWorld(t, 41, 1)
	w.hosts[1].slow = time.Minute
	w.run(10 * time.Millisecond) // lets a write in flight complete
	_, err := w.propose(1, disk("a", 1))
	if !errors.Is(err, change.ErrNoQuorum) || !errors.Is(err, change.ErrSlow) || strings.Contains(err.Error(), "voters") {
		t.Error(err)
	}
	if s := w.hosts[1].group.Status(); s.Writing < time.Second {
		t.Errorf("the oldest log write has taken only %v", s.Writing)
	}
}
