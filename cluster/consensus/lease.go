package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/placement"
)

// A node needs a lease to admit writes, to serve reads, and to acknowledge a write alone (R5 of the
// protocol).
//
//	node                               leader                        quorum
//	t0: Renew ------------------------> collects for Times.Collect
//	                                    ReadIndex, begun now -------> still the leader?
//	                                    grants at g <---------------- yes, at index i
//	    <----------------------- Grant  treats it as expired at g + Guard
//	valid until t0 + Lease,
//	once i is applied (M15)
//
// Since t0 precedes g, the lease always ends for its holder before it ends for the leader. The quorum round
// prevents a deposed leader from granting leases. The round proves that any later leader was elected after the
// round began. Such a leader waits for Times.Guard after its election before it treats any lease as expired. See
// also the type block in leader.go.

// ownLease is this node's side of its lease.
type ownLease struct {
	incarnation uint64 // of this process; 0 until Serve is called
	released    bool   // the node requests no more leases
	gaveUp      bool   // GiveUp has taken effect, so the leader may be told
	setBack     bool   // Config.SetBack has returned true
	renewed     time.Duration
	asked       bool             // this process has requested a lease, so the field "renewed" is valid
	lead        placement.NodeID // the leader when retryPending last ran
	until       time.Duration    // end of the lease in effect; 0 if there is none
	end         times.Timer      // fires at until, so that the expiry is reported before the next tick
	granted     time.Duration    // end of the latest grant, which takes effect when index is applied
	index       uint64
	recent      []grantSeen // the grants that may not have expired yet
	lapsed      bool        // the lease has expired, so the links need new versions before the next one takes effect
	reopening   bool
	offset      time.Duration // wall clock minus monotonic clock
	jumped      time.Duration // when a clock jump was last reported; 0 if never
}

// grantSeen is the end of a grant, and the index of the leader's last entry when it made that grant.
type grantSeen struct {
	end      time.Duration
	appended uint64
}

// Appended returns an index that covers what a leader appended to the log more than a lease ago: each such entry has at most
// that index, or will never be committed. It returns math.MaxUint64 if all of this node's grants have expired.
func (g *Group) Appended() (index uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	index, now := math.MaxUint64, g.now()
	for _, x := range g.lease.recent {
		if now < x.end {
			index = min(index, x.appended)
		}
	}
	return index
}

// Serve begins to request leases for this process. incarnation is the number that the Start command has
// assigned to it.
func (g *Group) Serve(incarnation uint64) {
	g.enter(func() {
		g.lease.incarnation, g.lease.released = incarnation, false
		g.renew()
	})
}

// GiveUp returns the lease and hands over the raft leadership, so that the other nodes need not wait for
// timeouts. The caller must have stopped serving. Only a new process can get a lease again.
func (g *Group) GiveUp() {
	g.enter(func() {
		if g.lease.released {
			return
		}
		g.lease.released = true
		g.dropLease()
		g.later(func() { g.enter(g.announceRelease) }) // the links serve other nodes until OnLease has returned (R6)
	})
}

func (g *Group) announceRelease() {
	if !g.lease.released {
		return // Serve has been called meanwhile
	}
	g.lease.gaveUp, g.lease.renewed = true, g.now()
	g.sendRelease()
	g.handOver()
}

func (g *Group) sendRelease() {
	g.deliver(g.leaderID(), &metapb.Message{Kind: &metapb.Message_Release{Release: &metapb.Release{Incarnation: g.lease.incarnation}}})
}

// tickLease renews the lease, and drops it if it has run out or a clock has jumped.
func (g *Group) tickLease() {
	l := &g.lease
	off := g.wallOffset()
	if (off - l.offset).Abs() > g.cfg.Times.Renewal {
		// One clock has jumped against the other, so the monotonic clock may have missed some time.
		g.cfg.Log.Warn("a clock of this node jumped; the node stops serving disks for a moment", "by", off-l.offset)
		g.reportClockJump(off - l.offset)
		g.dropLease()
	}
	l.offset = off
	g.endLease()
	if l.released && l.gaveUp && g.now()-l.renewed >= g.cfg.Times.Renewal {
		l.renewed = g.now()
		g.sendRelease() // the last one may have been lost, or there was no leader
	}
	if !l.asked || g.now()-l.renewed >= g.cfg.Times.Renewal {
		g.renew()
	}
}

