package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestSlowNodeRests checks that a node which two nodes report as slow loses its lease for a while, leaves
// its links and returns, and that this does not happen in case of doubt.
func TestSlowNodeRests(t *testing.T) {
	type voice struct{ by, on placement.NodeID }
	for _, c := range []struct {
		name   string
		voices []voice // 9 is the victim, 8 its predecessor on the ring, 7 another
		early  bool
		alone  bool // no other node has its data
		rests  bool
		late   []voice // during the notice
	}{
		{"two reports", []voice{{8, 9}, {9, 9}}, false, false, true, nil},
		{"one report, repeated", []voice{{8, 9}, {8, 9}}, false, false, false, nil},
		{"another is slow too", []voice{{8, 9}, {9, 9}, {7, 7}}, false, false, false, nil},
		{"another becomes slow too", []voice{{8, 9}, {9, 9}}, false, false, false, []voice{{7, 7}}},
		{"too soon after the last, or an election", []voice{{8, 9}, {9, 9}}, true, false, false, nil},
		{"no other node has all its data", []voice{{8, 9}, {9, 9}}, false, true, false, nil},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			w := clusterWorld(t, 17, 4)
			w.must(1, diskOf("a", 1, "mirror"))
			w.leaseOracle()
			lead := w.leader()
			victim := lead%4 + 1
			names := map[placement.NodeID]placement.NodeID{9: victim, 8: (victim+2)%4 + 1, 7: victim%4 + 1}
			if c.alone {
				s := w.state()
				for _, l := range s.LinksOf(victim) {
					m, _ := s.MemberOf(l, victim)
					w.must(lead, meta.Command(&metapb.Rejoined{Gmap: l.GMap, Position: l.Position, Ver: s.Link(l).Ver, Member: uint32(1 - m)}))
				}
			}
			g := w.hosts[lead].group
			if !c.early {
				g.leader.slow.next = w.hosts[lead].Now()
			}
			voters := len(w.state().Conf().Voters)
			say := func() {
				for _, v := range c.voices {
					by, on := names[v.by], names[v.on]
					for _, l := range w.state().Links() {
						from, ok := w.state().MemberOf(l, by)
						about, ok2 := w.state().MemberOf(l, on)
						if ok && ok2 {
							w.hosts[by].group.ComplainSlow(l, w.state().Link(l).Ver, from, about)
						}
					}
				}
			}
			out := func() bool {
				for _, l := range w.state().LinksOf(victim) {
					if m, _ := w.state().MemberOf(l, victim); w.state().Link(l).InSync.Has(m) {
						return false
					}
				}
				return true
			}
			say()
			w.run(restNotice*w.times.Lease - time.Second)
			for id, h := range w.hosts {
				if told := h.group.RestsSoon(); told != (id == victim && (c.rests || c.late != nil)) || !h.serving() {
					t.Fatalf("node %d has notice: %t; it serves: %t", id, told, h.serving())
				}
			}
			c.voices = append(c.voices, c.late...)
			say()
			w.run(5 * time.Second)
			if told := w.hosts[victim].group.RestsSoon(); told != c.rests {
				t.Errorf("the rest is still announced: %t", told)
			}
			if out() != c.rests {
				t.Fatalf("the node is out: %t", out())
			}
			if !c.rests {
				return
			}
			if !slices.ContainsFunc(w.state().Events(), func(e *meta.Event) bool { return strings.Contains(e.Text, "far slower than the others") }) {
				t.Error("no event says why")
			}
			for range 10 {
				w.run(5 * time.Second)
				if w.hosts[victim].serving() {
					t.Fatal("the node has a lease")
				}
			}
			g.leader.slow.until = w.hosts[lead].Now() + time.Second // shortens the rest
			w.until(5*time.Second, "the node has a lease again", func() bool { return w.hosts[victim].serving() })
			say() // the node is as slow as before
			w.run(5 * time.Second)
			if !w.hosts[victim].serving() || w.hosts[victim].group.RestsSoon() || len(w.state().Conf().Voters) != voters {
				t.Error("the node must rest again at once, or has lost its vote")
			}
		})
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
	if _, err := w.propose(other, rejoined(l, ver, 1)); !errors.Is(err, meta.ErrNotYet) {
		t.Errorf("without a lease: %v", err)
	}
	w.begin(victim)
	w.leased()
	ver = w.state().Link(l).Ver
	if _, err := w.propose(other, rejoined(l, ver, 1)); err != nil {
		t.Errorf("with one: %v", err)
	}
}

// TestSlowAndFencedRests checks that a node rests if its drive is so slow that it stays fenced out of a link
// and only the node itself can report that.
func TestSlowAndFencedRests(t *testing.T) {
	for _, c := range []struct {
		name         string
		itself, rest bool
	}{{"calls itself slow", true, true}, {"says nothing", false, false}} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			w := clusterWorld(t, 17, 4)
			w.must(1, diskOf("a", 1, "mirror"))
			lead := w.leader()
			victim := lead%4 + 1
			g := w.hosts[lead].group
			g.leader.slow.next = w.hosts[lead].Now()
			var follows, leads placement.LinkID // links of the victim
			for _, l := range w.state().LinksOf(victim) {
				if m, _ := w.state().MemberOf(l, victim); m == 0 {
					leads = l
				} else {
					follows = l
				}
			}
			m, _ := w.state().MemberOf(follows, victim)
			g.enter(func() {
				g.propose(meta.Command(&metapb.Reconfigure{Links: []*metapb.LinkChange{{Gmap: follows.GMap, Position: follows.Position,
					Ver: w.state().Link(follows).Ver, InSync: uint32(placement.MembersOf(2).Without(m)), Head: uint32(1 - m), Reason: "test"}}}),
					func(*meta.State, error) {})
			})
			rested := func() bool {
				return slices.ContainsFunc(w.state().Events(), func(e *meta.Event) bool { return strings.Contains(e.Text, "far slower than the others") })
			}
			for at := time.Duration(0); at < 2*slowWindow*w.times.Complain; at += time.Second {
				if c.itself {
					self, _ := w.state().MemberOf(leads, victim)
					w.hosts[victim].group.ComplainSlow(leads, w.state().Link(leads).Ver, self, self)
				}
				w.run(time.Second)
				if rested() && at < slowWindow*w.times.Complain/2 {
					t.Fatalf("the node rests after %v", at)
				}
			}
			if rested() != c.rest {
				t.Errorf("the node rests: %t", rested())
			}
		})
	}
}

// TestAloneOnASlowDisk checks that a single node blames its drive, and not the voters, when a proposal times
// out.
func TestAloneOnASlowDisk(t *testing.T) {
	w := clusterWorld(t, 41, 1)
	w.hosts[1].slow = time.Minute
	w.run(10 * time.Millisecond) // lets a write in flight complete
	_, err := w.propose(1, disk("a", 1))
	if !errors.Is(err, meta.ErrNoQuorum) || !errors.Is(err, meta.ErrSlow) || strings.Contains(err.Error(), "voters") {
		t.Error(err)
	}
	if s := w.hosts[1].group.Status(); s.Writing < time.Second {
		t.Errorf("the oldest log write has taken only %v", s.Writing)
	}
}
