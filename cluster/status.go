package cluster

import (
	"context"
	"slices"
	"time"

	"petal/cluster/brick"
	"petal/cluster/consensus"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// Status describes the state of a node.
type Status struct {
	Incarnation uint64        // number of starts of this node
	Recovery    time.Duration // from Open to serving
	KeysExposed bool          // the node has no credential, and its directory is not on an encrypted drive

	FilesForSessions int // the file descriptors that the bricks leave for the sessions of hosts
	Bricks           []BrickStatus
	UnusedBricks     []string // paths in the configuration that the node does not use, because a brick was or may have been removed there
	Cache            CacheStatus
	Path             volume.Stats
}

// BrickStatus describes the state of a brick. Sizes are bytes.
type BrickStatus struct {
	Number                       uint32 // number in the cluster state; valid only if the brick has been opened
	Path                         string
	Failed                       error // nil while the brick serves
	Slow                         bool  // its drive takes seconds for a write
	Encrypted                    bool  // the brick is open, and all its drives are encrypted
	Direct                       bool  // reads and writes bypass the page cache
	Used, Available, Total       uint64
	Kept                         uint64 // part of Total that is reserved for writes in flight
	JournalUsed, JournalCapacity uint64
	JournalDir                   string // empty if the journal is in the brick's directory
	JournalFailed                bool   // the brick has failed because the journal in JournalDir is missing, or its drive has failed
	JournalUnmoved               error  // why the journal is not where the configuration wants it
	ChecksumErrors               uint64 // blocks that were unreadable or failed their checksum, since the start
	ReadErrors                   uint64 // those of them that were unreadable
	DamageOver                   bool   // all blocks that failed their checksum were deleted, or a later scrub found them intact
	WaitsForSpace                bool   // data stays in the journal until space is freed in the file system
	StateCopyStale               bool   // the file system has no room for the current cluster state
}

// CacheStatus is the state of the read cache.
type CacheStatus struct {
	Used, Budget uint64 // bytes
	Hits, Misses uint64 // blocks
}

// Status returns the status of the node. It does not wait for a drive.
func (n *Node) Status() Status {
	n.mu.Lock()
	st := Status{Incarnation: n.incarnation.Load(), Recovery: n.recovery, KeysExposed: n.env.keysExposed, FilesForSessions: brick.FilesForSessions()}
	n.mu.Unlock()
	if s := n.storage.Load(); s != nil {
		st.UnusedBricks = n.bricks.unused()
		st.Bricks = slices.DeleteFunc(n.bricks.status(s), func(b BrickStatus) bool { return slices.Contains(st.UnusedBricks, b.Path) })
	}
	cs := n.cache.Stats()
	st.Cache = CacheStatus{Used: uint64(cs.Bytes), Budget: uint64(cs.Budget), Hits: cs.Hits, Misses: cs.Misses}
	st.Path = n.coord.Stats()
	return st
}

// Links returns the status of each link of which this node is a member.
func (n *Node) Links() []replica.LinkStatus {
	if s := n.storage.Load(); s != nil {
		return s.replica.Status()
	}
	return nil
}

// SetResyncRate changes Options.ResyncRate until the next start.
func (n *Node) SetResyncRate(bytesPerSecond int64) {
	n.mu.Lock()
	n.opt.ResyncRate = bytesPerSecond
	n.mu.Unlock()
	if s := n.storage.Load(); s != nil {
		s.replica.SetFillRate(bytesPerSecond)
	}
}

// RaftStatus returns the status of this node's raft group.
func (n *Node) RaftStatus() consensus.Status { return n.group.Status() }

// ReportDeath lets a supervisor report that a node's process has died, so that the cluster need not wait for
// its lease to end.
func (n *Node) ReportDeath(node placement.NodeID, incarnation uint64) {
	n.group.ReportDead(node, incarnation)
}

// ForceLink makes a node the only member in sync of a link, although the node may lack acknowledged writes.
// It is for links whose other members are permanently lost.
func (n *Node) ForceLink(ctx context.Context, id placement.LinkID, node placement.NodeID, acceptLoss bool, who string) error {
	m, ok := n.State().MemberOf(id, node)
	if !ok {
		return &change.Error{Kind: change.ErrNotFound, Thing: "link " + id.String(), Why: "the node is not a member of it",
			Advice: "see `petal status --cluster`"}
	}
	return n.Submit(ctx, &metapb.ForceLink{Gmap: id.GMap, Position: id.Position, Member: uint32(m), AcceptLoss: acceptLoss, Who: who})
}
