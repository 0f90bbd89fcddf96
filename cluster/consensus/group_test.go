package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// leased waits until every running node has a lease.
func (w *world) leased() {
	w.t.Helper()
	w.until(10*time.Second, "all have leases", func() bool {
		for _, h := range w.hosts {
			if h.group == nil {
				continue
			}
			if !h.leased() {
				return false
			}
		}
		return true
	})
}

// clusterWorld returns a world with a cluster of n data nodes.
func clusterWorld(t testing.TB, seed uint64, n int) *world {
	w := newWorld(t, seed)
	w.bootstrap()
	for id := 2; id <= n; id++ {
		w.join(placement.NodeID(id), metapb.NodeKind_DATA)
	}
	w.voters(votersFor(n))
	w.leased()
	return w
}

func (w *world) isolate(id placement.NodeID, on bool) {
	for other := placement.NodeID(1); other <= 16; other++ {
		w.cut[[2]placement.NodeID{id, other}] = on
		w.cut[[2]placement.NodeID{other, id}] = on
	}
}

// state returns the newest state of any node.
func (w *world) state() *meta.State {
	var best *meta.State
	for _, h := range w.hosts {
		if h.group == nil {
			continue
		}
		if s := h.group.State(); best == nil || s.Index() > best.Index() {
			best = s
		}
	}
	return best
}

// TestVotersGrow checks that the voters grow from one to three and five, and shrink when a node leaves.
func TestVotersGrow(t *testing.T) {
	w := newWorld(t, 3)
	w.bootstrap()
	w.join(2, metapb.NodeKind_DATA)
	w.run(3 * time.Second)
	w.voters(1)
	w.join(3, metapb.NodeKind_WITNESS)
	w.voters(3)
	w.join(4, metapb.NodeKind_DATA)
	w.run(3 * time.Second)
	w.voters(3)
	w.join(5, metapb.NodeKind_DATA)
	w.voters(5)
	w.leased()
	w.must(1, leave("n5"))
	w.hosts[5].group.GiveUp()
	w.voters(3)
	w.until(5*time.Second, "node 5 is gone", func() bool { return w.state().Node(5) == nil })
	w.crash(5)
	w.must(4, disk("a", 1))
	w.run(2 * time.Second)
	delete(w.hosts, 5)
	w.sameState()
	for _, e := range w.state().Events() {
		if e.Time.Year() < 2027 {
			t.Errorf("event %+v", e)
		}
	}
}

// TestDeadVoterIsReplaced checks that a learner replaces a dead voter after Times.Replace, and that the
// cluster then survives another failure.
func TestDeadVoterIsReplaced(t *testing.T) {
	testenv.CI(t)
	testenv.NoRace(t)
	w := clusterWorld(t, 4, 4)
	conf := w.state().Conf()
	dead := conf.Voters[1]
	spare := conf.Learners[0]
	w.crash(dead)
	w.run(w.times.Replace - 5*time.Second)
	if !slices.Contains(w.state().Conf().Voters, dead) {
		t.Fatal("the voter was replaced too early")
	}
	w.run(15 * time.Second)
	conf = w.state().Conf()
	if slices.Contains(conf.Voters, dead) || !slices.Contains(conf.Voters, spare) || len(conf.Voters) != 3 {
		t.Fatalf("voters %v", conf.Voters)
	}
	lead := w.leader()
	w.crash(lead)
	w.until(5*time.Second, "a leader after the second death", func() bool { l := w.leader(); return l != 0 && l != lead })
	w.must(spare, disk("a", 1))
	// Both nodes return and take part again.
	for _, id := range []placement.NodeID{dead, lead} {
		w.open(id)
		w.begin(id)
	}
	w.leased()
	w.run(2 * time.Second)
	w.sameState()
}

