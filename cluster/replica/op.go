package replica

import (
	"time"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// OpKind says what an Op does to its bytes.
type OpKind uint8

const (
	Read            OpKind = iota // returns the bytes
	Write                         // writes Buf
	Zero                          // makes the bytes read as zeros; whole blocks give their space back
	CompareAndWrite               // writes the second half of Buf if the bytes equal the first half

	// These are for background work, and concern all blocks that the bytes touch.
	Erase     // erases the blocks in the child epoch of a merge; the parent must have them
	MoveSeals // copies their seals from the child of a merge to the parent; Bad holds the blocks whose seals the parent already had
	Lose      // marks them as lost in a merge or a copy: reading them is a medium error until they are written
)

var opKindNames = [...]string{
	Read: "read", Write: "write", Zero: "zero", CompareAndWrite: "compare-and-write", Erase: "erase", MoveSeals: "move-seals", Lose: "lose",
}

func (k OpKind) String() string {
	if int(k) < len(opKindNames) {
		return opKindNames[k]
	}
	return "unknown"
}

// Op is an operation on bytes of one chunk: a command of an initiator, or the part of one that lies
// in the chunk. The caller fills in the fields before Result, calls Server.Do, and leaves the op
// alone until Done, which is called exactly once. After that the op is the caller's again and may
// be reused.
type Op struct {
	Kind OpKind
	// ID identifies the op among all chunks of all commands. If the op is sent again, to this node or
	// to another, it keeps its ID (R12).
	ID placement.OpID
	// Again must be set on every attempt but the first, since the op may already have reached a node.
	Again bool
	// Local asks for a read that fails with Redirect if this node can't serve it from its own drives.
	Local bool
	// Lazy allows a write to be acknowledged before it is durable (docs/internals/target.md).
	Lazy bool

	// Key identifies the chunk, and the disk by its first epoch.
	Key placement.Key
	// From and To are bytes of the chunk, From < To, multiples of 512.
	From, To uint32
	// VVer is the version of the virtual disk on which the coordinator has based the op (R1).
	VVer uint64
	// Ver is the link's version as far as the coordinator knows, 0 if it does not. If it is lower than
	// this node's, the status is Redirect; if it is higher, the op waits a little.
	Ver uint64
	// Age is an upper bound of the time that the op has been in flight to this node (R13).
	Age time.Duration

	// Buf of a Write has the blocks that [From, To) touches, whole and in order; its bytes outside of
	// the range are ignored and may be changed. Buf of a CompareAndWrite has To-From bytes to compare,
	// then as many to write. Do takes its own references. Nobody may change the memory before Done, nor
	// after it if the op succeeded.
	Buf *slab.Buf
	// Sum has the CRC32C of the part of each block of a Write that lies within [From, To). The sums of
	// whole blocks are stored as they are.
	Sum [placement.BlocksPerChunk]uint32

	// Done is called when the op has ended. It is called without locks, before Do returns or later,
	// from any goroutine, and must not block.
	Done func(*Op)
	// Owner is for the caller's use.
	Owner any

	Result
}

// Result is how an op ended.
type Result struct {
	// Status is OK, or says why the op had no effect:
	//
	//	Miscompare        At is the first byte of the chunk that differs
	//	NoSpace, Invalid  the op has not taken effect, and never will
	//	Medium            a Read, or the rest of a block that a write changes in part:
	//	                  no copy has the blocks Bad; Bufs has zeros for them
	//	Redirect          ask Head, or look at the agreed state again if Head is 0
	//	OldVVer           this server has the newer VVerHere: look at the agreed state again
	//	NotReady, NoLease, TooOld
	//	                  try again, at this server or another
	//	Canceled          the op was ended by Cancel
	//	Failed            this server's disk has failed
	//
	// After NotReady, NoLease and Failed an op that writes may still take effect,
	// because its record may be durable on some member. Only another Do with the
	// same ID, or Cancel, tells.
	Status wire.Status
	// Bufs are the blocks that a Read touches, whole and in order. The caller releases them.
	Bufs cache.Refs
	Bad  placement.Mask
	At   uint32
	// Head and VerHere come with Redirect: the node to ask instead, 0 if unknown, and the link's
	// version at this node.
	Head    placement.NodeID
	VerHere uint64
	// VVerHere is the virtual disk's VVer at this node.
	VVerHere uint64
	// Load is the node's load when the op ended. Coordinators choose the next copy to read by it
	// (docs/internals/protocol.md).
	Load wire.Load
}

// first and count are the blocks that the op touches.
func (op *Op) first() int { return int(op.From / placement.BlockSize) }
func (op *Op) count() int { return int((op.To-1)/placement.BlockSize) - op.first() + 1 }
func (op *Op) bytes() int { return int(op.To - op.From) }

// mask is the set of blocks that the op touches.
func (op *Op) mask() placement.Mask { return placement.Span(op.first(), op.count()) }

// head and tail report whether the first and the last block are touched in part.
func (op *Op) head() bool { return op.From%placement.BlockSize != 0 }
func (op *Op) tail() bool { return op.To%placement.BlockSize != 0 }

// valid reports whether the op makes sense: everything else relies on it.
func (op *Op) valid() bool {
	if op.From >= op.To || op.To > placement.ChunkSize || op.From%sector != 0 || op.To%sector != 0 {
		return false
	}
	if op.Key.Family == 0 || op.Key.Node == 0 || op.Key.Chunk > maxChunk || op.Done == nil {
		return false
	}
	switch op.Kind {
	case Read, Zero, Erase, MoveSeals, Lose:
		return true
	case Write:
		return op.Buf != nil && op.Buf.Len() == op.count()*placement.BlockSize
	case CompareAndWrite:
		return op.Buf != nil && op.Buf.Len() == 2*op.bytes()
	}
	return false
}

const (
	sector   = 512       // the least logical block
	maxChunk = 1<<48 - 1 // offsets are below 2^64 bytes
)
