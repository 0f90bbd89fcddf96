package sim

import (
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// This file moves data during the workload and the other faults. Machines are drained and accept data again,
// receive their share when they join, and have their data rebuilt elsewhere when they are down for long.

// replaceAfter is how long a machine must be down before its data is rebuilt elsewhere, at the default time
// scale.
const replaceAfter = 5 * time.Minute

// lostMore is the longest time for which a lost machine stays down after replaceAfter has passed.
const lostMore = time.Minute

// drainSome starts or stops the drain of a random machine.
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

// drain starts or stops the drain of a machine. It does not start one if too few machines would remain for
// the scheme.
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

// balance toggles automatic rebalancing.
func (n *membership) balance() {
	if via := n.s.reachAny(n.s.faults.rng); via != nil {
		n.s.report.Counts.Balances++
		n.s.command(via, meta.Command(&metapb.Rebalance{Off: via.proc.state().Rebalances()}))
	}
}

// lose turns a machine off for so long that the others rebuild its data.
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

// letDataMove removes the obstacles to the planned placement: it corrects the wall clocks and turns
// rebalancing on. Drained machines stay drained.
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

// count counts the moves that have begun since the last call.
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
