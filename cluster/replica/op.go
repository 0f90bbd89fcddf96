package replica

import (
	"time"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// OpKind is the kind of an Op.
type OpKind uint8

const (
	Read            OpKind = iota // returns the bytes
	Write                         // writes Buf
	Zero                          // makes the bytes read as zeros, and frees whole blocks
	CompareAndWrite               // writes the second half of Buf if the bytes equal the first half

	// The remaining kinds are for background work. They affect every block that the byte range touches.
	Erase // erases the blocks in the child epoch of a merge; the parent must already hold them
	// MoveSeals copies the blocks' seals from the child epoch of a merge to the parent. Result.Bad lists the
	// blocks whose seals the parent already had.
	MoveSeals
	Lose // marks the blocks as lost in a merge or a copy; reads return a medium error until they are rewritten
	// Move moves the chunk from the child epoch of a merge to the parent. Result.Bad lists all blocks if the
	// chunk was moved, and is empty if the head has declined.
	Move
)

var opKindNames = [...]string{
	Read: "read", Write: "write", Zero: "zero", CompareAndWrite: "compare-and-write", Erase: "erase", MoveSeals: "move-seals", Lose: "lose",
	Move: "move",
}

func (k OpKind) String() string {
	if int(k) < len(opKindNames) {
		return opKindNames[k]
	}
	return "unknown"
}

// Op is an operation on a byte range of one chunk: an initiator's command, or the part of a command that lies
// in the chunk. The caller sets all fields except Result and calls Server.Do. It must not touch the op until
// Done is called, which happens exactly once. The op may then be reused.
type Op struct {
	Kind OpKind
	// ID uniquely identifies the op in the cluster. An op that is resent, to any node, keeps its ID (R12).
	ID placement.OpID
	// Again must be set on every attempt but the first, since the op may already have reached a node.
	Again bool
	// Local makes a read fail with Redirect if this node cannot serve it from its own drives.
	Local bool
	// Lazy allows a write to be acknowledged before it is durable (docs/internals/target.md).
	Lazy bool
	// IfLost makes a Write replace only the first run of its blocks that no copy can supply. Result.Bad lists the blocks
	// that need not be offered again: that run, or blocks that stay as they are. It may be empty if the op was resent.
	// Blocks that a drive fails to read are replaced only if such ops have found them failing for Times.GiveUp. Until then, the
	// status is Medium, and the caller must offer them again later.
	// From must be the start of a block.
	IfLost bool
	// IfAbsent limits IfLost to the blocks that lie in a gap or come from a reference. Blocks that were written since stay as they are,
	// even if they are unreadable. A Lose may have both flags too. All nodes must have change.LastingRepairs.
	IfAbsent bool
	// Job is set if the op is for a background job. It then waits for its turn at the drive (package share).
	Job bool
	// Timed asks for Result.Trace. All nodes must have change.TimedCommands.
	Timed bool

	// Key identifies the chunk. Key.Family and Key.Node (the disk's first epoch) identify the disk.
	Key placement.Key
	// From and To are byte offsets in the chunk. They are multiples of 512, and From < To.
	From, To uint32
	// Ahead is the number of whole chunks, below RunChunks, that directly follow this whole chunk in the same command
	// and are sent to the same node. It is only a hint. A Write with Ahead places these chunks next to its own. A
	// Read with Ahead prefetches them, so only the first Read of a run sets it. On a parity disk with k data shards,
	// only every k-th of these chunks is read from the same node.
	Ahead int
	// VVer is the version of the disk that the coordinator saw when it created the op (R1).
	VVer uint64
	// Ver is the link's version as the coordinator knows it, or 0. If it is lower than this node's, the
	// status is Redirect; if it is higher, the op waits briefly for that version.
	Ver uint64
	// Age is an upper bound on the time that the op took to reach this node (R13), until the node's clock showed Arrived.
	// If Arrived is 0, the op arrives with the call of Do.
	Age, Arrived time.Duration
	// Deadline, unless it is 0, is the time after which an op of this node's own coordinator is refused (R13).
	Deadline time.Duration

	// For a Write, Buf holds the whole blocks that [From, To) touches, in order; bytes outside the range are
	// ignored and may be overwritten. For a CompareAndWrite, Buf holds To-From bytes to compare, followed by
	// as many to write. Do takes its own references. The caller must not modify the memory before Done is
	// called. If the op succeeds, the caller must never modify it again.
	Buf *slab.Buf
	// Sum holds, for each block of a Write, the CRC32C of the part that lies within [From, To). The checksums
	// of whole blocks are stored unchanged.
	Sum [placement.BlocksPerChunk]uint32

	// Done is called when the op completes. It is called without locks, from any goroutine and possibly
	// before Do returns, and must not block.
	Done func(*Op)
	// Owner is for the caller's use.
	Owner any

	Result
}

// Cause is the reason for the status Medium. It is sent in the Code of a reply. A node of petal 0.2 always sends
// Corrupt.
type Cause uint8

const (
	Corrupt    Cause = iota // no copy matches its checksum
	DriveError              // the head's drive has failed to read the blocks
	Declared                // the blocks have lost seals, or lie in a gap
)

// Result is the outcome of an Op.
type Result struct {
	// Status is OK, or the reason for the failure:
	//
	//	Miscompare        At is the offset in the chunk of the first byte that differs
	//	NoSpace, Invalid  the op has not taken effect and never will
	//	Medium            no copy has the blocks in Bad, which a Read or a partial write
	//	                  needed; Bufs has zeros for them
	//	Redirect          ask Head or, if Head is 0, consult the cluster state again
	//	OldVVer           this node has the newer VVerHere; consult the cluster state again
	//	NotReady, NoLease, TooOld
	//	                  try again, on this node or another
	//	Canceled          the op was stopped by Cancel
	//	Failed            this node's drive has failed
	//
	// After NotReady, NoLease or Failed, a write may still take effect, because its record may be durable on
	// some member. To learn the outcome, call Do again with the same ID, or call Cancel.
	Status wire.Status
	// Bufs holds the whole blocks that a Read touches, in order. The caller releases them.
	Bufs  cache.Refs
	Bad   placement.Mask
	Cause Cause // why the blocks in Bad cannot be read
	At    uint32
	// Head and VerHere are set for Redirect. Head is the node to ask instead, or 0 if unknown. VerHere is the
	// link's version on this node.
	Head    placement.NodeID
	VerHere uint64
	// VVerHere is the disk's VVer on this node.
	VVerHere uint64
	// Load is the node's load when the op completed. Coordinators use it to choose the copy for the next
	// read, and to delay the reply to a write.
	Load wire.Load
	// Trace tells where a Timed op has waited. It is zero unless the status is OK or Miscompare.
	Trace waits.Trace
}

// first and count describe the range of blocks that the op touches.
func (op *Op) first() int { return int(op.From / placement.BlockSize) }
func (op *Op) count() int { return int((op.To-1)/placement.BlockSize) - op.first() + 1 }
func (op *Op) bytes() int { return int(op.To - op.From) }

func (op *Op) mask() placement.Mask { return placement.Span(op.first(), op.count()) }

// partialFirst and partialLast report whether the op starts or ends inside a block.
func (op *Op) partialFirst() bool { return op.From%placement.BlockSize != 0 }
func (op *Op) partialLast() bool  { return op.To%placement.BlockSize != 0 }

// valid reports whether the op is well-formed. The rest of the package assumes that it is.
func (op *Op) valid() bool {
	if op.From >= op.To || op.To > placement.ChunkSize || op.From%sector != 0 || op.To%sector != 0 {
		return false
	}
	if op.Key.Family == 0 || op.Key.Node == 0 || op.Key.Chunk > maxChunk || op.Done == nil {
		return false
	}
	switch op.Kind {
	case Read, Zero, Erase, MoveSeals, Lose, Move:
		return true
	case Write:
		return op.Buf != nil && op.Buf.Len() == op.count()*placement.BlockSize && !(op.IfLost && op.partialFirst())
	case CompareAndWrite:
		return op.Buf != nil && op.Buf.Len() == 2*op.bytes()
	}
	return false
}

const (
	sector   = 512       // smallest logical block size
	maxChunk = 1<<48 - 1 // offsets are below 2^64 bytes
)
