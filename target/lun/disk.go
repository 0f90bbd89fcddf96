package lun

import "context"

// Disk is the sparse virtual disk behind a logical unit. Its consumer declares it here, with
// types of the standard library only, so that the target side and the cluster side never import
// each other. Package appliance connects them.
//
// Offsets and lengths are bytes and multiples of BlockSize. All methods may be
// called from any goroutine. The asynchronous ones (those with a done
// argument) never block on a disk or a peer in the caller's goroutine; done is
// called exactly once, from any goroutine, possibly before the method returns,
// and must not block. Callers on a hot path keep one func value per command,
// so that passing it allocates nothing.
//
// Overlapping commands are ordered by admission, that is by the order of the calls. A read served
// after a write's done(nil) sees that write. A write is atomic within each 64 KiB chunk that it
// touches, but not across chunks: after a crash, after an error, and for concurrent readers, a
// chunk has either all of the write's data or none.
//
// Every error that a Disk returns is one of these, to be distinguished with errors.Is and
// errors.As:
//
//	syscall.ENOSPC       an allocating write found no space; nothing was written
//	syscall.EROFS        the disk is read-only
//	syscall.EINVAL       the range is not aligned or leaves the disk
//	context.Canceled     the command was cancelled and never takes effect
//	MediumError          stored data failed its checksum and cannot be repaired
//	Busy                 what was not done never will be, but soon may again; of a
//	                     command that a Disk carries out in parts some may be done
//	anything else        the data cannot be reached; never reported to the
//	                     initiator as a final error (the session is dropped)
//
// A Disk retries by itself for as long as a command may take. So callers do not repeat an
// operation that failed.
type Disk interface {
	// Size returns the disk's present size in bytes.
	Size() uint64

	// BlockSize returns the logical block length in bytes, 512 or 4096. It never changes.
	BlockSize() int

	// WriteCache reports whether writes may be acknowledged before they are
	// durable (WCE). It may change while the disk is in use.
	WriteCache() bool

	// ReadOnly reports whether writes are refused with syscall.EROFS.
	ReadOnly() bool

	// Read reads n > 0 bytes at off. On success vec holds the data in order. It is lent, and valid
	// until Release(loan). On error vec and loan are nil.
	Read(off uint64, n int, done func(vec [][]byte, loan any, err error))

	// Reserve lends memory for a write of n > 0 bytes at off: the lengths of vec add up to n. The
	// borrower fills it and gives it back with exactly one of Write or Release. Reserve never fails
	// for lack of memory: the command windows of the users limit how much is lent. n is at most
	// MaxTransfer.
	Reserve(off uint64, n int) (vec [][]byte, loan any, err error)

	// Write writes the data in loan (from Reserve) and takes over the loan. On done(nil) the data is
	// readable. If fua is set or WriteCache is false, it is also durable.
	Write(loan any, fua bool, done func(error))

	// Release gives back memory lent by Read or Reserve.
	Release(loan any)

	// CompareAndWrite compares len(compare) bytes at off with compare and, if
	// they are equal, writes data (of the same length, inside one 4 KiB block), in
	// one atomic step. miscompare is the offset of the first byte that differs,
	// or -1 when all were equal and data is durable as for Write with fua.
	// Disk keeps neither slice after done.
	CompareAndWrite(off uint64, compare, data []byte, done func(miscompare int, err error))

	// Zero makes n bytes at off read as zeros. With unmap set, it also gives back the space where it
	// can (whole 4 KiB blocks), before it calls done. Without unmap it may still do so, because
	// zeros need no space. It is as durable as Write.
	Zero(off uint64, n uint64, unmap bool, done func(error))

	// Flush makes everything durable that was acknowledged before the call.
	Flush(done func(error))

	// Provisioned reports whether the block at off is mapped to space. run is the number of bytes
	// from off, at least one block and at most limit, for which the answer is the same.
	Provisioned(off, limit uint64) (mapped bool, run uint64, err error)
}

// MaxTransfer is the greatest length of one Read or Reserve, in bytes. The device server refuses
// longer commands, and VPD page B0h tells initiators the limit. ESXi passes on the requests of
// its guests, which are up to 32 MiB long.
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
	// Load returns the present value and its version. Callers must not modify the value. If the unit
	// never had reservations, the version is 0 and there is no value. Load does not block.
	Load() (value []byte, version uint64)

	// Store replaces the value if its version is still version. On return the new value is durable
	// and known everywhere. revokes says that the new value takes rights away. If it does, or if an
	// earlier one did and its Store failed, Store returns only when no command that was admitted
	// under the older value can take effect anywhere any more. For that, each node calls its
	// watcher. When the watcher has returned, the node waits for the commands that were handed to
	// the disk under the older value, or refuses them. Store returns ErrStale if the version has
	// changed. After any other error the outcome is open.
	Store(ctx context.Context, value []byte, version uint64, revokes bool) error

	// Watch registers f. The store calls f after every change of the value, with no lock held, when
	// Load returns the new value. When f has returned, the unit hands no more commands to the disk
	// that the older value allows and the new one does not. There is one watcher per unit; nil
	// removes it.
	Watch(f func())
}

// Syncer is implemented by Reservations that other nodes may change. Without it, Load always
// returns the present value.
type Syncer interface {
	// Sync calls done, from any goroutine, when two things are true: Load includes everything that
	// was agreed on before the call, and no command that only an older value allowed can take effect
	// any more, even if the Store that took the right away has failed. If that can't be ensured at
	// present, it calls done with the reason. Sync does not block.
	Sync(done func(error))
}

// Shared is implemented by Reservations that several nodes serve, which may learn of a change at
// different times and may run different releases.
type Shared interface {
	// Announce returns when the watchers of all nodes that serve the unit have seen the present
	// value, or when ctx ends. It does not wait long for a node that is silent.
	Announce(ctx context.Context)

	// Upgraded reports whether all nodes can read every format of the value. It does not block.
	Upgraded() bool
}
