package lun

import "context"

// Disk is the sparse virtual disk behind a logical unit. It uses only standard library types, so that the
// target and the cluster never import each other. Package appliance connects them.
//
// Offsets and lengths are in bytes and are multiples of BlockSize. All methods may be called from any
// goroutine. The asynchronous methods (those with a done argument) never block on a drive or a peer. They
// call done exactly once, from any goroutine, possibly before they return; done must not block. Callers on a
// hot path keep one func value per command, so that passing it does not allocate.
//
// Overlapping commands are ordered by admission, that is, by the order of the calls. A read served after a
// write's done(nil) sees that write. A write is atomic within each 64 KiB chunk that it touches, but not
// across chunks: after a crash, after an error, and for concurrent readers, a chunk has either all of the
// write's data or none.
//
// Every error from a Disk is one of the following. Use errors.Is and errors.As to distinguish them.
//
//	syscall.ENOSPC       an allocating write found no space; nothing was written
//	syscall.EROFS        the disk is read-only
//	syscall.EINVAL       the range is unaligned or extends beyond the disk
//	context.Canceled     the command was cancelled and never takes effect
//	MediumError          stored data failed its checksum and cannot be repaired
//	Busy                 a temporary failure; parts of the command may have been done,
//	                     but nothing more will be
//	anything else        the data cannot be reached; the session is dropped, so that
//	                     the initiator never sees a final error
//
// A Disk retries internally for as long as a command may take, so callers do not retry a failed operation.
type Disk interface {
	// Size returns the disk's current size in bytes.
	Size() uint64

	// BlockSize returns the logical block length in bytes, 512 or 4096. It never changes.
	BlockSize() int

	// WriteCache reports whether writes may be acknowledged before they are
	// durable (WCE). It may change while the disk is in use.
	WriteCache() bool

	// ReadOnly reports whether writes are refused with syscall.EROFS.
	ReadOnly() bool

	// Read reads n > 0 bytes at off. On success, vec holds the data in order, in borrowed buffers that are
	// valid until Release(loan). On error, vec and loan are nil.
	Read(off uint64, n int, done func(vec [][]byte, loan any, err error))

	// Reserve lends buffers for a write of n bytes at off, where 0 < n <= MaxTransfer. The lengths in vec add
	// up to n. The caller fills the buffers and returns them with exactly one call of Write or Release.
	// Reserve never fails for lack of memory, because the callers' command windows limit how much they
	// borrow.
	Reserve(off uint64, n int) (vec [][]byte, loan any, err error)

	// Write writes the data in loan (from Reserve) and takes over the loan. On done(nil) the data is
	// readable. If fua is set or WriteCache is false, it is also durable.
	Write(loan any, fua bool, done func(error))

	// Release returns buffers that were borrowed from Read or Reserve.
	Release(loan any)

	// CompareAndWrite atomically compares the bytes at off with compare and, if they are equal, writes data.
	// Both slices have the same length, and the range lies within one 4 KiB block. miscompare is the offset
	// of the first differing byte, or -1 if all were equal, in which case data is durable as after Write with
	// fua. The Disk retains neither slice after done.
	CompareAndWrite(off uint64, compare, data []byte, done func(miscompare int, err error))

	// Zero makes n bytes at off read as zeros. If unmap is set, Zero must also free the space of whole 4 KiB
	// blocks before it calls done. If unmap is not set, it may still free that space. Zero gives the same
	// durability as Write.
	Zero(off uint64, n uint64, unmap bool, done func(error))

	// Flush makes everything durable that was acknowledged before the call, on this node or on any other.
	Flush(done func(error))

	// Provisioned reports whether the block at off is mapped to space. run is the number of bytes
	// from off, at least one block and at most limit, for which the answer is the same.
	Provisioned(off, limit uint64) (mapped bool, run uint64, err error)
}

// MaxTransfer is the maximum length of one Read or Reserve, in bytes. The device server refuses longer commands,
// and VPD page B0h reports the limit. The limit is this high because ESXi passes on the requests of its virtual
// machines, and these requests are up to 32 MiB long.
const MaxTransfer = 32 << 20

// MediumError is an error that names the bytes that could not be read.
type MediumError interface {
	error
	// BadRange returns the first unreadable range of the request, in bytes of the disk.
	BadRange() (off, n uint64)
}

// Reservations stores the reservations and mode parameters of a logical unit. It holds one
// versioned value, which the whole cluster agrees on and which survives every restart. Only
// package lun encodes and decodes the value; the store just compares versions and swaps values.
type Reservations interface {
	// Load returns the current value and its version. Callers must not modify the value. If the unit never
	// had reservations, the version is 0 and the value is empty. Load does not block.
	Load() (value []byte, version uint64)

	// Store replaces the value if its version still equals version, and otherwise returns ErrStale. On
	// success the new value is durable and known to all nodes. After any other error the outcome is unknown.
	//
	// revokes means that the new value takes access away from a nexus. Store then returns only when no
	// command admitted under the older value can take effect on any node. Store waits in the same way if an
	// earlier Store that revoked access has failed. To give this guarantee, each node calls its watcher (see
	// Watch), and then waits for or refuses the commands that were issued to the disk under the older value.
	Store(ctx context.Context, value []byte, version uint64, revokes bool) error

	// Watch registers f as the unit's watcher. The store calls f after every change of the value, once Load
	// returns the new value, and holds no lock during the call. After f has returned, the unit issues no more
	// commands that the new value forbids. There is one watcher per unit; nil removes it.
	Watch(f func())
}

// Syncer is implemented by Reservations that other nodes may change. For other Reservations, Load always
// returns the current value.
type Syncer interface {
	// Sync calls done(nil), from any goroutine, when two things are true:
	//   - Load includes every change that was committed before the call.
	//   - No command whose access these changes have revoked can still take effect. This holds even if the
	//     Store that revoked the access has failed.
	//
	// If Sync cannot ensure this at present, it calls done with the reason. It does not block.
	Sync(done func(error))
}

// Shared is implemented by Reservations that several nodes serve. The nodes may learn of a change at
// different times and may run different versions of petal.
type Shared interface {
	// Announce returns when the watchers of all nodes that serve the unit have seen the current value, or
	// when ctx is done. It does not wait long for an unresponsive node.
	Announce(ctx context.Context)

	// Upgraded reports whether all nodes can read every format of the value. It does not block.
	Upgraded() bool
}
