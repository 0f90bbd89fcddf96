package consensus

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// leadership is what a leader knows beside the log, from its election on. The next
// leader has to find it out again.
type leadership struct {
	leading    bool
	term       uint64
	elected    time.Duration
	granted    map[placement.NodeID]time.Duration // last lease of this term
	process    map[placement.NodeID]uint64        // that got it
	ended      map[placement.NodeID]uint64        // processes known to serve no more: released or dead
	unreached  map[placement.NodeID][]uint32      // by each server, as it said with its last renewal
	held       map[placement.NodeID]uint64        // bytes, likewise
	batch      []renewal
	armed      bool // the batch has a round to come
	rounds     map[uint64]*round
	round      uint64
	blocks     []block
	blocked    map[placement.NodeID]uint64 // counts beginnings and ends of blocks
	complaints []meta.Complaint
	slow       slowness
	since      map[placement.LinkID]versionSeen
	processes  map[placement.NodeID]versionSeen // ver: the incarnation
	controller meta.Controller
	busy       bool          // a command of the controller is on its way
	confNext   time.Duration // no change of voters before

	holding      meta.ID       // the oldest hold
	holdingSince time.Duration // as this leader knows
}

// renewal is a Renew that waits for its quorum round.
type renewal struct {
	node        placement.NodeID
	incarnation uint64
	sent        int64
	blocked     uint64 // of the server, when the round began
}

type round struct {
	began time.Duration
	all   []renewal
}

// block keeps a server from getting a lease while a proposal is under way that
// counts on its having none. Otherwise it could hold one that is not yet
// through with that proposal.
type block struct {
	origin          uint32
	session, number uint64
	nodes           []placement.NodeID
}

type versionSeen struct {
	ver   uint64
	since time.Duration
}

// roleChanged begins or ends the lead.
func (g *Group) roleChanged() {
	st := g.rn.BasicStatus()
	term := st.HardState.GetTerm()
	switch leads := st.RaftState == raft.StateLeader; {
	case leads && (!g.leader.leading || g.leader.term != term):
		g.leader = leadership{leading: true, term: term, elected: g.now(), controller: meta.Controller{Clock: g.now},
			granted: map[placement.NodeID]time.Duration{}, unreached: map[placement.NodeID][]uint32{}, held: map[placement.NodeID]uint64{}, process: map[placement.NodeID]uint64{}, ended: map[placement.NodeID]uint64{}, rounds: map[uint64]*round{},
			round: g.leader.round, blocked: map[placement.NodeID]uint64{}, since: map[placement.LinkID]versionSeen{}, processes: map[placement.NodeID]versionSeen{}}
		for id, incarnation := range g.dead {
			if srv := g.view.Node(id); srv != nil && srv.Incarnation == incarnation {
				g.leader.ended[id] = incarnation
			}
		}
		g.cfg.Log.Info("leads the cluster", "term", term)
	case !leads && g.leader.leading:
		g.leader = leadership{round: g.leader.round}
		g.sends = nil
		g.cfg.Log.Info("no longer leads the cluster", "term", term)
	}
}

// leads reports whether this server leads, in the term that it knows.
func (g *Group) leads() bool {
	if st := g.rn.BasicStatus(); g.leader.leading && (st.RaftState != raft.StateLeader || st.HardState.GetTerm() != g.leader.term) {
		g.roleChanged()
	}
	return g.leader.leading
}

// receiveRenew gathers requests for the next quorum round, which begins after
// all of them have come.
func (g *Group) receiveRenew(from placement.NodeID, m *metapb.Renew) {
	if !g.leads() || !g.current(from, m.Incarnation) {
		return
	}
	l := &g.leader
	l.unreached[from], l.held[from] = m.Unreached, m.Held
	l.batch = slices.DeleteFunc(l.batch, func(r renewal) bool { return r.node == from })
	l.batch = append(l.batch, renewal{node: from, incarnation: m.Incarnation, sent: m.SentNs})
	if !g.live(from) {
		g.beginRound() // it stands still until then
		return
	}
	if !l.armed {
		l.armed = true
		g.cfg.Clock.AfterFunc(g.cfg.Times.Collect, func() { g.enter(g.beginRound) })
	}
}

// current reports whether a process is a member's latest and has not ended.
func (g *Group) current(id placement.NodeID, incarnation uint64) bool {
	srv := g.view.Node(id)
	return srv != nil && srv.Incarnation == incarnation && incarnation > 0 && g.leader.ended[id] < incarnation
}

