package consensus

import (
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// slowness is what a leader knows of servers that are far slower than the others
// (docs/protocol.md, Exclusion). A mirrored write takes as long as its slower copy, so
// one slow disk slows all hosts down. Such a server rests: it gets no lease for a
// while, and so leaves its links in the usual way (R6). Then it may come back, and
// copies what it missed. It is told a little earlier, with its leases, so that it can send
// hosts that have no other path to another server.
//
// Redundancy is lower for that time, so there are strict conditions. Two servers call
// it slow, of those that replicate to it and itself. No other server is called slow,
// because then the load is the reason. All its links have another member that is alive,
// in sync and complete. And no server has had to rest lately.
type slowness struct {
	complaints []meta.Complaint
	warned     placement.NodeID // it is to rest at next
	resting    placement.NodeID
	until      time.Duration
	next       time.Duration                // no server has to rest before that
	times      map[placement.NodeID]int     // each time it rests longer
	out        map[linkMember]time.Duration // members that live and are not in sync, and since when
}

// linkMember is a member that is out of a link.
type linkMember struct {
	link   placement.LinkID
	member placement.Member
}

// addComplaint stores a complaint, and replaces an older one by the same server about
// the same server.
func (s *slowness) addComplaint(c meta.Complaint) {
	s.complaints = slices.DeleteFunc(s.complaints, func(o meta.Complaint) bool { return o.By == c.By && o.On == c.On })
	if len(s.complaints) < maxComplaints {
		s.complaints = append(s.complaints, c)
	}
}

// slowNode returns the one server that two others, or another and itself, call slow;
// 0 if there is none.
func (s *slowness) slowNode() placement.NodeID {
	voices := 0
	for _, c := range s.complaints {
		if c.On != s.complaints[0].On {
			return 0
		}
		voices++ // addComplaint keeps one of each
	}
	if voices < 2 {
		return 0
	}
	return s.complaints[0].On
}

// isCalledSlow reports whether one server calls another slow.
func (s *slowness) isCalledSlow(by, on placement.NodeID) bool {
	return slices.ContainsFunc(s.complaints, func(c meta.Complaint) bool { return c.By == by && c.On == on })
}

// complainForSilentHeads adds complaints that the heads of links can't make. A disk
// that is slow enough seems to stand still at times: its server is fenced and stays out
// of sync, and then no other member can tell how slow it is. So if a server calls
// itself slow and has long been out of a link, the head of that link counts as calling
// it slow too.
func (g *Group) complainForSilentHeads() {
	s, now := &g.leader.slow, g.now()
	out := map[linkMember]time.Duration{}
	for _, id := range g.view.Links() {
		l := g.view.LinkInfo(id)
		for m, srv := range l.Members() {
			if l.InSync.Has(m) || !g.live(srv) {
				continue
			}
			key := linkMember{id, m}
			since, known := s.out[key]
			if !known {
				since = now
			}
			out[key] = since
			if head := l.Nodes[l.Head]; now-since >= slowWindow*g.cfg.Times.Complain && g.live(head) && s.isCalledSlow(srv, srv) {
				s.addComplaint(meta.Complaint{Link: id, Ver: l.Ver, From: l.Head, About: m, By: head, On: srv, At: now})
			}
		}
	}
	s.out = out
}

// rests reports whether a server gets no lease because it is slow.
func (g *Group) rests(id placement.NodeID) bool {
	s := &g.leader.slow
	return s.resting == id && id != 0 && g.now() < s.until
}

// slowWindow is how many times Times.Complain a word of slowness counts; as long as
// it is true it is said again sooner.
const slowWindow = 8

// restNotice is how many times Times.Lease a server is told ahead that it has to rest. Its
// slow commands have to end, and Linux waits up to 3 s before it logs in again.
const restNotice = 4

// RestsSoon reports whether this server's latest lease came with the notice that it has to
// rest. It does not block.
func (g *Group) RestsSoon() bool { return g.restsSoon.Load() }

// tickSlow gives a slow server notice, and then lets it rest. A new leader does not know when that was last
// done, and waits.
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

// beginRest lets the server rest whose notice is over, unless that has become unsafe or
// others are called slow by now.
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
	g.cfg.Log.Warn("a node is far slower than the others: it gets no lease for a while", "server", id, "for", rest)
}
