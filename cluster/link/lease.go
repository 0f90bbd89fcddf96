package link

import "time"

// lease is this member's view of the node's lease.
type lease struct {
	until   time.Duration // expiry time; 0 if there is no lease
	applied uint64        // last applied raft index
	live    bool          // the lease has taken effect, and leaseEnded has not handled its end yet
	next    struct {      // a grant that waits until the node has applied its raft index
		until time.Duration
		index uint64
	}
}

// leased reports whether the lease is in effect at now (R5).
func (m *Machine) leased(now time.Duration) bool {
	return now < m.grant.until || m.broken(FaultNoLease) || m.broken(FaultSoloNoLease) && m.alone()
}

// granted handles a lease grant. If the previous lease has expired, Step has already handled the expiry.
//
// A grant takes effect only when the node has applied the raft log up to index, and waits in lease.next until
// then. If an unexpired grant is already waiting there, the newer grant is ignored. Otherwise a node that
// applies the log slowly might never get a lease, because each grant would be replaced before it took effect.
func (m *Machine) granted(until time.Duration, index uint64, now time.Duration) {
	g := &m.grant
	switch {
	case until == 0:
		g.until, g.next.until, g.next.index = 0, 0, 0
		m.leaseEnded()
	case index <= g.applied || m.broken(FaultLeaseEarly):
		g.until = max(g.until, until)
	case now >= g.next.until:
		g.next.until, g.next.index = until, index
	}
	m.checkLeaseStart(now)
}

// applied records the applied raft index and activates a grant that was waiting for it.
func (m *Machine) applied(index uint64, now time.Duration) {
	g := &m.grant
	g.applied = max(g.applied, index)
	if g.next.until > 0 && g.next.index <= g.applied {
		g.until = max(g.until, g.next.until)
		g.next.until, g.next.index = 0, 0
	}
	m.checkLeaseStart(now)
}

// checkLeaseStart handles a lease that has just taken effect. If this member is the only one in sync, it may open
// the link. If its previous lease had expired, it proposes a new link version. If it is out of sync, it asks to rejoin.
func (m *Machine) checkLeaseStart(now time.Duration) {
	if m.grant.live || !m.leased(now) {
		return
	}
	m.grant.live = true
	m.tryOpen(now)
	m.reopen()
	if m.state == Out {
		m.rejoin()
	}
}

// checkLapse stops this member from serving if its lease has expired.
func (m *Machine) checkLapse(now time.Duration) {
	if m.grant.live && now >= m.grant.until {
		m.leaseEnded()
	}
}

// leaseEnded treats the end of a lease as a restart (R5). Records that are not yet durable on every member
// stay in doubt. They are committed or discarded when the link opens with its next version (R10).
func (m *Machine) leaseEnded() {
	if !m.grant.live {
		return
	}
	m.grant.live, m.grant.until = false, 0
	if !m.broken(FaultLapseNoRestart|FaultNoLease) && !(m.broken(FaultSoloNoLease) && m.alone()) {
		m.closeFor(CauseLapsed)
	}
}

// reopen proposes a new link version if this member has a lease again, after the expiry of the previous lease
// made it Closed.
func (m *Machine) reopen() {
	if m.state == Closed && m.cause == CauseLapsed && m.grant.live {
		m.propose(ProposeReopen, m.o.Self)
	}
}
