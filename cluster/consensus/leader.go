package consensus

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"petal/cluster/grey"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/control"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// leadership holds the facts that a leader has learned since its election and that are not in the log. The
// next leader starts without them.
type leadership struct {
	leading    bool
	term       uint64
	elected    time.Duration
	granted    map[placement.NodeID]time.Duration // time of the last grant in this term
	length     map[placement.NodeID]time.Duration // length of the lease in that grant
	process    map[placement.NodeID]uint64        // incarnation that received that grant
	ended      map[placement.NodeID]uint64        // incarnation that has released its lease or died
	unreached  map[placement.NodeID][]uint32      // nodes that each node cannot reach, as of its last renewal
	held       map[placement.NodeID]uint64        // bytes of data on each node, as of its last renewal
	batch      []renewal
	armed      bool // a timer will begin a round for the batch
	rounds     map[uint64]*round
	round      uint64
	blocks     []block
	blocked    map[placement.NodeID]uint64 // incremented whenever a block of the node begins or ends
	complaints []control.Complaint
	since      map[placement.LinkID]versionSeen
	gmapsGone  uint32                           // changes when a placement is deleted, whose links must then leave since
	processes  map[placement.NodeID]versionSeen // the incarnation of each node, and when this leader first saw it
	controller control.Controller
	judge      *grey.Judge
	handedOver time.Duration // when this node last tried to hand over because it is unreliable
	busy       bool          // a command of the controller is in flight
	confNext   time.Duration // earliest time for the next change of raft's members

	holding      meta.ID       // the oldest hold
	holdingSince time.Duration // when this leader first saw it
}

// renewal is a Renew that waits for its quorum round.
type renewal struct {
	node        placement.NodeID
	incarnation uint64
	sent        int64
	blocked     uint64 // the node's leadership.blocked when the round began
}

type round struct {
	began time.Duration
	lease time.Duration // lease length, taken from a state no newer than the round's read index
	all   []renewal
}

// block withholds leases from some nodes while a proposal is in flight. It is used for proposals that assume
// that these nodes have no lease. Without the block, such a node could get a lease and serve from a state
// before the proposal.
type block struct {
	origin          uint32
	session, number uint64
	nodes           []placement.NodeID
}

type versionSeen struct {
	ver   uint64
	since time.Duration
}

// roleChanged resets leadership when this node becomes the leader or stops being it.
func (g *Group) roleChanged() {
	st := g.rn.BasicStatus()
	term := st.HardState.GetTerm()
	switch leads := st.RaftState == raft.StateLeader; {
	case leads && (!g.leader.leading || g.leader.term != term):
		g.leader = leadership{leading: true, term: term, elected: g.now(), controller: control.Controller{Clock: g.now},
			granted: map[placement.NodeID]time.Duration{}, process: map[placement.NodeID]uint64{}, ended: map[placement.NodeID]uint64{},
			unreached: map[placement.NodeID][]uint32{}, held: map[placement.NodeID]uint64{}, rounds: map[uint64]*round{}, round: g.leader.round,
			length: map[placement.NodeID]time.Duration{}, judge: grey.NewJudge(g.cfg.Self, g.now()),
			blocked: map[placement.NodeID]uint64{}, since: map[placement.LinkID]versionSeen{}, processes: map[placement.NodeID]versionSeen{}}
		for id, incarnation := range g.dead {
			if node := g.view.Node(id); node != nil && node.Incarnation == incarnation {
				g.leader.ended[id] = incarnation
			}
		}
		g.cfg.Log.Info("this node leads the cluster", "term", term)
	case !leads && g.leader.leading:
		g.leader = leadership{round: g.leader.round}
		g.sends = nil
		g.cfg.Log.Info("this node no longer leads the cluster", "term", term)
	}
}

// leads reports whether this node is the leader of the latest term that it knows.
func (g *Group) leads() bool {
	if st := g.rn.BasicStatus(); g.leader.leading && (st.RaftState != raft.StateLeader || st.HardState.GetTerm() != g.leader.term) {
		g.roleChanged()
	}
	return g.leader.leading
}

