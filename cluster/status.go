package cluster

import (
	"context"

	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/placement"
)

// Status reports how the node is. It does not block on a disk.
func (n *Node) Status() Status {
	n.mu.Lock()
	st := Status{Incarnation: n.incarnation, Recovery: n.recovery}
	n.mu.Unlock()
	if s := n.storage.Load(); s != nil {
		st.Bricks = n.brickStatus(s)
	}
	cs := n.cache.Stats()
	st.Cache = CacheStatus{Used: uint64(cs.Bytes), Budget: uint64(cs.Budget), Hits: cs.Hits, Misses: cs.Misses}
	st.Path = n.coord.Stats()
	return st
}

// Links reports how each link is that this server is a member of.
func (n *Node) Links() []replica.LinkStatus {
	if s := n.storage.Load(); s != nil {
		return s.replica.Status()
	}
	return nil
}

// SetResyncRate changes that limit until the next start.
func (n *Node) SetResyncRate(bytesPerSecond int64) {
	n.mu.Lock()
	n.opt.ResyncRate = bytesPerSecond
	n.mu.Unlock()
	if s := n.storage.Load(); s != nil {
		s.replica.SetFillRate(bytesPerSecond)
	}
}

// RaftStatus reports the state of this server's raft group.
func (n *Node) RaftStatus() consensus.Status { return n.group.Status() }

// ReportDeath says that a server's process has died. A supervisor that knows this calls it, so
// that nobody has to wait until the server's lease ends.
func (n *Node) ReportDeath(node placement.NodeID, incarnation uint64) {
	n.group.ReportDead(node, incarnation)
}

// ForceLink makes a server the only member of a link that is in sync, although it may lack
// acknowledged writes. It is for links whose other members, which have those writes, are lost
// for good.
func (n *Node) ForceLink(ctx context.Context, id placement.LinkID, node placement.NodeID, acceptLoss bool, who string) error {
	m, ok := n.State().MemberOf(id, node)
	if !ok {
		return &meta.Error{Kind: meta.ErrNotFound, Thing: "link " + id.String(), Why: "the node is no member of it", Advice: "see `petal cluster status`"}
	}
	return n.Submit(ctx, &metapb.ForceLink{Gmap: id.GMap, Position: id.Position, Member: uint32(m), AcceptLoss: acceptLoss, Who: who})
}
