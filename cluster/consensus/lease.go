package consensus

import (
	"fmt"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

// The lease (docs/protocol.md, Leases): a server admits writes, serves reads and acknowledges
// alone only under one (R5).
//
//	server                             leader                        quorum
//	t0: Renew ------------------------> collects for Times.Collect
//	                                    ReadIndex, begun now -------> still the leader?
//	                                    grants at g <---------------- yes, at index i
//	    <----------------------- Grant  takes it for ended at g + Guard
//	valid until t0 + Lease,
//	once i is applied (M15)
//
// t0 is before g, so where the lease is held it always ends first. The quorum
// round keeps a deposed leader from granting: whoever was elected later was
// elected after the round, and excludes nobody by time before Guard has passed
// since. A server whose lease is about to be used against it gets none meanwhile
// (leader.go, block).

// ownLease is this server's side of its lease.
type ownLease struct {
	incarnation uint64 // of this process; 0: it asks for no lease yet
	released    bool   // it asks for none any more
	gaveUp      bool   // because it was told to
	renewed     time.Duration
	asked       bool             // renewed is set
	lead        placement.NodeID // who led when retryPending last looked
	until       time.Duration    // what counts; 0: none
	end         times.Timer      // of until: a lapse is told at once, not at the next tick
	granted     time.Duration    // until, as far as it was granted; it counts when index is applied
	index       uint64
	lapsed      bool // links need new versions before a lease counts again
	reopening   bool
	offset      time.Duration // calendar against clock
	jumped      time.Duration // when it was last said that they jumped; 0: never
}

// Serve begins to ask for leases, as the process with that incarnation, which the
// command Start has returned.
func (g *Group) Serve(incarnation uint64) {
	g.enter(func() {
		g.lease.incarnation, g.lease.released = incarnation, false
		g.renew()
	})
}

// GiveUp gives the lease back and hands over raft's lead, so that the others need not
// wait until the lease ends. The caller must have stopped serving. Only a new process
// can get a lease again.
func (g *Group) GiveUp() {
	g.enter(func() {
		if g.lease.released {
			return
		}
		g.lease.released, g.lease.gaveUp, g.lease.renewed = true, true, g.now()
		g.dropLease()
		g.sendRelease()
		g.handOver()
	})
}

func (g *Group) sendRelease() {
	g.deliver(g.leaderID(), &metapb.Message{Kind: &metapb.Message_Release{Release: &metapb.Release{Incarnation: g.lease.incarnation}}})
}

// tickLease renews and watches the lease.
func (g *Group) tickLease() {
	l := &g.lease
	off := g.wallOffset()
	if (off - l.offset).Abs() > g.cfg.Times.Renewal {
		// A jump of one clock against the other: one of them has lost time.
		g.cfg.Log.Warn("a clock jumped; the lease is dropped", "by", off-l.offset)
		g.reportClockJump(off - l.offset)
		g.dropLease()
	}
	l.offset = off
	g.endLease()
	if l.released && l.gaveUp && g.now()-l.renewed >= g.cfg.Times.Renewal {
		l.renewed = g.now()
		g.sendRelease() // the first may have got lost, or nobody led
	}
	if !l.asked || g.now()-l.renewed >= g.cfg.Times.Renewal {
		g.renew()
	}
}

// reportClockJump writes a jump of the clock into the event log, but not each jump of a
// clock that jumps all the time.
func (g *Group) reportClockJump(by time.Duration) {
	l := &g.lease
	if l.incarnation == 0 || l.jumped != 0 && g.now()-l.jumped < g.cfg.Times.Replace/5 {
		return
	}
	l.jumped = g.now()
	g.proposeEvent(meta.ClockJumped, fmt.Sprintf("a clock of node %s jumped by %v: the node stops serving disks for a moment; check what sets its time",
		g.view.NameOf(g.cfg.Self), by.Round(time.Millisecond)))
}

// endLease ends the lease if it is over.
func (g *Group) endLease() {
	if l := &g.lease; l.until > 0 && g.now() >= l.until {
		g.dropLease()
	}
}

// wallOffset is the calendar against the clock; it may drift slowly.
func (g *Group) wallOffset() time.Duration {
	if g.cfg.Wall == nil {
		return 0
	}
	return time.Duration(g.cfg.Wall().UnixNano()) - g.now()
}

// renew asks the leader for a lease that begins now.
func (g *Group) renew() {
	l := &g.lease
	lead := g.leaderID()
	if l.incarnation == 0 || l.released || lead == 0 {
		return
	}
	if h := g.cfg.Healthy; h != nil && !h() || g.writeAge() >= 2*g.cfg.Times.Lease { // or the disk of the log stands still
		return
	}
	l.renewed, l.asked = g.now(), true
	m := &metapb.Renew{SentNs: int64(l.renewed), Incarnation: l.incarnation, Applied: g.view.Index()}
	if f := g.cfg.Unreached; f != nil {
		m.Unreached = convert[uint32](f())
	}
	if f := g.cfg.Held; f != nil {
		m.Held = f()
	}
	g.deliver(lead, &metapb.Message{Kind: &metapb.Message_Renew{Renew: m}})
}

// receiveGrant takes a lease, to count once the index of its quorum round is
// applied.
func (g *Group) receiveGrant(from placement.NodeID, m *metapb.Grant) {
	l := &g.lease
	sent := time.Duration(m.SentNs)
	if m.Incarnation != l.incarnation || l.released || sent > l.renewed || sent+g.cfg.Times.Lease <= l.granted {
		return
	}
	l.granted, l.index = sent+g.cfg.Times.Lease, m.Index
	g.restsSoon.Store(m.RestsSoon)
	if f := g.cfg.OnLive; f != nil && len(m.Live) > 0 {
		g.later(func() { f(convert[placement.NodeID](m.Live), m.Better) })
	}
	g.leaseApplied()
}

// leaseApplied lets the latest grant count if its index is applied (M15), and
// after a lapse only under new versions of the links (R5, M16).
func (g *Group) leaseApplied() {
	l := &g.lease
	if srv := g.view.Node(g.cfg.Self); l.incarnation > 0 && (srv == nil || srv.Incarnation > l.incarnation) {
		g.superseded()
		return
	}
	if l.granted <= l.until || l.granted <= g.now() || l.index > g.view.Index() || g.view.Node(g.cfg.Self).Incarnation != l.incarnation {
		return
	}
	if l.until > 0 && g.now() >= l.until {
		granted := l.granted
		g.dropLease() // it had ended before this one came
		l.granted = granted
	}
	if l.lapsed {
		g.reopen()
		return
	}
	l.until = l.granted
	if l.end != nil {
		l.end.Stop()
	}
	l.end = g.cfg.Clock.AfterFunc(l.until-g.now(), func() { g.enter(g.endLease) })
	g.reportLease(l.until, l.index)
}

// superseded ends the lease for good: another process has taken this server's place, or
// the server is no longer a member.
func (g *Group) superseded() {
	if g.lease.released {
		return
	}
	g.cfg.Log.Error("this process has lost its place: the node was started elsewhere, or is no member any more", "process", g.lease.incarnation)
	g.lease.released = true
	g.dropLease()
}

// reopen proposes new versions for the links of this server after its lease lapsed.
func (g *Group) reopen() {
	l := &g.lease
	if l.reopening {
		return
	}
	l.reopening = true
	cmd := meta.Command(&metapb.Reopen{Server: uint32(g.cfg.Self), Incarnation: l.incarnation})
	g.propose(cmd, func(_ *meta.State, err error) {
		g.enter(func() {
			l.reopening = false
			if err != nil {
				g.cfg.Log.Info("the links could not be reopened", "error", err)
				return // the next grant tries again
			}
			l.lapsed = false
			g.leaseApplied()
		})
	})
}

// dropLease ends the lease at once.
func (g *Group) dropLease() {
	l := &g.lease
	l.granted = 0
	if l.until == 0 {
		return
	}
	l.until, l.lapsed = 0, true
	l.end.Stop()
	g.reportLease(0, 0)
}

func (g *Group) reportLease(until time.Duration, index uint64) {
	if f := g.cfg.OnLease; f != nil {
		g.later(func() { f(until, index) })
	}
}