// receiveRenew adds a request to the next quorum round. A round must begin after all its requests have
// arrived.
func (g *Group) receiveRenew(from placement.NodeID, m *metapb.Renew) {
	if !g.leads() || !g.current(from, m.Incarnation) {
		return
	}
	l := &g.leader
	l.unreached[from], l.held[from] = m.Unreached, m.Held
	l.judge.Receive(g.view, from, m.Observed, g.now())
	l.batch = slices.DeleteFunc(l.batch, func(r renewal) bool { return r.node == from })
	l.batch = append(l.batch, renewal{node: from, incarnation: m.Incarnation, sent: m.SentNs})
	if !g.live(from) {
		g.beginRound() // the node cannot serve I/O until it has a lease
		return
	}
	if !l.armed {
		l.armed = true
		g.cfg.Clock.AfterFunc(g.cfg.Times.Collect, func() { g.enter(g.beginRound) })
	}
}

// current reports whether an incarnation is a member's latest and has not ended.
func (g *Group) current(id placement.NodeID, incarnation uint64) bool {
	node := g.view.Node(id)
	return node != nil && node.Incarnation == incarnation && incarnation > 0 && g.leader.ended[id] < incarnation
}

func (g *Group) beginRound() {
	l := &g.leader
	if l.armed = false; !g.leads() || len(l.batch) == 0 || g.leaderBehind() {
		return // retryPending begins the round once the entries of earlier leaders are applied
	}
	l.round++
	r := &round{began: g.now(), lease: g.cfg.Times.Lease, all: l.batch}
	for i := range r.all {
		r.all[i].blocked = l.blocked[r.all[i].node]
	}
	l.rounds[l.round], l.batch = r, nil
	context := g.readContext(readForLeases, l.round)
	g.raft(func() error { g.rn.ReadIndex(context); return nil })
}

// grant grants the leases of a round. It is called when a quorum has confirmed that this node was still the
// leader after the requests arrived.
func (g *Group) grant(number, index uint64) {
	l := &g.leader
	r := l.rounds[number]
	if r == nil || !g.leads() {
		return
	}
	delete(l.rounds, number)
	live, appended := g.liveNodes(), g.lastIndex()
	for _, q := range r.all {
		if g.isBlocked(q.node) || l.blocked[q.node] != q.blocked || !g.current(q.node, q.incarnation) ||
			l.judge.Withholds(g.view, q.node, g.live(q.node), g.now(), g.cfg.Times) {
			continue
		}
		l.granted[q.node], l.length[q.node], l.process[q.node] = g.now(), r.lease, q.incarnation
		m := &metapb.Grant{SentNs: q.sent, Incarnation: q.incarnation, Index: index, Term: l.term, Live: live, LeaseNs: int64(r.lease),
			Appended: appended, Better: g.view.BetterConnected(q.node, live, l.unreached)}
		g.deliver(q.node, &metapb.Message{Kind: &metapb.Message_Grant{Grant: m}})
	}
}

// live reports whether a node's latest process holds a lease from this leader, as far as the leader can tell.
func (g *Group) live(id placement.NodeID) bool {
	node, l := g.view.Node(id), &g.leader
	return node != nil && l.process[id] == node.Incarnation && l.ended[id] < node.Incarnation && g.now() < l.granted[id]+l.length[id]
}

// liveNodes returns the nodes that have a lease. It returns nil just after an election, until all nodes have
// had time to renew.
func (g *Group) liveNodes() (out []uint32) {
	if g.now() < g.leader.elected+g.cfg.Times.Lease {
		return nil
	}
	for _, v := range g.view.Nodes() {
		if g.live(v.ID) {
			out = append(out, uint32(v.ID))
		}
	}
	return out
}

