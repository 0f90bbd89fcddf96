package link

import "time"

// lease is what the machine knows of the node's lease.
type lease struct {
	until   time.Duration // when it ends; 0: there is none
	applied uint64        // raft index applied
	live    bool          // the lease has begun to count, so its end is a lapse
	next    struct {      // a grant that waits for its index
		until time.Duration
		index uint64
	}
}

// leased reports whether the lease counts and has not ended (R5).
func (m *Machine) leased(now time.Duration) bool {
	return now < m.grant.until || m.broken(FaultNoLease) || m.broken(FaultSoloNoLease) && m.alone()
}

// granted takes a grant. If the lease before it has ended, Step has handled that lapse
// already. Of several grants that wait for their index the first is kept, so that a
// slow application delays the lease but never starves it.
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
	m.leaseCounts(now)
}

// applied moves the index that grants wait for.
func (m *Machine) applied(index uint64, now time.Duration) {
	g := &m.grant
	g.applied = max(g.applied, index)
	if g.next.until > 0 && g.next.index <= g.applied {
		g.until = max(g.until, g.next.until)
		g.next.until, g.next.index = 0, 0
	}
	m.leaseCounts(now)
}

// leaseCounts acts when a grant has begun to count: a member alone in sync may open,
// and a member whose lease had lapsed asks for a new ver.
func (m *Machine) leaseCounts(now time.Duration) {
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

// checkLapse closes the machine if a lease that counted has ended.
func (m *Machine) checkLapse(now time.Duration) {
	if m.grant.live && now >= m.grant.until {
		m.leaseEnded()
	}
}

// leaseEnded handles the end of a lease, which is a restart (R5). Records that are not
// yet durable everywhere are decided under a new ver, by R10.
func (m *Machine) leaseEnded() {
	if !m.grant.live {
		return
	}
	m.grant.live, m.grant.until = false, 0
	if !m.broken(FaultLapseNoRestart|FaultNoLease) && !(m.broken(FaultSoloNoLease) && m.alone()) {
		m.closeFor(CauseLapsed)
	}
}

// reopen proposes a new ver after a lapse.
func (m *Machine) reopen() {
	if m.state == Closed && m.cause == CauseLapsed && m.grant.live {
		m.propose(ProposeReopen, m.o.Self)
	}
}
