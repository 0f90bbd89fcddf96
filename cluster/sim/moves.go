package sim

import (
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Data that moves while clients work and all else goes wrong: machines are drained
// and take data again, get their share when they join, and lose what they have to
// others when they are off for long.

// replaceAfter is how long a machine has to be off, with the default times, until its
// data lies elsewhere.
const replaceAfter = 5 * time.Minute

// lostMore is how much longer it is off at most.
const lostMore = time.Minute

// drainSome drains some machine, or ends that.
func (n *membership) drainSome() {
	s := n.s
	via, m := s.reachAny(s.faults.rng), s.machines[s.faults.rng.IntN(len(s.machines))]
	if via == nil {
		return
	}
	if srv := via.proc.state().Node(m.id); srv != nil {
		n.drain(via, m, !srv.Draining)
	}
}

// drain has a machine's data move to the others, if as many stay as the disk needs, or
// ends that.
func (n *membership) drain(via, m *machine, on bool) {
	s := n.s
	st := via.proc.state()
	srv := st.Node(m.id)
	staying := 0
	for _, v := range st.DataNodes() {
		if !v.Draining && v.ID != m.id {
			staying++
		}
	}
	if srv == nil || srv.Leaving || srv.Draining == on || on && staying < s.scheme.Width() {
		return
	}
	s.report.Counts.Drains++
	s.command(via, meta.Command(&metapb.Drain{Name: srv.Name, Off: !on}))
}

// balance switches off, or on again, that data moves only to spread it.
func (n *membership) balance() {
	if via := n.s.reachAny(n.s.faults.rng); via != nil {
		n.s.report.Counts.Balances++
		n.s.command(via, meta.Command(&metapb.Rebalance{Off: via.proc.state().Rebalances()}))
	}
}

// lose switches a machine off for so long that the others replace it.
func (n *membership) lose() {
	s := n.s
	s.report.Counts.Losses++
	m := s.faults.target()
	off := s.scaled(replaceAfter + between(s.faults.rng, 0, lostMore))
	s.tracef("faults: %d is lost for %v", m.id, off)
	m.powerOff("for long")
	m.lostUntil = s.e.now + off
	s.faults.later(off, m.start)
}

// letDataMove ends what would keep data where it should not stay: it sets the calendars
// right, and allows data to move for balance. Drained machines stay drained.
func (n *membership) letDataMove() {
	s := n.s
	for _, m := range s.machines {
		m.clock.wall = epoch.Add(m.clock.on)
	}
	s.until(10*time.Second, func() bool {
		via := s.reachAny(s.faults.rng)
		if via == nil || via.proc.state().Rebalances() {
			return via != nil
		}
		s.command(via, meta.Command(&metapb.Rebalance{}))
		return false
	})
}

// count notes who is getting a copy.
func (n *membership) count(st *meta.State) {
	was := n.coming
	n.coming = map[placement.LinkID]placement.NodeID{}
	for _, id := range st.Links() {
		l := st.LinkInfo(id)
		for m, srv := range l.Members() {
			if l.Coming.Has(m) {
				if n.coming[id] = srv; was[id] != srv {
					n.s.report.Counts.Moves++
				}
			}
		}
	}
}
