package consensus

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

const maxComplaints = 4096

// Complain reports to the leader that this node has been unable to replicate to a member for Times.Complain.
// The arguments "from" and "about" are members of the link at version ver. "from" is this node's member, which is
// usually the head, and "about" is the member that it cannot reach. If the two are equal, the complaint means that
// this node's drive has failed and the node has stopped serving the link. The caller must repeat the complaint for
// as long as it is true.
func (g *Group) Complain(link placement.LinkID, ver uint64, from, about placement.Member) {
	m := &metapb.Complaint{Gmap: link.GMap, Position: link.Position, Ver: ver, From: uint32(from), About: uint32(about)}
	g.enter(func() { g.deliver(g.leaderID(), &metapb.Message{Kind: &metapb.Message_Complaint{Complaint: m}}) })
}

func (g *Group) receiveComplaint(from placement.NodeID, m *metapb.Complaint) {
	if m.Slow {
		return // only petal 0.2 sends this; a member that reports itself as slow is still serving, and must not be excluded (R6)
	}
	link := linkID(m.Gmap, m.Position)
	nodes := g.view.LinkNodes(link)
	if !g.leads() || int(m.From) >= len(nodes) || int(m.About) >= len(nodes) || nodes[m.From] != from || nodes[m.About] == 0 {
		return
	}
	c := control.Complaint{Link: link, Ver: m.Ver, From: placement.Member(m.From), About: placement.Member(m.About), By: from, On: nodes[m.About], At: g.now()}
	l := &g.leader
	l.complaints = slices.DeleteFunc(l.complaints, func(o control.Complaint) bool { return o.Link == c.Link && o.From == c.From && o.About == c.About })
	if len(l.complaints) < maxComplaints {
		l.complaints = append(l.complaints, c)
	}
}

// tickLeader runs the controller once if this node is the leader.
func (g *Group) tickLeader() {
	if !g.leads() {
		return
	}
	l := &g.leader
	now := g.now()
	for n, r := range l.rounds {
		if now-r.began > g.cfg.Times.Lease {
			delete(l.rounds, n)
		}
	}
	l.complaints = slices.DeleteFunc(l.complaints, func(c control.Complaint) bool { return now-c.At > g.cfg.Times.Complain*3/2 })
	if present, next := g.view.GMapCounts(); next-present != l.gmapsGone {
		l.gmapsGone = next - present
		maps.DeleteFunc(l.since, func(id placement.LinkID, _ versionSeen) bool { return g.view.GMap(id.GMap) == nil })
	}
	if l.busy || g.view.Term() != l.term {
		return // the controller's last command, or an earlier leader's, has not been applied yet
	}
	if g.view.Unreliable(g.cfg.Self) && now-l.handedOver >= g.cfg.Times.Lease { // all leases depend on the leader's paths
		l.handedOver = now
		g.handOver()
		return
	}
	if cmd := l.judge.Next(g.view, now, g.cfg.Times); cmd != nil {
		g.proposeForController(cmd)
		return
	}
	if cmd := g.endHold(); cmd != nil {
		g.proposeForController(cmd)
		return
	}
	if cmd := g.scale.nextStep(now, l.elected); cmd != nil {
		g.proposeForController(cmd)
		return
	}
	if cmd := l.controller.Next(g.situation()); cmd != nil {
		g.proposeForController(cmd)
		return
	}
	if now < l.confNext {
		return
	}
	if cc := g.electorate().change(); cc != nil {
		g.proposeConf(cc)
	}
}

// proposeConf proposes a change of raft's members, with the time that State.ApplyConf expects.
func (g *Group) proposeConf(cc *raftpb.ConfChangeV2) {
	g.leader.confNext = g.now() + g.cfg.Times.Election
	cc.Context = binary.LittleEndian.AppendUint64(nil, uint64(g.unixMs()))
	g.raft(func() error { return g.rn.ProposeConfChange(cc) })
}

// endHold returns the command that releases the oldest disks.Hold if that hold has lasted too long, and nil
// otherwise. A hold must be short, because hosts' writes wait for it.
func (g *Group) endHold() *metapb.Command {
	holds, l := g.view.Holds(), &g.leader
	if len(holds) == 0 {
		return nil
	}
	if l.holding != holds[0].Cut {
		l.holding, l.holdingSince = holds[0].Cut, g.now()
	}
	if g.now()-l.holdingSince < g.cfg.Times.Admission {
		return nil
	}
	return meta.Command(&metapb.ReleaseHold{Cut: holds[0].Cut[:]})
}

