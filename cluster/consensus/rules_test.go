package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// TestNoGrantWhileExcluded checks R6 for a new process that requests its first lease while the other nodes
// are still writing its exclusion. A grant at that time would take effect before the process knows of the
// exclusion.
func TestNoGrantWhileExcluded(t *testing.T) {
	shown := 0
	for slow := 100 * time.Millisecond; slow < 180*time.Millisecond; slow += 20 * time.Millisecond {
		w := clusterWorld(t, 9, 3)
		w.must(1, diskOf("a", 1, "mirror"))
		w.leaseOracle()
		lead := w.leader()
		id := lead%3 + 1
		w.crash(id)
		w.run(1500 * time.Millisecond)
		h := w.open(id)
		process := w.must(id, start(int(id))).Node(id).Incarnation
		g := w.hosts[lead].group
		for _, other := range w.hosts {
			other.slow = slow
		}
		excluding := func() bool { return g.isBlocked(id) }
		w.until(3*time.Second, "the exclusion is in flight", excluding)
		h.slow = 2 * time.Second // the node learns of it late
		h.group.Serve(process)
		w.run(20 * time.Millisecond)
		if excluding() {
			shown++
			if g.leader.process[id] == process {
				t.Error("the node has a lease from before its exclusion")
			}
		}
		w.until(10*time.Second, "the node has a lease", h.serving) // leaseOracle checks the rule meanwhile
		w.run(3 * time.Second)
	}
	if shown == 0 {
		t.Error("the exclusion always completed immediately: the test shows nothing")
	}
}

// TestDeathOfAnotherProcess checks that a report of a death or of a released lease applies only to the
// process that it names (R6).
func TestDeathOfAnotherProcess(t *testing.T) {
	w := clusterWorld(t, 11, 3)
	lead := w.leader()
	id := lead%3 + 1
	g, h := w.hosts[lead].group, w.hosts[id]
	w.must(lead, start(int(id))) // the next process
	inc := h.incarnation + 1
	h.group.enter(func() { h.group.lease.incarnation, h.group.lease.released = inc, false })
	w.until(2*time.Second, "the node has a lease", func() bool { return g.live(id) })
	for _, other := range []uint64{inc - 1, inc + 1} {
		g.ReportDead(id, other)
		g.enter(func() { g.receiveRelease(id, &metapb.Release{Incarnation: other}) })
		if g.leaseExpired(id) || !g.live(id) {
			t.Errorf("process %d has ended, and process %d is treated as ended", other, inc)
		}
	}
	g.enter(func() { g.receiveRelease(id, &metapb.Release{Incarnation: inc}) })
	if !g.leaseExpired(id) || g.live(id) {
		t.Error("the process's own release is ignored")
	}
}

// TestLateGrantIsALapse checks that a grant which arrives after an unnoticed lapse takes effect only under
// new link versions (R5).
func TestLateGrantIsALapse(t *testing.T) {
	w := clusterWorld(t, 16, 3)
	w.must(2, diskOf("a", 1, "stripe"))
	lead := w.leader()
	id := lead%3 + 1
	h := w.hosts[id]
	ver := func() uint64 { return h.applied.Link(h.applied.LinksOf(id)[0]).Ver }
	before, lapses := ver(), h.lapses
	w.run(300 * time.Millisecond)
	h.group.enter(func() {
		// Simulate a machine that slept for two seconds without a tick.
		l := &h.group.lease
		l.until = h.Now() - time.Millisecond
		h.group.receiveGrant(lead, &metapb.Grant{SentNs: int64(l.renewed), Incarnation: l.incarnation, Index: h.group.view.Index()})
	})
	if h.lapses != lapses+1 || h.serving() {
		t.Fatalf("%d lapses, before %d; serving: %t", h.lapses, lapses, h.serving())
	}
	w.until(2*time.Second, "the node has a lease again", h.serving)
	if ver() <= before {
		t.Errorf("version %d, before the lapse %d", ver(), before)
	}
}