// reportClockJump records a clock jump in the event log, at a limited rate.
func (g *Group) reportClockJump(by time.Duration) {
	l := &g.lease
	if l.incarnation == 0 || l.jumped != 0 && g.now()-l.jumped < g.cfg.Times.Replace/5 {
		return
	}
	l.jumped = g.now()
	g.proposeEvent(change.ClockJumped,
		fmt.Sprintf("a clock of node %s jumped by %v: the node stops serving disks for a moment; check which program sets the time on that node",
			g.view.NameOf(g.cfg.Self), by.Round(time.Millisecond)))
}

func (g *Group) endLease() {
	if l := &g.lease; l.until > 0 && g.now() >= l.until {
		g.dropLease()
	}
}

// wallOffset returns the wall clock minus the monotonic clock. It may drift slowly. The process may pause between its readings of
// the two clocks, which must not look like a jump. Of all offsets that fit the readings, the result is the closest to the last one.
func (g *Group) wallOffset() time.Duration {
	if g.cfg.Wall == nil {
		return 0
	}
	before := g.now()
	wall := time.Duration(g.cfg.Wall().UnixNano())
	return min(max(g.lease.offset, wall-g.now()), wall-before)
}

// renew asks the leader for a lease that begins now.
func (g *Group) renew() {
	l := &g.lease
	lead := g.leaderID()
	if l.incarnation == 0 || l.released || lead == 0 {
		return
	}
	if g.writeAge() >= 2*g.cfg.Times.Lease { // a node must not renew its lease while the drive of its log is stalled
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
	if f := g.cfg.Observed; f != nil {
		m.Observed = f()
	}
	g.deliver(lead, &metapb.Message{Kind: &metapb.Message_Renew{Renew: m}})
}

// receiveGrant accepts a lease, which takes effect once the index of its quorum round is applied.
func (g *Group) receiveGrant(from placement.NodeID, m *metapb.Grant) {
	l := &g.lease
	sent := time.Duration(m.SentNs)
	end := sent + cmp.Or(time.Duration(m.LeaseNs), g.cfg.Times.Lease) // the leader decides, because this node's time scale may be outdated
	if m.Incarnation != l.incarnation || l.released || sent > l.renewed || end <= l.granted {
		return
	}
	l.granted, l.index = end, m.Index
	l.recent = append(slices.DeleteFunc(l.recent, func(x grantSeen) bool { return x.end <= sent }), grantSeen{end, m.Appended})
	if f := g.cfg.OnLive; f != nil && len(m.Live) > 0 {
		g.later(func() { f(convert[placement.NodeID](m.Live), m.Better) })
	}
	g.leaseApplied()
}

// leaseApplied puts the latest grant into effect if the watchers are given its index first (M15). If the previous lease has
// expired, the node's links must get new versions first (R5, M16).
func (g *Group) leaseApplied() {
	l := &g.lease
	if g.checkSuperseded() {
		return
	}
	if l.granted <= l.until || l.granted <= g.now() || l.index > g.lastNotified.Index() || g.view.Node(g.cfg.Self).Incarnation != l.incarnation {
		return
	}
	if l.until > 0 && g.now() >= l.until {
		granted := l.granted
		g.dropLease() // the old lease ran out before this grant arrived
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

// checkSuperseded reports whether the node has been started elsewhere, reverted with its memory, or removed from the cluster. If so,
// it ends the lease permanently.
func (g *Group) checkSuperseded() bool {
	l := &g.lease
	l.setBack = l.setBack || g.cfg.SetBack != nil && g.cfg.SetBack(g.view)
	if node := g.view.Node(g.cfg.Self); l.incarnation == 0 || node != nil && node.Incarnation <= l.incarnation && !l.setBack {
		return false
	}
	if !l.released {
		g.cfg.Log.Error("this process stops serving disks, because the node was started elsewhere, reverted to a snapshot, or removed from the cluster",
			"process", l.incarnation)
		l.released = true
		g.dropLease()
	}
	return true
}

// reopen proposes new versions for this node's links after its lease has expired.
func (g *Group) reopen() {
	l := &g.lease
	if l.reopening {
		return
	}
	l.reopening = true
	cmd := meta.Command(&metapb.Reopen{Node: uint32(g.cfg.Self), Incarnation: l.incarnation})
	g.propose(cmd, func(_ *meta.State, err error) {
		g.enter(func() {
			l.reopening = false
			if err != nil {
				g.cfg.Log.Info("cannot put this node's copies of the data back into service", "error", err)
				return // the next grant tries again
			}
			l.lapsed = false
			g.leaseApplied()
		})
	})
}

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