// proposeForController proposes a command for the controller. tickLeader does not run the controller again until
// that proposal has been answered.
func (g *Group) proposeForController(cmd *metapb.Command) {
	term := g.leader.term
	g.leader.busy = true
	g.propose(cmd, func(_ *meta.State, err error) {
		g.enter(func() {
			if g.leader.term == term {
				g.leader.busy = false
			}
			if err != nil {
				g.cfg.Log.Info("the cluster refused an automatic change that this node proposed", "command", fmt.Sprintf("%.500s", cmd), "error", err)
				return // the next tick tries again
			}
			g.tickLeader()
		})
	})
}

func (g *Group) situation() control.Situation {
	l := &g.leader
	return control.Situation{
		State: g.view, Now: g.now(), Uptime: g.now() - g.begun, UnixMs: g.unixMs(), CommandTimeout: g.cfg.Times.Command,
		Complaints: l.complaints, Live: g.live, LeaseExpired: g.leaseExpired, Missed: g.missed,
		StableSince: g.stableSince, Held: func(id placement.NodeID) uint64 { return l.held[id] },
		Doubt: func(id placement.NodeID) int { return l.judge.Doubt(id, g.now(), g.cfg.Times) },
	}
}

// missed reports whether a node certainly has no lease although its process has had time to request one.
func (g *Group) missed(id placement.NodeID) bool {
	node := g.view.Node(id)
	if node == nil || node.Incarnation == 0 {
		return false
	}
	seen, ok := g.leader.processes[id]
	if !ok || seen.ver != node.Incarnation {
		seen = versionSeen{node.Incarnation, g.now()}
		g.leader.processes[id] = seen
	}
	return g.leaseExpired(id) && (g.leader.ended[id] >= node.Incarnation || g.now() >= seen.since+g.cfg.Times.Guard)
}

// stableSince returns when the leader first saw the link at its current version.
func (g *Group) stableSince(id placement.LinkID) time.Duration {
	ver := g.view.Link(id).Ver
	seen, ok := g.leader.since[id]
	if !ok || seen.ver != ver {
		seen = versionSeen{ver, g.now()}
		g.leader.since[id] = seen
	}
	return seen.since
}

// readyLag is how many entries a learner may be behind and still become a voter.
const readyLag = 64

func (g *Group) electorate() *electorate {
	status := g.rn.Status()
	return &electorate{state: g.view, self: g.cfg.Self, live: g.live, replace: g.cfg.Times.Replace,
		ready: func(id placement.NodeID) bool {
			pr, ok := status.Progress[uint64(id)]
			return ok && pr.Match+readyLag >= status.HardState.GetCommit()
		},
		silent: func(id placement.NodeID) time.Duration { return g.now() - g.lastHeard(id) }}
}

// Status describes a group for display.
type Status struct {
	Self, Leader placement.NodeID // Leader is 0 if none is known
	Term         uint64
	Applied      uint64 // index of the last applied entry
	Quorum       bool   // this node has heard from a leader within the election timeout
	Superseded   bool   // another process has started as this node, or Config.SetBack was true, so this one is silent
	Conf         layout.Conf
	Leases       []LeaseStatus // only on the leader, ordered by node
	Err          error
	Unsaved      error         // why the drive does not take the state file or the log; see unsaved.go
	Writing      time.Duration // age of the oldest log write in flight; 0 if there is none
}

// LeaseStatus is the leader's view of one node's lease.
type LeaseStatus struct {
	Node    placement.NodeID
	Live    bool          // the node has a lease
	Expired bool          // the node certainly has no lease
	Since   time.Duration // time since the last grant, or since the election
}

// Status returns the status of the group. It does not wait for other nodes.
func (g *Group) Status() Status {
	g.mu.Lock()
	defer g.mu.Unlock()
	st := g.rn.BasicStatus()
	s := Status{Self: g.cfg.Self, Leader: placement.NodeID(st.Lead), Term: st.HardState.GetTerm(),
		Applied: g.view.Index(), Conf: g.view.Conf(), Err: g.failed, Writing: g.writeAge(), Unsaved: g.unsaved(), Superseded: g.hasSuccessor()}
	s.Quorum = s.Leader != 0 && g.failed == nil
	if g.leader.leading {
		for _, node := range g.view.Nodes() {
			s.Leases = append(s.Leases, LeaseStatus{Node: node.ID, Live: g.live(node.ID), Expired: g.leaseExpired(node.ID),
				Since: g.now() - g.lastHeard(node.ID)})
		}
	}
	return s
}