func (g *Group) beginRound() {
	l := &g.leader
	if l.armed = false; !g.leads() || len(l.batch) == 0 || g.leaderBehind() {
		return // retryPending will, when what an earlier leader decided is applied
	}
	l.round++
	r := &round{began: g.now(), all: l.batch}
	for i := range r.all {
		r.all[i].blocked = l.blocked[r.all[i].node]
	}
	l.rounds[l.round], l.batch = r, nil
	context := g.readContext(readForLeases, l.round)
	g.raft(func() error { g.rn.ReadIndex(context); return nil })
}

// grant gives leases: a quorum has confirmed since the requests came that this
// server leads.
func (g *Group) grant(number, index uint64) {
	l := &g.leader
	r := l.rounds[number]
	if r == nil || !g.leads() {
		return
	}
	delete(l.rounds, number)
	live := g.liveNodes()
	for _, q := range r.all {
		if g.rests(q.node) || g.isBlocked(q.node) || l.blocked[q.node] != q.blocked || !g.current(q.node, q.incarnation) {
			continue
		}
		l.granted[q.node], l.process[q.node] = g.now(), q.incarnation
		m := &metapb.Grant{SentNs: q.sent, Incarnation: q.incarnation, Index: index, Term: l.term, Live: live, Better: g.view.BetterConnected(q.node, live, l.unreached),
			RestsSoon: l.slow.warned == q.node}
		g.deliver(q.node, &metapb.Message{Kind: &metapb.Message_Grant{Grant: m}})
	}
}

// live reports whether a server's latest process has a lease of this leader's, as
// far as can be told.
func (g *Group) live(id placement.NodeID) bool {
	srv := g.view.Node(id)
	return srv != nil && g.leader.process[id] == srv.Incarnation && g.leader.ended[id] < srv.Incarnation && g.now() < g.leader.granted[id]+g.cfg.Times.Lease
}