// leaseExpired reports whether a node certainly holds no lease (R6), because its process has ended or its
// last lease has run out. It assumes that an earlier leader granted a lease at the very moment of this
// leader's election.
func (g *Group) leaseExpired(id placement.NodeID) bool {
	node := g.view.Node(id)
	if node == nil || node.Incarnation == 0 || g.leader.ended[id] >= node.Incarnation {
		return true
	}
	return g.now() >= g.lastHeard(id)+g.cfg.Times.Guard
}

// lastHeard returns the time of a node's last grant, or of the election if that is later.
func (g *Group) lastHeard(id placement.NodeID) time.Duration {
	return max(g.leader.elected, g.leader.granted[id])
}

func (g *Group) receiveRelease(from placement.NodeID, m *metapb.Release) {
	if g.leads() && g.current(from, m.Incarnation) {
		g.leader.ended[from] = m.Incarnation
	}
}

// ReportDead notifies all members that a node's process has ended, so that they wait neither for its lease
// nor for an election timeout. The caller must have seen the process end, as a supervisor on the same machine
// does (R6).
func (g *Group) ReportDead(node placement.NodeID, incarnation uint64) {
	g.enter(func() {
		m := &metapb.Death{Node: uint32(node), Incarnation: incarnation}
		for _, v := range g.view.Nodes() { // any of them may be the next leader
			if v.ID != g.cfg.Self && v.ID != node {
				g.send(v.ID, &metapb.Message{Kind: &metapb.Message_Death{Death: m}})
			}
		}
		g.receiveDeath(m)
	})
}

func (g *Group) receiveDeath(m *metapb.Death) {
	id := placement.NodeID(m.Node)
	if node := g.view.Node(id); node == nil || m.Incarnation == 0 || node.Incarnation != m.Incarnation {
		return
	}
	g.dead[id] = m.Incarnation
	switch {
	case g.leads():
		g.leader.ended[id] = m.Incarnation
	case id == g.leaderID():
		g.leaderDied(id)
	}
}

// leaderDied makes this follower stop waiting for the leader. The live voter with the lowest number starts an
// election immediately. The other voters wait, each a little longer than the one before it, and start an election
// only if the earlier voters have not done so. If the leader is alive after all, no harm is done, because an
// election is always safe.
func (g *Group) leaderDied(id placement.NodeID) {
	g.armElection()
	g.election.forgot = true
	g.raft(func() error { return g.rn.ForgetLeader() })
	if !g.view.Conf().Voter(g.cfg.Self) {
		return
	}
	before := 0
	for _, v := range g.view.Conf().Voters {
		if node := g.view.Node(v); v < g.cfg.Self && v != id && node != nil && node.Down.IsZero() && g.dead[v] != node.Incarnation {
			before++
		}
	}
	g.election.timeout = time.Duration(before) * g.cfg.Times.Election / 4
	g.tickRaft()
}

// handOver transfers the leadership to the live voter with the longest log. It ignores the voters that are unreliable.
func (g *Group) handOver() {
	if !g.leads() {
		return
	}
	best, most := placement.NodeID(0), uint64(0)
	for _, id := range g.view.Conf().Voters {
		if pr, ok := g.rn.Status().Progress[uint64(id)]; ok && id != g.cfg.Self && g.live(id) && !g.view.Unreliable(id) && (best == 0 || pr.Match > most) {
			best, most = id, pr.Match
		}
	}
	if best != 0 {
		g.raft(func() error { g.rn.TransferLeader(uint64(best)); return nil })
	}
}