// TestFarBehindFollower checks that a follower receives a snapshot in pieces over a network that loses every
// fifth message.
func TestFarBehindFollower(t *testing.T) {
	testenv.CI(t)
	testenv.NoRace(t)
	w := clusterWorld(t, 5, 3)
	victim := w.leader()%3 + 1
	other := victim%3 + 1
	w.crash(victim)
	var d meta.ID
	for i := range 3 {
		s := w.must(other, disk(fmt.Sprintf("d%d", i), byte(i+1)))
		d = s.Disk(fmt.Sprintf("d%d", i)).ID
		big := make([]byte, disks.MaxReservation)
		w.must(other, meta.Command(&metapb.SwapReservation{Disk: d[:], Value: big}))
	}
	for i := range 300 {
		big := make([]byte, 60<<10)
		w.must(other, meta.Command(&metapb.SwapReservation{Disk: d[:], Version: uint64(i + 1), Value: big}))
	}
	lead := w.hosts[w.leader()].group
	if first, _ := lead.storage.FirstIndex(); first < 50 {
		t.Fatalf("the leader still has the log from %d: the test shows nothing", first)
	}
	kept := 0
	first, _ := lead.storage.FirstIndex()
	last, _ := lead.storage.LastIndex()
	entries, _ := lead.storage.Entries(first, last+1, 1<<40)
	for _, e := range entries {
		kept += len(e.GetData())
	}
	if most := keepBytes + 8<<20; kept > most {
		t.Errorf("%d bytes of entries in memory, more than %d", kept, most)
	}
	w.loss = 0.2
	flips := 0
	w.seen = func(_, to placement.NodeID, body []byte) { // corrupts the data of a piece, which remains a valid message
		if at := len(body) / 2; to == victim && flips < 3 && len(body) > pieceBytes && body[at] == 0 {
			flips++
			body[at] = 1
		}
	}
	h := w.open(victim)
	w.until(60*time.Second, "the victim has everything", func() bool { return h.group.State().Reservation(d).Version == 301 })
	w.loss, w.seen = 0, nil
	w.begin(victim)
	w.leased()
	w.sameState()
	if flips == 0 {
		t.Error("no piece was damaged: the test shows less than it says")
	}
	// The snapshot is durable.
	w.crash(victim)
	h = w.open(victim)
	if got := h.group.State().Reservation(d).Version; got != 301 {
		t.Fatalf("after a crash the victim knows version %d", got)
	}
	w.begin(victim)
	w.run(time.Second)
	w.sameState()
}

// TestLostDirectory checks that a node whose directory was emptied or restored receives the state again and
// becomes a useful voter.
func TestLostDirectory(t *testing.T) {
	for name, restore := range map[string]func(old *vfs.Memory) *vfs.Memory{
		"emptied":  func(*vfs.Memory) *vfs.Memory { return vfs.NewMemory(256 << 20) },
		"set back": func(old *vfs.Memory) *vfs.Memory { return old },
	} {
		t.Run(name, func(t *testing.T) {
			w := clusterWorld(t, 15, 3)
			id := w.leader()%3 + 1
			w.crash(id)
			old := w.hosts[id].fs.Crash(1)
			w.open(id)
			w.must(id, disk("a", 1))
			w.run(time.Second)
			w.crash(id)
			w.hosts[id].fs = restore(old)
			h := w.open(id)
			w.until(30*time.Second, "the node has the state again", func() bool { return h.group.State().Disk("a") != nil })
			w.run(time.Second)
			w.begin(id)
			w.leased()
			w.voters(3)
			w.must(id, disk("b", 2))
			w.run(time.Second)
			w.sameState()
			if !slices.ContainsFunc(w.state().Events(), func(e *change.Event) bool { return strings.Contains(e.Text, "was lost or set back") }) {
				t.Error("no event reports the loss")
			}
			// The cluster now survives the loss of another node.
			w.crash(w.leader()%3 + 1)
			w.must(w.leader(), disk("c", 3))
		})
	}
}

// TestLostDirectoryOfOlderLeader checks that a node with a lost directory fails with advice if the leader is
// too old to repair it.
func TestLostDirectoryOfOlderLeader(t *testing.T) {
	testenv.NoRace(t)
	w := clusterWorld(t, 16, 3)
	id := w.leader()%3 + 1
	w.run(time.Second)
	w.crash(id)
	w.hosts[id].fs = vfs.NewMemory(256 << 20)
	h := w.open(id)
	w.mute = func(from placement.NodeID, m *metapb.Message) bool { return from == id && m.GetForgot() != nil }
	w.until(time.Minute, "the group fails", func() bool { return h.group.Err() != nil })
	if err := h.group.Err(); !errors.Is(err, change.ErrOld) || !strings.Contains(phrase.HintOf(err), "upgrade") {
		t.Fatal(err)
	}
}