// liveNodes are those that have a lease; none as long as that is not known of
// all, after an election.
func (g *Group) liveNodes() []uint32 {
	var out []uint32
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

// leaseExpired reports whether a server surely holds no lease (R6). Either its last
// lease has ended, counted from the election if an earlier leader may have granted it,
// or its process has.
func (g *Group) leaseExpired(id placement.NodeID) bool {
	srv := g.view.Node(id)
	if srv == nil || srv.Incarnation == 0 || g.leader.ended[id] >= srv.Incarnation {
		return true
	}
	return g.now() >= g.lastHeard(id)+g.cfg.Times.Guard
}

// lastHeard is when a server got its last lease, or the election.
func (g *Group) lastHeard(id placement.NodeID) time.Duration {
	return max(g.leader.elected, g.leader.granted[id])
}

func (g *Group) receiveRelease(from placement.NodeID, m *metapb.Release) {
	if g.leads() && g.current(from, m.Incarnation) {
		g.leader.ended[from] = m.Incarnation
	}
}

// ReportDead tells all members that a server's process has ended, so that they wait
// neither for its lease nor for its lead. Only a caller that has seen the process end
// may say so, such as a supervisor on the same host (R6).
func (g *Group) ReportDead(node placement.NodeID, incarnation uint64) {
	g.enter(func() {
		m := &metapb.Death{Server: uint32(node), Incarnation: incarnation}
		for _, v := range g.view.Nodes() { // whoever leads next has to know it, too
			if v.ID != g.cfg.Self && v.ID != node {
				g.send(v.ID, &metapb.Message{Kind: &metapb.Message_Death{Death: m}})
			}
		}
		g.receiveDeath(m)
	})
}

func (g *Group) receiveDeath(m *metapb.Death) {
	id := placement.NodeID(m.Server)
	if srv := g.view.Node(id); srv == nil || m.Incarnation == 0 || srv.Incarnation != m.Incarnation {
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

// leaderDied has this server, which followed it, wait for the leader no longer.
// The first of the living voters stands for election at once, each further one a
// little later, in case that those before it do not. Should the leader be alive
// after all, they hear of it again: an election is never unsafe, only idle.
func (g *Group) leaderDied(id placement.NodeID) {
	g.armElection()
	g.election.forgot = true
	g.raft(func() error { return g.rn.ForgetLeader() })
	if !g.view.Conf().Voter(g.cfg.Self) {
		return
	}
	before := 0
	for _, v := range g.view.Conf().Voters {
		if srv := g.view.Node(v); v < g.cfg.Self && v != id && srv != nil && srv.Down.IsZero() && g.dead[v] != srv.Incarnation {
			before++
		}
	}
	g.election.timeout = time.Duration(before) * g.cfg.Times.Election / 4
	g.tickRaft()
}

// handOver transfers raft's lead to the live voter that has most of the log.
func (g *Group) handOver() {
	if !g.leads() {
		return
	}
	best, most := placement.NodeID(0), uint64(0)
	for _, id := range g.view.Conf().Voters {
		if pr, ok := g.rn.Status().Progress[uint64(id)]; ok && id != g.cfg.Self && g.live(id) && (best == 0 || pr.Match > most) {
			best, most = id, pr.Match
		}
	}
	if best != 0 {
		g.raft(func() error { g.rn.TransferLeader(uint64(best)); return nil })
	}
}

// checkProposal checks a proposal before it goes into the leader's log. If the proposal
// depends on servers having no lease, the leader names these servers in it, and grants
// them none until it is decided. changed reports whether p was changed.
func (g *Group) checkProposal(p *metapb.Proposal) (changed bool, err error) {
	switch k := p.Command.Kind.(type) {
	case *metapb.Command_Reconfigure, *metapb.Command_Fence:
		if placement.NodeID(p.Origin) != g.cfg.Self || p.Session != g.wal.session {
			return false, refuse(meta.ErrInvalid, "command", "only the leader proposes it", "")
		}
		if r := p.Command.GetReconfigure(); r != nil {
			g.block(p, g.excludedNodes(r))
		}
	case *metapb.Command_Rejoined:
		if k.Rejoined, err = g.dropUnleased(k.Rejoined); err != nil {
			return false, err
		}
		return true, nil
	case *metapb.Command_AddReference: // as R13: its host may have given it up
		if age := g.unixMs() - p.Command.UnixMs; max(age, -age) > g.cfg.Times.Lease.Milliseconds() {
			return false, refuse(meta.ErrStale, "reference", "it was under way for too long, or the nodes' clocks differ", "")
		}
	case *metapb.Command_ForceLink:
		k.ForceLink.Over = convert[uint32](g.expiredNodes())
		g.block(p, g.expiredNodes())
		return true, nil
	case *metapb.Command_CompleteBarrier:
		k.CompleteBarrier.Over = convert[uint32](g.expiredNodes())
		g.block(p, g.expiredNodes())
		return true, nil
	}
	return false, nil
}

// dropUnleased removes members without a lease from a command that lets members rejoin:
// they could not serve, and would be excluded again at once. It refuses the command if
// none is left.
func (g *Group) dropUnleased(c *metapb.Rejoined) (*metapb.Rejoined, error) {
	all := append([]*metapb.Rejoined{c}, c.More...)
	all = slices.DeleteFunc(all, func(c *metapb.Rejoined) bool {
		l := g.view.LinkInfo(linkID(c.Gmap, c.Position))
		return l.Has(c.Member) && !g.live(l.Nodes[c.Member])
	})
	if len(all) == 0 {
		return nil, refuse(meta.ErrNotYet, "link "+linkID(c.Gmap, c.Position).String(), "who was to be let in has no lease", "")
	}
	all[0].More = all[1:]
	return all[0], nil
}

func (g *Group) expiredNodes() []placement.NodeID {
	var out []placement.NodeID
	if g.view.Term() != g.leader.term {
		return nil // not up to date: an earlier leader may have decided otherwise
	}
	for _, v := range g.view.Nodes() {
		if g.leaseExpired(v.ID) {
			out = append(out, v.ID)
		}
	}
	return append(out, g.view.FormerNodes()...) // lost for good
}

// excludedNodes returns the servers that a Reconfigure takes out of a link.
func (g *Group) excludedNodes(r *metapb.Reconfigure) []placement.NodeID {
	out := map[placement.NodeID]bool{}
	for _, ch := range r.Links {
		l := g.view.LinkInfo(linkID(ch.Gmap, ch.Position))
		for m, srv := range l.Members() {
			if (l.InSync &^ placement.Members(ch.InSync)).Has(m) {
				out[srv] = true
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

// decided ends the blocks of a proposal that was applied; unblock does so for one that
// never got into the log.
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
