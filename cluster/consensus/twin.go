package consensus

// A twin is a second process of this node, which runs on a copy of its directory. Raft counts both as one voter, so together they could
// complete two majorities. The one with the later incarnation prevails. See "Copied machines" in docs/internals/protocol.md.

// hasSuccessor reports whether a twin has started after this process, or has got further than it. This process must then send nothing.
// The other nodes ignore a machine of an earlier generation by themselves.
func (g *Group) hasSuccessor() bool {
	node, own := g.view.Node(g.cfg.Self), g.lease.incarnation
	return g.lease.setBack || own > 0 && node != nil && node.Generation == g.cfg.Generation && node.Incarnation > own
}
