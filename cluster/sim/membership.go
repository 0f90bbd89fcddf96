package sim

import (
	"errors"
	"fmt"
	"time"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// membership adds and removes machines while clients work. A new machine joins through any member, may become
// a voter, serves clients and may receive data. Later it is removed, whether it is up or down. None of this
// may disturb the clients.
//
//	outside --Join--> member --start--> serves --Leave--> leaving --> gone
//	          |  ^                                          it keeps running for a while,
//	          +--+ no answer: repeat                        unaware of its removal
type membership struct {
	s       *Sim
	joining *machine                              // the machine that is trying to join, or nil
	newest  *meta.State                           // newest state that was seen
	coming  map[placement.LinkID]placement.NodeID // in that state, the node that is receiving a copy of each link
}

// mostJoins limits how many machines join in a run.
const mostJoins = 4

// one starts at most one change of membership, chosen at random: a new machine joins, or a machine that joined
// earlier is removed. If the argument "over" is true, no machine joins.
func (n *membership) one(over bool) {
	rng := n.s.faults.rng
	n.look()
	var guests []*machine
	for _, m := range n.s.machines[n.s.cfg.Machines:] {
		if !m.leaving {
			guests = append(guests, m)
		}
	}
	switch {
	case len(guests) > 0 && rng.IntN(2) == 0:
		n.remove(guests[rng.IntN(len(guests))])
	case n.joining == nil && !over && len(n.s.machines) < n.s.cfg.Machines+mostJoins:
		n.s.report.Counts.Joins++
		n.joining = newMachine(n.s, placement.NodeID(len(n.s.machines)+1))
		n.s.faults.atBegin(n.joining)
		n.join()
	}
}

// join asks a random member to admit the machine n.joining, and repeats the request until it succeeds. A request
// that gets no answer is repeated too, because its outcome is unknown.
func (n *membership) join() {
	s, m := n.s, n.joining
	via := s.reachAny(s.faults.rng)
	if via == nil {
		s.e.after(s.scaled(200*time.Millisecond), nil, nil, n.join)
		return
	}
	name, over := fmt.Sprintf("m%d", m.id), false
	s.tracef("operator: %d joins through %d", m.id, via.id)
	ended := func(a cluster.JoinAnswer, err error) {
		if over {
			return
		}
		over = true
		if err == nil {
			err = cluster.SaveMembership(cluster.Env{FS: m.node.attach(&life{})}, nil, a)
		}
		s.tracef("operator: %d joins through %d: %v", m.id, via.id, err)
		switch {
		case err != nil:
			s.e.after(s.scaled(200*time.Millisecond), nil, nil, n.join)
		case a.Node != m.id:
			s.failf("machine %d has joined as node %d", m.id, a.Node)
		default:
			n.joining = nil
			s.machines = append(s.machines, m)
			s.e.after(between(m.rng, 0, s.scaled(300*time.Millisecond)), nil, nil, m.start)
		}
	}
	request := cluster.JoinRequest{Name: name, Addresses: []string{name}, Release: change.Release, Times: uint32(1000 * s.cfg.Scale)}
	via.proc.(*fullNode).node.AddMember(request, ended)
	via.kick()
	s.e.after(s.scaled(4*time.Second), nil, nil, func() { ended(cluster.JoinAnswer{}, errors.New("no answer")) })
}

// remove asks a member to remove a machine, or to drain it first if it holds data.
func (n *membership) remove(m *machine) {
	if via := n.s.reachAny(n.s.faults.rng); via != nil {
		if len(via.proc.state().PartsOf(m.id)) > 0 {
			n.drain(via, m, true)
			return
		}
		n.s.report.Counts.Leaves++
		n.s.command(via, meta.Command(&metapb.Leave{Name: fmt.Sprintf("m%d", m.id)}))
	}
}

// watch periodically looks for machines that have been removed from the cluster. Such a machine keeps running
// for a while, because it is not notified of its removal.
func (n *membership) watch() {
	n.look()
	n.s.e.after(n.s.scaled(100*time.Millisecond), nil, nil, n.watch)
}

func (n *membership) look() {
	s := n.s
	st := s.state()
	if st == nil || n.newest != nil && st.Index() < n.newest.Index() {
		return // all machines with a newer state are down
	}
	n.newest = st
	n.count(st)
	s.upkeep.look(st)
	for _, m := range s.machines {
		if len(m.more) > 0 {
			n.unplug(m, st)
		}
	}
	for _, m := range s.machines[s.cfg.Machines:] {
		srv := st.Node(m.id)
		m.member = m.member || srv != nil
		m.leaving = m.member && (srv == nil || srv.Leaving)
		if m.leaving && srv == nil && !m.gone {
			m.gone = true
			s.tracef("operator: %d has been removed", m.id)
			s.e.after(s.faults.long(), nil, nil, func() { m.end("nobody needs it", 0, 5*time.Millisecond) })
		}
	}
}

// out reports whether a machine has been removed or is leaving.
func (n *membership) out(m *machine) bool {
	n.look()
	return m.leaving
}

// settled reports whether no machine is joining or leaving.
func (n *membership) settled() bool {
	if n.joining != nil {
		return false
	}
	for _, m := range n.s.machines[n.s.cfg.Machines:] {
		if m.leaving && (!m.gone || m.alive()) {
			return false
		}
	}
	return true
}

// members returns the machines that have not been removed.
func (s *Sim) members() (out []*machine) {
	for _, m := range s.machines {
		if !m.gone {
			out = append(out, m)
		}
	}
	return out
}