// TestNoQuorum checks that an isolated node fails requests in time, with an error that names the node.
func TestNoQuorum(t *testing.T) {
	w := clusterWorld(t, 6, 3)
	for _, id := range []placement.NodeID{w.leader(), w.leader()%3 + 1} {
		w.isolate(id, true)
		for _, what := range []string{"propose", "read"} {
			began := w.now
			var err error
			done := false
			g := w.hosts[id].group
			f := func(_ *meta.State, e error) { err, done = e, true }
			if what == "read" {
				g.ReadIndexAsync(f)
			} else {
				g.ProposeAsync(disk("x", 200), f)
			}
			w.until(w.times.Lease+2*w.times.Tick, "an answer", func() bool { return done })
			var e *change.Error
			if !errors.As(err, &e) || e.Kind != change.ErrNoQuorum || !strings.Contains(e.Error(), fmt.Sprintf("n%d", id)) || e.Hint() == "" {
				t.Fatalf("%s at node %d: %v", what, id, err)
			}
			if took := w.now - began; took >= w.times.Lease {
				t.Errorf("%s: an answer after %v", what, took)
			}
		}
		w.isolate(id, false)
		w.leased()
	}
	w.run(2 * time.Second)
	w.sameState()
}

// TestProposalsTakeEffectOnce checks that every acknowledged proposal takes effect exactly once, although
// messages are lost or resent and leaders die.
func TestProposalsTakeEffectOnce(t *testing.T) {
	testenv.NoRace(t)
	for seed := range uint64(4) {
		w := clusterWorld(t, 100+seed, 3)
		d := w.must(1, disk("a", 1)).Disk("a").ID
		w.loss = 0.1
		// The network is so slow that proposals are resent although the first attempt arrives.
		w.delay = func() time.Duration { return time.Duration(w.rnd.Int64N(int64(300 * time.Millisecond))) }
		acked, open := 0, 0
		for i := range 60 {
			id := placement.NodeID(i%3 + 1)
			if w.hosts[id].group == nil {
				w.open(id)
				w.begin(id)
			}
			if i%20 == 10 {
				victim := w.leader()
				if victim != 0 && victim != id {
					w.crash(victim)
				}
			}
			var done bool
			var err error
			w.hosts[id].group.ProposeAsync(meta.Command(&metapb.BumpVVer{Disk: d[:]}), func(_ *meta.State, e error) { done, err = true, e })
			w.until(10*time.Second, "an answer", func() bool { return done })
			if err == nil {
				acked++
			} else {
				open++
			}
		}
		w.loss = 0
		w.delay = func() time.Duration { return time.Millisecond }
		for id := placement.NodeID(1); id <= 3; id++ {
			if w.hosts[id].group == nil {
				w.open(id)
				w.begin(id)
			}
		}
		w.run(3 * time.Second)
		w.sameState()
		if got := int(w.state().DiskByID(d).Resets); got < acked || got > acked+open {
			t.Errorf("seed %d: %d took effect, %d were acknowledged and %d left open", seed, got, acked, open)
		}
		if acked < 20 {
			t.Errorf("seed %d: only %d of 60 were acknowledged: the test shows little", seed, acked)
		}
	}
}

