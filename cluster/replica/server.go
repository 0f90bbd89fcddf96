package replica

import (
	"iter"
	"log/slog"
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/shard"
	"petal/cluster/share"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// Store is the part of a brick that a Server uses. *brick.Brick implements it and documents the methods.
type Store interface {
	Append(*brick.Record) error
	Commit(*brick.Record)
	Abandon(*brick.Record, func(error))
	Read(*brick.ReadOp)
	ReadTogether([]*brick.ReadOp)
	ReadPrepared(*brick.Record, *brick.ReadOp)
	Conflict(placement.Family, []placement.Epoch, placement.Chunk, placement.Mask) bool
	Prefetch(brick.Prefetch)
	Provisioned(f placement.Family, lineage []placement.Epoch, c placement.Chunk, zeros bool) (placement.Mask, error)
	Mapped(f placement.Family, buckets *brick.BucketSet, from, last placement.Chunk, epochs []placement.Epoch) iter.Seq2[placement.Chunk, error]
	Covered(q brick.CoverQuery, from, last placement.Chunk) iter.Seq2[brick.Mark, error]
	Flush(func(error))
	Touch(func(error))
	Checkpoint() (safe, last uint64)
	Space() (used, avail, total uint64)
	MergeRoom() uint64
	Freeing() bool
	Hold() time.Duration
	Stats() brick.Stats
	Share() *share.Scheduler
	Failed() error
	Super() *brick.Super
	UpdateSuper(func(*brick.Super) error) error

	Links() []placement.LinkID
	BucketProgress(placement.LinkID, func(placement.Bucket, brick.Progress))
	AddMarks(link placement.LinkID, members placement.Members, marks []brick.Mark, ver uint64, done func(error))
	MarksSince(ver uint64, link placement.LinkID, m placement.Member, b placement.Bucket, from placement.Key, dst []brick.Mark) ([]brick.Mark, error)
	DropMarks(link placement.LinkID, m placement.Member, ver uint64, done func(error))
	MarkCount(placement.LinkID, placement.Member) int64
	AddMissing(link placement.LinkID, b placement.Bucket, marks []brick.Mark, last placement.Stamp, done func(error))
	Missing(link placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error)
	MissingInBucket(link placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error)
	MissingCount(placement.LinkID) int64
	History(placement.LinkID, placement.Bucket) brick.History
	AddHistory(placement.LinkID, placement.Bucket, brick.History)
	AppendFill(*brick.Record) error
	AppendRepair(*brick.Record) error
	Keys(f placement.Family, b placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error)
	List(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int) ([]brick.Listed, error)
	Families([]placement.Family) ([]placement.Family, error)
	Sums(placement.Key, *brick.Sums) error
	Discard(link placement.LinkID, buckets func(placement.Bucket) bool, families []placement.Family, done func(error))
}

// Transport carries messages to other nodes. Send does not retain m, never blocks and never calls back. It
// returns false if the connection is down or its queue is full. Messages arrive in the order that wire.Class
// describes. After the connection breaks, no message is delivered until the Server has been notified with
// Down and then Up.
type Transport interface {
	Send(to placement.NodeID, m *wire.Message) bool
}

// Shards reads sealed blocks. *shard.Service implements it and documents the methods.
type Shards interface {
	Read(link placement.LinkID, key placement.Key, seals *placement.Seals, job bool, trace *waits.Trace, done func(got *shard.Blocks, sure bool))
	Prefetch(link placement.LinkID, key placement.Key, seals []placement.Seal, job bool)
}

// Config configures a Server. Self, Incarnation, Pool, Clock, Times and Propose are required.
// Transport is required unless all links have a single member.
type Config struct {
	Self        placement.NodeID
	Incarnation uint64
	Store       Store           // brick 0; may be nil, because Add can add it later
	Recovery    *brick.Recovery // result of opening the brick; nil if nothing was found
	Pool        *slab.Pool
	Cache       *cache.Cache // the brick's cache, if any
	Clock       times.Clock
	Times       times.Source
	Transport   Transport
	Shards      Shards     // required if there are parity disks
	ReadSource  ReadSource // required if there are references
	// Appended is consensus.Group.Appended. It is required if a disk copies by map.
	Appended func() uint64
	// Propose requests a change of the cluster state (package meta). Propose need not report failures,
	// because the Server repeats the call until Apply delivers the change. Propose must not block or call
	// back.
	Propose func(Proposal)
	Log     *slog.Logger // default: none

	// LazyBytes limits the memory of writes that are acknowledged but not yet durable; the default is 64 MiB.
	// Beyond the limit, writes are acknowledged only when they are durable.
	LazyBytes int64
	// FillRate limits the copying of missing blocks for all links together, in bytes per second. The default
	// is 1 GiB/s, and a negative value means no limit. Copying also yields to hosts at each drive. See
	// SetFillRate.
	FillRate int64
}

// Proposal is a change of the cluster state that a Server requests.
type Proposal struct {
	Kind   ProposalKind
	Link   placement.LinkID
	Member placement.Member // the member that the proposal is about
	By     placement.Member // this node's member
	Ver    uint64           // the link's version; the proposal is ignored if the version has changed
	Lost   bool             // Diverged: the records were acknowledged; Filled: some blocks are still missing
}

// ProposalKind is the kind of a Proposal.
type ProposalKind uint8

const (
	// Rejoined reports that Member is in sync again, apart from blocks that it knows to be missing (R9). The
	// head proposes it for a returning member. A member in sync proposes it for itself when it finds that it
	// has missing blocks.
	Rejoined ProposalKind = iota + 1
	// Filled reports that Member, which is on this node, has no missing blocks left, or only blocks that no
	// member has.
	Filled
	// Complain reports that the head has been unable to replicate to Member for Times.Complain
	// (docs/internals/protocol.md, Exclusion), or that the proposer must not (see spare). If Member is the proposer, its drive has failed.
	Complain
	// Reopen requests a new link version, for example because this node's lease has expired and the node has
	// obtained a new one (R5).
	Reopen
	// Fenced confirms that this node has stopped serving the link, as requested.
	Fenced
	// Diverged reports that Member, which is on this node and out of sync, has committed records that the head lacks (R14).
	// A member also proposes it if the head asks it to become a kept copy.
	Diverged
)

var proposalNames = [...]string{Rejoined: "rejoined", Filled: "filled", Complain: "complain", Reopen: "reopen", Fenced: "fenced", Diverged: "diverged"}

func (k ProposalKind) String() string {
	if int(k) < len(proposalNames) && proposalNames[k] != "" {
		return proposalNames[k]
	}
	return "unknown"
}

// LinkVer is a link and a version of its configuration.
type LinkVer struct {
	Link placement.LinkID
	Ver  uint64
}

// MappedChunk is a chunk and the set of its blocks that hold data or are missing here.
type MappedChunk struct {
	Chunk placement.Chunk
	Mask  placement.Mask
}

// LinkStatus is the state of a link as one of its members sees it.
type LinkStatus struct {
	Link    placement.LinkID
	Members []placement.NodeID // by placement.Member; 0: the slot is empty
	Self    placement.Member
	placement.Config
	Filling placement.Members
	Serving bool // the link is open under Ver, and this node has a lease as far as it knows
	State   string

	InFlight int    // uncommitted operations
	Marks    uint64 // blocks that are marked here for the members out of sync
	Missing  uint64 // blocks that are missing here
	// Unrecoverable is the number of missing blocks that all other members have reported not to have. Reading
	// such a block returns a medium error until it is rewritten.
	Unrecoverable uint64
	Copied        uint64        // blocks copied to this member since it last rejoined
	Rate          uint64        // current copy rate in bytes per second
	Full          bool          // the brick is full, so this member has left the link or stopped copying
	Joining       int           // 1 while this member is the head and another is rejoining (R9), otherwise -1
	Since         time.Duration // Clock time at which Ver was applied here
}

func (c *Config) setDefaults() {
	if c.LazyBytes == 0 {
		c.LazyBytes = 64 << 20
	}
	if c.FillRate == 0 {
		c.FillRate = 1 << 30
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Transport == nil {
		c.Transport = noTransport{}
	}
	if c.Propose == nil {
		c.Propose = func(Proposal) {}
	}
}

// noTransport is the transport of a single-node cluster.
type noTransport struct{}

func (noTransport) Send(placement.NodeID, *wire.Message) bool { return false }
