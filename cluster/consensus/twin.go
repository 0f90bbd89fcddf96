package consensus

import (
	"slices"

	"petal/cluster/meta/metapb"
)

// A twin is a second process of this node, which runs on a copy of its directory. Raft counts both as one voter, so together they could
// complete two majorities. The one with the later incarnation prevails. See "Copied machines" in docs/internals/protocol.md.

// hasSuccessor reports whether a twin has started after this process, which must then send nothing.
// The other nodes ignore a machine of an earlier generation by themselves.
func (g *Group) hasSuccessor() bool {
	node, own := g.view.Node(g.cfg.Self), g.lease.incarnation
	return own > 0 && node != nil && node.Generation == g.cfg.Generation && node.Incarnation > own
}

// takenByTwin reports whether a proposal in the log has the session and the number of a waiting one, but was made at another time.
// Twins begin with the same session. If both took one Start command for their own, neither would have the later incarnation.
func (ps *proposals) takenByTwin(logged *metapb.Proposal) bool {
	i := slices.IndexFunc(ps.waiting, func(p *proposal) bool { return p.number == logged.Number })
	return i >= 0 && ps.waiting[i].cmd.UnixMs != logged.Command.UnixMs
}