// TestExclusionByTime checks that a node leaves its links about Guard after it dies, and immediately if it
// gives up its lease or is reported dead.
func TestExclusionByTime(t *testing.T) {
	for _, c := range []struct {
		name     string
		how      func(*world, placement.NodeID)
		from, to time.Duration
	}{
		{"dies", func(w *world, id placement.NodeID) { w.crash(id) }, 1500 * time.Millisecond, 2600 * time.Millisecond},
		{"gives up", func(w *world, id placement.NodeID) {
			w.hosts[id].group.GiveUp()
			w.run(10 * time.Millisecond)
			w.crash(id)
		}, 0, 120 * time.Millisecond},
		{"gives up unheard", func(w *world, id placement.NodeID) {
			w.isolate(id, true)
			w.hosts[id].group.GiveUp()
			w.run(time.Second)
			w.isolate(id, false)
		}, time.Second, 1500 * time.Millisecond},
		{"reported", func(w *world, id placement.NodeID) {
			inc := w.hosts[id].incarnation
			w.crash(id)
			w.hosts[id%4+1].group.ReportDead(id, inc)
		}, 0, 120 * time.Millisecond},
		{"reported leader", func(w *world, id placement.NodeID) {
			inc := w.hosts[id].incarnation
			w.crash(id)
			w.hosts[id%4+1].group.ReportDead(id, inc)
		}, 0, 250 * time.Millisecond},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "_"), func(t *testing.T) {
			w := clusterWorld(t, 7, 4)
			w.must(1, diskOf("a", 1, "mirror"))
			w.run(200 * time.Millisecond) // lets all nodes apply it
			victim := w.leader()
			if c.name != "reported leader" {
				victim = victim%4 + 1
			}
			began := w.now
			c.how(w, victim)
			in := func() int {
				s, n := w.state(), 0
				for _, l := range s.LinksOf(victim) {
					if m, _ := s.MemberOf(l, victim); s.Link(l).InSync.Has(m) {
						n++
					}
				}
				return n
			}
			w.until(10*time.Second, "the node is out of its links", func() bool { return in() == 0 })
			if took := w.now - began; took < c.from || took > c.to {
				t.Errorf("it took %v, want %v to %v", took, c.from, c.to)
			}
			if s := w.state(); s.Node(victim).Down.IsZero() {
				t.Error("the node is not recorded as down")
			}
			// The node returns out of sync, and serves nothing until it has rejoined.
			if w.hosts[victim].group != nil {
				w.crash(victim)
			}
			w.open(victim)
			w.begin(victim)
			w.until(5*time.Second, "the node is up", func() bool { return w.state().Node(victim).Down.IsZero() })
			if in() != 0 {
				t.Error("a restart put the node in sync")
			}
		})
	}
}

// TestLapseReopensLinks checks that the links in which a node is still in sync have new versions when the node regains
// its lease (R5, M16).
func TestLapseReopensLinks(t *testing.T) {
	w := clusterWorld(t, 8, 3)
	w.must(1, diskOf("a", 1, "stripe")) // the only copy is never excluded
	id := w.leader()%3 + 1
	h := w.hosts[id]
	l := w.state().LinksOf(id)[0]
	before := w.state().Link(l)
	w.isolate(id, true)
	w.until(3*time.Second, "the lease ends", func() bool { return !h.leased() })
	w.run(3 * time.Second)
	if got := w.state().Link(l); got != before {
		t.Errorf("%v, before %v: the link must wait for its only copy", got, before)
	}
	w.isolate(id, false)
	w.until(3*time.Second, "the node has a lease again", h.leased)
	if got := h.applied.Link(l); got.Ver <= before.Ver {
		t.Errorf("a lease after a lapse, and the link still has version %d (R5)", got.Ver)
	}
}

// TestLateReference checks that the leader refuses a reference whose time is too far from its own clock, in
// either direction.
func TestLateReference(t *testing.T) {
	testenv.PastLoss(t)
	w := newWorld(t, 1)
	w.bootstrap()
	g := w.hosts[1].group
	for leases, want := range map[int64]error{0: change.ErrNotFound, -2: change.ErrStale, 2: change.ErrStale} { // this cluster has no such disk
		c := meta.Command(&metapb.AddReference{Disk: make([]byte, 16), Reference: (&disks.Reference{End: 1}).Encode()})
		c.UnixMs = g.unixMs() + leases*g.cfg.Times.Lease.Milliseconds()
		if _, err := w.propose(1, c); !errors.Is(err, want) {
			t.Errorf("made %d leases from now: %v, want %v", leases, err, want)
		}
	}
}

// BenchmarkTick measures the work that the leader of four idle nodes does 20 times a second.
func BenchmarkTick(b *testing.B) {
	w := clusterWorld(b, 1, 4)
	w.must(1, diskOf("a", 1, "mirror"))
	w.must(1, diskOf("b", 2, "mirror3"))
	w.run(10 * time.Second)
	g := w.hosts[w.leader()].group
	g.timer.Stop()
	b.ReportAllocs()
	for b.Loop() {
		g.enter(g.tickLeader)
	}
}