// TestNoLeaseWhileABarrierCountsOnIt checks that nodes get no lease while a barrier that assumes they have
// none is being completed (M17). A new leader that has not applied its predecessor's entries must assume that
// of no node.
func TestNoLeaseWhileABarrierCountsOnIt(t *testing.T) {
	w := clusterWorld(t, 21, 3)
	d := w.must(1, diskOf("a", 1, "mirror")).Disk("a")
	lead := w.leader()
	id := lead%3 + 1
	w.crash(id)
	w.run(3 * time.Second)
	g := w.hosts[lead].group
	p := &metapb.Proposal{Origin: uint32(lead), Session: 1, Number: 99, Command: meta.Command(&metapb.CompleteBarrier{Disk: d.ID[:]})}
	g.enter(func() {
		if over := g.expiredNodes(); len(over) != 1 || over[0] != id {
			t.Fatalf("without a lease: %v", over)
		}
		g.leader.term++
		if over := g.expiredNodes(); len(over) != 0 {
			t.Errorf("with the state of another term, %v count as expired", over)
		}
		g.leader.term--
		if _, err := g.checkProposal(p); err != nil || !g.isBlocked(id) || g.isBlocked(lead) {
			t.Errorf("while the proposal is in flight: %v, %t, %t", err, g.isBlocked(id), g.isBlocked(lead))
		}
		g.unblock(p)
		if g.isBlocked(id) {
			t.Error("the node stays blocked")
		}
	})
}

// TestNobodyIsLetInWithoutALease checks that the leader removes members without a lease from any position in
// a batch of Rejoined commands, and keeps the others.
func TestNobodyIsLetInWithoutALease(t *testing.T) {
	w := clusterWorld(t, 22, 3)
	w.must(1, diskOf("a", 1, "mirror"))
	lead := w.leader()
	id := lead%3 + 1
	w.crash(id)
	w.run(3 * time.Second)
	g := w.hosts[lead].group
	g.enter(func() {
		var dead, alive []*metapb.Rejoined
		for _, l := range g.view.Links() {
			for m, node := range g.view.LinkNodes(l) {
				c := &metapb.Rejoined{Gmap: l.GMap, Position: l.Position, Ver: g.view.Link(l).Ver, Member: uint32(m)}
				if node == id {
					dead = append(dead, c)
				} else {
					alive = append(alive, c)
				}
			}
		}
		for _, all := range [][]*metapb.Rejoined{{dead[0], alive[0], dead[1], alive[1]}, {alive[0], alive[1], dead[0]}} {
			all[0].More = all[1:]
			p := &metapb.Proposal{Command: meta.Command(all[0])}
			if _, err := g.checkProposal(p); err != nil {
				t.Fatal(err)
			}
			if c := p.Command.GetRejoined(); c != alive[0] || len(c.More) != 1 || c.More[0] != alive[1] {
				t.Errorf("%v may rejoin", c)
			}
			all[0].More = nil
		}
		if _, err := g.checkProposal(&metapb.Proposal{Command: meta.Command(dead[0])}); !errors.Is(err, change.ErrNotYet) {
			t.Errorf("only one without a lease: %v", err)
		}
	})
}

// TestClockJump checks that a jump of the wall clock drops the lease, and that the next lease takes effect
// only under new link versions.
func TestClockJump(t *testing.T) {
	w := clusterWorld(t, 16, 3)
	w.must(2, diskOf("a", 1, "stripe"))
	h := w.hosts[2]
	ver := func() uint64 { return h.applied.Link(h.applied.LinksOf(2)[0]).Ver }
	before, lapses := ver(), h.lapses
	h.pause = 400 * time.Millisecond
	w.run(time.Second)
	if h.lapses != lapses {
		t.Fatal("a pause between the readings of the two clocks costs the lease")
	}
	h.jump = 200 * time.Millisecond // small enough to be a correction
	w.run(time.Second)
	if h.lapses != lapses {
		t.Error("a small correction costs the lease")
	}
	h.jump = time.Second
	w.until(200*time.Millisecond, "the lease is dropped", func() bool { return !h.serving() })
	w.until(2*time.Second, "the node has a new lease", h.serving)
	if ver() <= before {
		t.Errorf("version %d, before %d", ver(), before)
	}
	w.until(time.Second, "an event reports the jump", func() bool {
		return slices.ContainsFunc(h.applied.Events(), func(e *change.Event) bool {
			return e.Kind == "clock" && e.Node == 2 && strings.Contains(e.Text, "jumped by 800ms")
		})
	})
}
