package consensus

import (
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// slowness is the leader's record of nodes that are far slower than the others (see Exclusion in the
// protocol). A mirrored write takes as long as its slowest copy, so one slow drive delays all hosts. The
// leader therefore withholds such a node's lease for a while, which is called a rest. The node is excluded
// from its links in the usual way (R6), and afterwards rejoins and copies what it missed. The leader
// announces the rest in its grants, so that the node can first redirect hosts that have no other path.
//
// A rest lowers redundancy, so all of these conditions must hold:
//
//   - Two nodes report the node as slow. One of them may be the node itself.
//   - No other node is reported as slow, which would point to overload.
//   - Each of its links has another member that is live, in sync and complete.
//   - No node has rested recently.
type slowness struct {
	complaints []meta.Complaint
	warned     placement.NodeID // the node whose rest has been announced, and begins at the time next
	resting    placement.NodeID
	until      time.Duration
	next       time.Duration                // earliest time for the next rest
	times      map[placement.NodeID]int     // number of rests so far; each is longer than the last
	out        map[linkMember]time.Duration // since when each live member has been out of sync
}

type linkMember struct {
	link   placement.LinkID
	member placement.Member
}

// addComplaint stores a complaint, replacing an older one between the same two nodes.
func (s *slowness) addComplaint(c meta.Complaint) {
	s.complaints = slices.DeleteFunc(s.complaints, func(o meta.Complaint) bool { return o.By == c.By && o.On == c.On })
	if len(s.complaints) < maxComplaints {
		s.complaints = append(s.complaints, c)
	}
}

// slowNode returns the node that at least two nodes report as slow, or 0 if there is none or another node is
// also reported.
func (s *slowness) slowNode() placement.NodeID {
	// addComplaint keeps one complaint for each pair of nodes, so two complaints come from two nodes.
	if len(s.complaints) < 2 || slices.ContainsFunc(s.complaints, func(c meta.Complaint) bool { return c.On != s.complaints[0].On }) {
		return 0
	}
	return s.complaints[0].On
}

func (s *slowness) isCalledSlow(by, on placement.NodeID) bool {
	return slices.ContainsFunc(s.complaints, func(c meta.Complaint) bool { return c.By == by && c.On == on })
}

// complainForSilentHeads adds the complaints that the heads of links cannot make. A very slow drive appears
// stalled at times. Its node is then fenced and stays out of sync, and no other member can measure its speed.
// So if a node reports itself as slow and has long been out of sync in a link, the link's head is counted as
// a second node that reports it.
func (g *Group) complainForSilentHeads() {
	s, now := &g.leader.slow, g.now()
	out := map[linkMember]time.Duration{}
	for _, id := range g.view.Links() {
		l := g.view.LinkInfo(id)
		for m, node := range l.Members() {
			if l.InSync.Has(m) || !g.live(node) {
				continue
			}
			key := linkMember{id, m}
			since, known := s.out[key]
			if !known {
				since = now
			}
			out[key] = since
			if head := l.Nodes[l.Head]; now-since >= slowWindow*g.cfg.Times.Complain && g.live(head) && s.isCalledSlow(node, node) {
				s.addComplaint(meta.Complaint{Link: id, Ver: l.Ver, From: l.Head, About: m, By: head, On: node, At: now})
			}
		}
	}
	s.out = out
}

// rests reports whether a node is denied a lease because it is slow.
func (g *Group) rests(id placement.NodeID) bool {
	s := &g.leader.slow
	return s.resting == id && id != 0 && g.now() < s.until
}

// slowWindow is how long a report of slowness stays valid, in multiples of Times.Complain. Nodes repeat it
// sooner.
const slowWindow = 8

// restNotice is how long in advance a rest is announced, in multiples of Times.Lease. The node's slow
// commands must complete, and a Linux host waits up to 3 s before it logs in again.
const restNotice = 4

// RestsSoon reports whether the leader has announced that it will withhold this node's lease, because the
// node is slow. It does not block.
func (g *Group) RestsSoon() bool { return g.restsSoon.Load() }

// tickSlow announces a rest to a slow node, and later begins it. A new leader waits first, because it does
// not know when the last rest was.
func (g *Group) tickSlow() {
	s, now, t := &g.leader.slow, g.now(), &g.cfg.Times
	s.complaints = slices.DeleteFunc(s.complaints, func(c meta.Complaint) bool { return now-c.At > slowWindow*t.Complain })
	if s.next == 0 {
		s.next = g.leader.elected + 2*t.Replace
	}
	g.complainForSilentHeads()
	switch id := s.slowNode(); {
	case now < s.next:
	case s.warned != 0:
		g.beginRest()
	case id == 0 || !g.view.Redundant(id, g.live):
	case id == g.cfg.Self:
		g.handOver() // a leader cannot withhold its own lease; the next leader can
	default:
		s.warned, s.next = id, now+restNotice*t.Lease
	}
}

// beginRest begins the announced rest, unless that has become unsafe or other nodes are reported as slow too.
func (g *Group) beginRest() {
	s, now, t := &g.leader.slow, g.now(), &g.cfg.Times
	id := s.warned
	if s.warned = 0; !g.view.Redundant(id, g.live) || slices.ContainsFunc(s.complaints, func(c meta.Complaint) bool { return c.On != id }) {
		return
	}
	if s.times == nil {
		s.times = map[placement.NodeID]int{}
	}
	rest := t.Replace / 2 << min(s.times[id], 4)
	s.times[id]++
	s.resting, s.until, s.next, s.complaints = id, now+rest, now+rest+2*t.Replace, nil
	g.cfg.Log.Warn("a node is far slower than the others, so it is temporarily taken out of service", "server", id, "for", rest)
}
