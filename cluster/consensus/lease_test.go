package consensus

import (
	"errors"
	"os"
	"strconv"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

// trouble injects faults into a world of n nodes for d: partitions, isolation, crashes, slow and lossy
// networks, and unhealthy nodes.
func (w *world) trouble(n int, d time.Duration) {
	end := w.now + d
	for w.now < end {
		id := placement.NodeID(w.rnd.IntN(n) + 1)
		other := placement.NodeID(w.rnd.IntN(n) + 1)
		h := w.hosts[id]
		switch w.rnd.IntN(12) {
		case 0, 1:
			if lead := w.leader(); lead != 0 && w.rnd.IntN(2) == 0 {
				id = lead
			}
			w.isolate(id, true)
			w.run(time.Duration(w.rnd.Int64N(int64(6 * time.Second))))
			w.isolate(id, false)
		case 2, 3:
			w.cut[[2]placement.NodeID{id, other}] = true
		case 4:
			clear(w.cut)
		case 5:
			if h.group != nil {
				w.crash(id)
			}
		case 6, 7, 8:
			for id := placement.NodeID(1); int(id) <= n; id++ {
				if h := w.hosts[id]; h.group == nil {
					w.open(id)
				}
			}
		case 9:
			w.loss = []float64{0, 0, 0.05, 0.3}[w.rnd.IntN(4)]
		case 10:
			most := []time.Duration{400 * time.Microsecond, 10 * time.Millisecond, 80 * time.Millisecond, 700 * time.Millisecond}[w.rnd.IntN(4)]
			w.delay = func() time.Duration { return 50*time.Microsecond + time.Duration(w.rnd.Int64N(int64(most))) }
		case 11:
			h.slow = 5*time.Second - h.slow // stalls the log's drive, or ends that
		}
		w.run(time.Duration(w.rnd.Int64N(int64(1500 * time.Millisecond))))
		w.restarted()
	}
	clear(w.cut)
	w.loss = 0
	w.delay = func() time.Duration {
		return 50*time.Microsecond + time.Duration(w.rnd.Int64N(int64(400*time.Microsecond)))
	}
	for id := placement.NodeID(1); int(id) <= n; id++ {
		h := w.hosts[id]
		h.slow = 0
		if h.group == nil {
			w.open(id)
		}
	}
	w.restarted()
}

// restarted makes each new process request an incarnation.
func (w *world) restarted() {
	for id := placement.NodeID(1); int(id) <= 16; id++ {
		if h := w.hosts[id]; h != nil && h.group != nil && h.incarnation == 0 && !h.starting {
			h.starting = true
			h.begin()
		}
	}
}

// begin requests an incarnation until it gets one.
func (h *host) begin() {
	p, g := h.process, h.group
	g.ProposeAsync(start(int(h.id)), func(s *meta.State, err error) {
		switch {
		case h.process != p:
		case err != nil:
			h.w.after(10*time.Millisecond, func() {
				if h.process == p {
					h.begin()
				}
			})
		default:
			h.incarnation = s.Node(h.id).Incarnation
			g.Serve(h.incarnation)
		}
	})
}

// serving reports whether a node believes that it has a lease.
func (h *host) serving() bool {
	if h.group == nil || h.applied == nil {
		return false
	}
	return h.leased()
}

// leaseOracle checks that no node acts on an old configuration while another may act on a new one. As soon as
// any node applies a configuration that excludes node X, X must have applied it too or hold no lease.
func (w *world) leaseOracle() {
	seen := map[placement.LinkID]uint64{}
	old := w.check
	w.check = func() {
		if old != nil {
			old()
		}
		newest := w.state()
		if newest == nil {
			return
		}
		for _, l := range newest.Links() {
			c := newest.Link(l)
			if seen[l] == c.Ver {
				continue
			}
			seen[l] = c.Ver
			for m, id := range newest.LinkNodes(l) {
				if c.InSync.Has(placement.Member(m)) {
					continue
				}
				h := w.hosts[id]
				if !h.serving() {
					continue
				}
				mine := h.applied.LinkInfo(l)
				if mine.Ver < c.Ver && (mine.InSync &^ mine.Fenced).Has(placement.Member(m)) {
					w.t.Fatalf("at %v: link %v v%d continues without node %d, which serves it under v%d until %v (now %v)\n%s",
						w.now, l, c.Ver, id, mine.Ver, h.until, h.Now(), w.describe())
				}
			}
		}
	}
}

// TestLeaseEndsBeforeExclusion checks that no node is excluded while it may serve, under random faults and
// with clocks that drift by one percent. After the faults, all nodes must have a lease and the same state.
func TestLeaseEndsBeforeExclusion(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	seeds := uint64(8)
	if testing.Short() {
		seeds = 3
	}
	if n, err := strconv.Atoi(os.Getenv("PETAL_SEEDS")); err == nil {
		seeds = uint64(n)
	}
	excluded, lapses := 0, 0
	for seed := range seeds {
		w := newWorld(t, 1000+seed)
		w.drift = func(id placement.NodeID) float64 { return []float64{0.99, 1.01, 1, 1.01, 0.99}[(uint64(id)+seed)%5] }
		w.bootstrap()
		n := 3 + int(seed%3)
		for id := 2; id <= n; id++ {
			w.join(placement.NodeID(id), 0)
		}
		w.voters(votersFor(n))
		w.leased()
		w.must(1, diskOf("a", 1, "mirror"))
		w.must(1, diskOf("b", 2, "mirror3"))
		w.leaseOracle()
		w.monotone()
		w.rejoin()
		w.trouble(n, 40*time.Second)
		w.leased()
		w.until(10*time.Second, "all nodes are up", func() bool {
			for _, v := range w.state().Nodes() {
				if !v.Down.IsZero() {
					return false
				}
			}
			return true
		})
		w.run(time.Second)
		w.sameState()
		for _, e := range w.state().Events() {
			if e.Kind == "link" {
				excluded++
			}
		}
		for _, h := range w.hosts {
			lapses += h.lapses
			if err := h.group.Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if excluded < int(seeds) || lapses < int(seeds) {
		t.Errorf("%d exclusions and %d lapses in %d worlds: the test shows little", excluded, lapses, seeds)
	}
}

// TestGrantWaitsForExclusion checks that a new process, which requests its first lease while its exclusion is
// in flight, gets no lease that is valid from before the exclusion.
func TestGrantWaitsForExclusion(t *testing.T) {
	w := clusterWorld(t, 9, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	w.leaseOracle()
	lead := w.leader()
	id := lead%3 + 1
	w.crash(id)
	w.run(1500 * time.Millisecond)
	h := w.open(id)
	s := w.must(id, start(int(id)))
	g := w.hosts[lead].group
	w.until(3*time.Second, "the exclusion is in flight", func() bool { return g.leader.busy })
	// The node's drive becomes slow, so the exclusion commits without it.
	h.slow = time.Second
	h.group.Serve(s.Node(id).Incarnation)
	granted := false
	w.until(5*time.Second, "the node has a lease", func() bool { granted = h.serving(); return granted })
	w.run(3 * time.Second)
	for _, l := range w.state().LinksOf(id) {
		if m, _ := w.state().MemberOf(l, id); w.state().Link(l).InSync.Has(m) {
			t.Fatalf("%v: it was not excluded: the test shows nothing", l)
		}
	}
}

// TestOldProcessGetsNoLease checks that the leader ignores renewals from a process that has ended or been
// superseded.
func TestOldProcessGetsNoLease(t *testing.T) {
	w := clusterWorld(t, 11, 3)
	lead := w.leader()
	id := lead%3 + 1
	g := w.hosts[lead].group
	inc := w.hosts[id].incarnation
	w.crash(id)
	renew := func(incarnation uint64) time.Duration {
		was := g.leader.granted[id]
		g.enter(func() { g.receiveRenew(id, &metapb.Renew{SentNs: 1, Incarnation: incarnation}) })
		w.run(200 * time.Millisecond)
		return g.leader.granted[id] - was
	}
	if renew(inc) == 0 {
		t.Error("the latest process gets no lease")
	}
	if !g.live(id) {
		t.Error("the node has a lease but is not live")
	}
	w.must(lead, start(int(id)))
	inc++
	if g.live(id) {
		t.Error("a new process is live through its predecessor's lease")
	}
	if renew(inc) == 0 || !g.live(id) {
		t.Error("the next process gets no lease")
	}
	if renew(inc-1) != 0 || renew(inc+1) != 0 {
		t.Error("a process other than the latest gets a lease")
	}
	g.ReportDead(id, inc)
	if renew(inc) != 0 {
		t.Error("a process that has ended gets a lease")
	}
}

// TestFencing checks that a head's complaint fences the member, and that the member is excluded when it
// confirms or its lease expires.
func TestFencing(t *testing.T) {
	for _, confirms := range []bool{true, false} {
		w := clusterWorld(t, 13, 3)
		w.must(1, diskOf("a", 1, "mirror"))
		w.leaseOracle()
		l := placement.LinkID{GMap: 1, Position: 0}
		members := w.state().LinkNodes(l)
		head, other := w.hosts[members[0]], w.hosts[members[1]]
		stop := false
		var complain func()
		complain = func() {
			head.group.Complain(l, w.state().Link(l).Ver, 0, 1)
			if !stop {
				w.after(time.Second, complain)
			}
		}
		complain()
		w.until(time.Second, "the node is fenced", func() bool { return other.applied.LinkInfo(l).Fenced == 2 })
		if c := w.state().Link(l); c.InSync != 3 || c.Ver != 1 {
			t.Fatalf("%+v before it has stopped", c)
		}
		began := w.now
		if confirms {
			w.must(members[1], meta.Command(&metapb.FenceConfirm{Gmap: 1, Position: 0, Ver: 1, Member: 1}))
		} else {
			w.run(3 * time.Second)
			if c := w.state().Link(l); c.InSync != 3 {
				t.Fatalf("%+v: excluded with a lease and without its confirmation", c)
			}
			w.isolate(members[1], true)
			began = w.now
		}
		w.until(4*time.Second, "the node is excluded", func() bool { return w.state().Link(l).InSync == 1 })
		stop = true
		took := w.now - began
		if confirms && took > 100*time.Millisecond || !confirms && (took < 1800*time.Millisecond || took > 3*time.Second) {
			t.Errorf("confirms %v: it took %v", confirms, took)
		}
		if i := w.state().LinkInfo(l); i.Fenced != 0 || i.Head != 0 {
			t.Errorf("%+v", i)
		}
		for _, id := range w.state().LinksOf(members[1]) {
			if confirms && id != l && w.state().Link(id).InSync != 3 {
				t.Errorf("%v: %+v: another link was touched", id, w.state().Link(id))
			}
		}
	}
}

// TestOnlyTheLeaderReconfigures checks that only the leader may exclude members, and that the leader decides
// which leases have expired, whatever a command claims.
func TestOnlyTheLeaderReconfigures(t *testing.T) {
	w := clusterWorld(t, 14, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	s := w.state()
	l := s.Links()[0]
	other := w.leader()%3 + 1
	if _, err := w.propose(other, reconfigure(s, l, 1, 0)); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("a follower takes a member out: %v", err)
	}
	d := s.Disk("a")
	all := []uint32{1, 2, 3}
	if _, err := w.propose(other, meta.Command(&metapb.CompleteBarrier{Disk: d.ID[:], Vver: d.VVer, Over: all})); !errors.Is(err, change.ErrNotYet) {
		t.Errorf("a barrier is complete without answers: %v", err)
	}
	force := &metapb.ForceLink{Gmap: l.GMap, Position: l.Position, Member: 1, AcceptLoss: true, Over: all}
	victim := s.LinkNodes(l)[1]
	w.crash(victim)
	w.until(5*time.Second, "the node is excluded", func() bool { return w.state().Link(l).InSync == 1 })
	other = w.leader()
	if _, err := w.propose(other, meta.Command(force)); !errors.Is(err, change.ErrInUse) {
		t.Errorf("a link is forced while its only good member lives: %v", err)
	}
	// The other member dies too, so the third node can force the link.
	w.open(victim)
	w.begin(victim)
	w.leased()
	good := s.LinkNodes(l)[0]
	w.crash(good)
	w.run(4 * time.Second)
	other = good%3 + 1
	before := w.state().Link(l)
	if _, err := w.propose(other, meta.Command(force)); err != nil {
		t.Fatalf("the link is not forced: %v", err)
	}
	if c := w.state().Link(l); c.InSync != 2 || c.Ver <= before.Ver {
		t.Errorf("%+v", c)
	}
}

// TestLeaseCountsFromItsRequest checks that a delayed grant is valid from the time of its request.
func TestLeaseCountsFromItsRequest(t *testing.T) {
	w := clusterWorld(t, 10, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	w.leaseOracle()
	lead := w.leader()
	id := lead%3 + 1
	h := w.hosts[id]
	fast := w.delay
	w.delay = func() time.Duration { return 400 * time.Millisecond }
	w.run(time.Second)
	until := h.until
	w.until(3*time.Second, "another grant arrives", func() bool { return h.until != until })
	// The request and the grant each took 400 ms.
	if left := h.until - h.Now(); left > w.times.Lease-800*time.Millisecond {
		t.Errorf("%v of the lease are left on arrival", left)
	}
	w.isolate(id, true)
	w.delay = fast
	w.until(10*time.Second, "the node is excluded", func() bool {
		l := w.state().LinksOf(id)[0]
		m, _ := w.state().MemberOf(l, id)
		return !w.state().Link(l).InSync.Has(m)
	})
}

// rejoin makes members that are out of sync rejoin from time to time, as replicas would.
func (w *world) rejoin() {
	w.after(time.Duration(w.rnd.Int64N(int64(3*time.Second))), func() {
		w.rejoin()
		for id := placement.NodeID(1); int(id) <= 16; id++ {
			h := w.hosts[id]
			if h == nil || !h.serving() {
				continue
			}
			for _, l := range h.applied.LinksOf(id) {
				m, _ := h.applied.MemberOf(l, id)
				c := h.applied.Link(l)
				head := h.applied.LinkNodes(l)[c.Head]
				if hh := w.hosts[head]; c.InSync.Has(m) || !hh.serving() || hh.applied.Link(l) != c {
					continue
				}
				w.hosts[head].group.ProposeAsync(rejoined(l, c.Ver, m), func(*meta.State, error) {})
			}
		}
	})
}

// monotone checks that no node's state goes backwards, and that states with the same index are equal on all
// nodes.
func (w *world) monotone() {
	last := map[placement.NodeID][2]uint64{}
	known := map[uint64]string{}
	old := w.check
	w.check = func() {
		if old != nil {
			old()
		}
		for id := placement.NodeID(1); int(id) <= 16; id++ {
			h := w.hosts[id]
			if h == nil || h.group == nil {
				continue
			}
			s := h.group.State()
			was := last[id]
			if was[0] == uint64(h.process) && was[1] == s.Index() {
				continue
			}
			if was[0] == uint64(h.process) && s.Index() < was[1] {
				w.t.Fatalf("node %d went from state %d to %d", id, was[1], s.Index())
			}
			last[id] = [2]uint64{uint64(h.process), s.Index()}
			sum := encoded(s)
			if k, ok := known[s.Index()]; ok && k != sum {
				w.t.Fatalf("state %d is not the same everywhere:\n%q\n%q", s.Index(), k, sum)
			}
			known[s.Index()] = sum
		}
	}
}

// TestNewProcessIsNotMissedAtOnce checks that a node which starts long after the election has Times.Guard to
// get its first lease before it is recorded as down.
func TestNewProcessIsNotMissedAtOnce(t *testing.T) {
	w := clusterWorld(t, 13, 3)
	lead := w.leader()
	id := lead%3 + 1
	g := w.hosts[lead].group
	w.crash(id)
	w.until(10*time.Second, "the node is down", func() bool { return !g.State().Node(id).Down.IsZero() })
	g.enter(func() { delete(g.leader.granted, id) }) // as if it had never had one
	w.must(lead, start(int(id)))
	isUp := marshalled(t, &metapb.Proposal{Number: 1, Command: meta.Command(&metapb.Reconfigure{Up: []uint32{uint32(id)}})})
	up, _, err := g.view.ApplyEntry(g.view.Term(), g.view.Index(), isUp)
	if err != nil {
		t.Fatal(err)
	}
	began := g.now()
	g.enter(func() { g.view = up })
	w.until(10*time.Second, "the node is down again", func() bool { return !g.State().Node(id).Down.IsZero() || !g.view.Node(id).Down.IsZero() })
	if took := g.now() - began; took < g.cfg.Times.Guard {
		t.Errorf("a process that has just started is down after %v", took)
	}
}
