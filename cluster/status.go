package cluster

import (
	"context"
	"time"

	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// Status describes the state of a node.
type Status struct {
	Incarnation uint64        // starts of this server so far
	Recovery    time.Duration // from Open to serving
	Bricks      []BrickStatus
	Cache       CacheStatus
	Path        volume.Stats
}

// BrickStatus describes the state of a brick. Sizes are bytes.
type BrickStatus struct {
	Number                       uint32 // as in the agreed state; it says nothing unless the brick has been opened
	Path                         string
	Failed                       error // why it has failed; nil while it serves
	Direct                       bool  // reads and writes bypass the page cache
	Used, Available, Total       uint64
	Kept                         uint64 // of Total, for writes that are under way to it: hosts can't fill that
	JournalUsed, JournalCapacity uint64
	ChecksumErrors               uint64 // blocks read that failed their checksum, since the start
	DamageOver                   bool   // each of them is deleted, or a later scrub of its link has not met it again
	StateCopyStale               bool   // its file system has no room for the current cluster state
}

// CacheStatus is the state of the read cache.
type CacheStatus struct {
	Used, Budget uint64 // bytes
	Hits, Misses uint64 // blocks
}

// Status reports how the node is. It does not block on a disk.
func (n *Node) Status() Status {
	n.mu.Lock()
	st := Status{Incarnation: n.incarnation.Load(), Recovery: n.recovery}
	n.mu.Unlock()
	if s := n.storage.Load(); s != nil {
		st.Bricks = n.bricks.status(s)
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

// RestsSoon reports whether this node is so slow that it will lose its lease in a few seconds.
func (n *Node) RestsSoon() bool { return n.group.RestsSoon() }
