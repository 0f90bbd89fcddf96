package replica

import (
	"iter"
	"log/slog"
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/shard"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// Store is what a Server needs of a brick. *brick.Brick implements it and documents the methods.
type Store interface {
	Append(*brick.Record) error
	Commit(*brick.Record)
	Abandon(*brick.Record, func(error))
	Read(*brick.ReadOp)
	ReadPrepared(*brick.Record, *brick.ReadOp)
	Conflict(placement.Family, []placement.Epoch, placement.Chunk, placement.Mask) bool
	Prefetch(placement.Family, []placement.Epoch, placement.Chunk)
	Provisioned(f placement.Family, lineage []placement.Epoch, c placement.Chunk, zeros bool) (placement.Mask, error)
	Mapped(f placement.Family, from, last placement.Chunk, epochs []placement.Epoch) iter.Seq2[placement.Chunk, error]
	Covered(from placement.Key, over []brick.Over, last placement.Chunk, others bool, f func(placement.Chunk, placement.Mask) bool) error
	Flush(func(error))
	Touch(func(error))
	Space() (used, avail, total uint64)
	MergeRoom() uint64
	Freeing() bool
	Failed() error
	Super() *brick.Super
	UpdateSuper(func(*brick.Super) error) error

	Links() []placement.LinkID
	BucketProgress(placement.LinkID, func(placement.Bucket, brick.Progress))
	AddMarks(link placement.LinkID, members placement.Members, marks []brick.Mark, ver uint64, done func(error))
	Marks(link placement.LinkID, m placement.Member, b placement.Bucket, from placement.Key, dst []brick.Mark) ([]brick.Mark, error)
	DropMarks(link placement.LinkID, m placement.Member, ver uint64, done func(error))
	MarkCount(placement.LinkID, placement.Member) int64
	AddMissing(link placement.LinkID, b placement.Bucket, marks []brick.Mark, last placement.Stamp, done func(error))
	Missing(link placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error)
	MissingCount(placement.LinkID) int64
	History(placement.LinkID, placement.Bucket) brick.History
	AddHistory(placement.LinkID, placement.Bucket, brick.History)
	AppendFill(*brick.Record) error
	AppendRepair(*brick.Record) error
	Keys(f placement.Family, b placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error)
	Families([]placement.Family) ([]placement.Family, error)
	Sums(placement.Key, *brick.Sums) error
	Discard(link placement.LinkID, buckets func(placement.Bucket) bool, families []placement.Family, done func(error))
}

// Transport carries messages to other nodes. Send copies what it needs of m before it returns. It
// never blocks and never calls back, and it returns false if there is no connection or no room.
// Messages of one class arrive in the order of the calls. When the connection breaks, all later
// ones are lost until Down and Up have been called.
type Transport interface {
	Send(to placement.NodeID, m *wire.Message) bool
}

// Shards reads sealed blocks. *shard.Service implements it and documents the method.
type Shards interface {
	Read(link placement.LinkID, key placement.Key, seals *placement.Seals, done func(got *shard.Blocks, sure bool))
}

// Config has the parameters of a Server. Self, Incarnation, Store, Pool, Clock, Times and Propose
// are required; Transport too, unless all links have one member.
type Config struct {
	Self        placement.NodeID
	Incarnation uint64
	Store       Store
	Recovery    *brick.Recovery // what opening the brick has found; nil: it has found nothing
	Pool        *slab.Pool
	Cache       *cache.Cache // the brick's, if it has one
	Clock       times.Clock
	Times       times.Times
	Transport   Transport
	Shards      Shards     // required if there are parity disks
	ReadSource  ReadSource // required if there are references
	// Propose asks for a change of the cluster state (package meta). The node repeats the call until
	// Apply brings the change, so an attempt may fail without a report. Propose must not block or call
	// back.
	Propose func(Proposal)
	Log     *slog.Logger // default: none

	// LazyBytes bounds the memory of writes that were acknowledged before they are durable; default 64
	// MiB. Beyond it, writes are acknowledged when they are durable.
	LazyBytes int64
	// FillRate bounds the copying of missing blocks over all links, in bytes per second; default 1
	// GiB/s, negative: no bound. While hosts are active, less is copied anyway. See SetFillRate.
	FillRate int64
}

// Proposal is a change of the cluster state that a Server asks for.
type Proposal struct {
	Kind   ProposalKind
	Link   placement.LinkID
	Member placement.Member // the member that the proposal is about
	By     placement.Member // this node's member
	Ver    uint64           // the link's version; the proposal is void under any other
}

// ProposalKind says what change is proposed.
type ProposalKind uint8

const (
	// Rejoined says that Member has all that it needs to be in sync again, except for blocks that it
	// knows to be missing (R9). The head proposes it, or a member in sync that has come to miss blocks,
	// for itself.
	Rejoined ProposalKind = iota + 1
	// Filled says that Member, which is this node's, misses no block any more, or only
	// blocks that no member has.
	Filled
	// Complain says that the head has not been able to replicate to Member for
	// Times.Complain (docs/internals/protocol.md, Exclusion). If Member is this node's, its disk
	// has failed.
	Complain
	// Reopen asks for a new Ver, because this node's lease had lapsed (R5) and is back.
	Reopen
	// Fenced says that this node has stopped serving the link, as it was asked to.
	Fenced
	// Slow says that Member, which may be this node's, has taken longer than
	// Times.Complain for many of its latest records (docs/internals/protocol.md, Exclusion).
	Slow
)

var proposalNames = [...]string{Rejoined: "rejoined", Filled: "filled", Complain: "complain", Reopen: "reopen", Fenced: "fenced", Slow: "slow"}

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

	InFlight int    // operations that are not committed
	Marks    uint64 // blocks that the members out of sync lack, as counted here
	Missing  uint64 // blocks that are missing here
	// Unrecoverable is how many of the missing blocks no member has any more, as far as all have been
	// asked. Reading one is a medium error, and writing it makes it good again.
	Unrecoverable uint64
	Copied        uint64        // blocks copied to this member since it last rejoined
	Rate          uint64        // present speed of the copying, in bytes per second
	Full          bool          // there is no space here: the link was left, or copying has stopped
	Joining       int           // 1 while this head lets a member in again (R9), else -1
	Since         time.Duration // when Ver was applied here, on the Clock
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
		c.Transport = nowhere{}
	}
	if c.Propose == nil {
		c.Propose = func(Proposal) {}
	}
}

// nowhere is the transport of a node that has no others.
type nowhere struct{}

func (nowhere) Send(placement.NodeID, *wire.Message) bool { return false }