// checkProposal checks a proposal before the leader appends it to the log. If the proposal assumes that some
// nodes have no lease, the leader writes those nodes into the proposal, and grants them no lease until the proposal
// is decided. The result "changed" reports whether p was modified.
func (g *Group) checkProposal(p *metapb.Proposal) (changed bool, err error) {
	switch k := p.Command.Kind.(type) {
	case *metapb.Command_Reconfigure, *metapb.Command_Fence:
		if placement.NodeID(p.Origin) != g.cfg.Self || p.Session != g.wal.session {
			return false, refuse(change.ErrInvalid, "command", "only the leader may propose it", "")
		}
		if r := p.Command.GetReconfigure(); r != nil {
			g.block(p, g.excludedNodes(r))
		}
	case *metapb.Command_Rejoined:
		if k.Rejoined, err = g.dropUnleased(k.Rejoined); err != nil {
			return false, err
		}
		return true, nil
	case *metapb.Command_AddReference: // refuse an old request, which the host may have abandoned (as in R13)
		age := g.unixMs() - p.Command.UnixMs
		if max(age, -age) > g.cfg.Times.Lease.Milliseconds() || g.scale.tooOld(time.Duration(age)*time.Millisecond, g.now()) {
			return false, refuse(change.ErrStale, "offloaded copy", "the request took too long, or the nodes' clocks differ", "")
		}
	case *metapb.Command_ReplaceNode:
		return true, g.certifyDead(p)
	case *metapb.Command_ForceLink:
		k.ForceLink.Over = convert[uint32](g.expiredNodes())
		g.block(p, g.expiredNodes())
		return true, nil
	case *metapb.Command_AcceptLoss:
		k.AcceptLoss.Over = convert[uint32](g.expiredNodes())
		g.block(p, g.expiredNodes())
		return true, nil
	case *metapb.Command_CompleteBarrier:
		k.CompleteBarrier.Over = convert[uint32](g.expiredNodes())
		g.block(p, g.expiredNodes())
		return true, nil
	}
	return false, nil
}

// dropUnleased removes members without a lease from a Rejoined command, because they could not serve and
// would be excluded again immediately. It refuses the command if no member is left.
func (g *Group) dropUnleased(c *metapb.Rejoined) (*metapb.Rejoined, error) {
	all := append([]*metapb.Rejoined{c}, c.More...)
	all = slices.DeleteFunc(all, func(c *metapb.Rejoined) bool {
		l := g.view.LinkInfo(linkID(c.Gmap, c.Position))
		return l.Has(c.Member) && !g.live(l.Nodes[c.Member])
	})
	if len(all) == 0 {
		return nil, refuse(change.ErrNotYet, "link "+linkID(c.Gmap, c.Position).String(),
			"the copy cannot return to service yet, because its node has no lease", "")
	}
	all[0].More = all[1:]
	return all[0], nil
}

func (g *Group) expiredNodes() (out []placement.NodeID) {
	if g.view.Term() != g.leader.term {
		return nil // entries of an earlier leader have not been applied yet
	}
	for _, v := range g.view.Nodes() {
		if g.leaseExpired(v.ID) {
			out = append(out, v.ID)
		}
	}
	return append(out, g.view.FormerNodes()...) // these are permanently lost
}

// excludedNodes returns the nodes that a Reconfigure excludes from any link.
func (g *Group) excludedNodes(r *metapb.Reconfigure) []placement.NodeID {
	out := map[placement.NodeID]bool{}
	for _, ch := range r.Links {
		l := g.view.LinkInfo(linkID(ch.Gmap, ch.Position))
		for m, node := range l.Members() {
			if (l.InSync &^ placement.Members(ch.InSync)).Has(m) {
				out[node] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(out))
}

func (g *Group) block(p *metapb.Proposal, nodes []placement.NodeID) {
	g.leader.blocks = append(g.leader.blocks, block{p.Origin, p.Session, p.Number, nodes})
	for _, id := range nodes {
		g.leader.blocked[id]++
	}
}

func (g *Group) isBlocked(id placement.NodeID) bool {
	return slices.ContainsFunc(g.leader.blocks, func(b block) bool { return slices.Contains(b.nodes, id) })
}

// unblock ends the blocks of a proposal that has been applied, or that raft has rejected.
func (g *Group) unblock(p *metapb.Proposal) {
	g.leader.blocks = slices.DeleteFunc(g.leader.blocks, func(b block) bool {
		mine := b.origin == p.Origin && b.session == p.Session && b.number == p.Number
		if mine {
			for _, id := range b.nodes {
				g.leader.blocked[id]++
			}
		}
		return mine
	})
}
