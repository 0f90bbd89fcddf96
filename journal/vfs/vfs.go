// Package vfs is the file system interface of the journal and the bricks. It has few operations, and each
// documents what it makes durable. There are three implementations. [OS] uses O_DIRECT and O_DSYNC on a real
// file system. [Memory] simulates a drive that can crash, with a seed deciding which unsynced writes are
// lost, torn or reordered. [Fault] wraps another file system and injects errors from a plan.
//
// It is not a general file system: it has no permissions, links, file positions or short writes.
//
// The package assumes the following about a drive. After a crash, an unsynced write may be complete, torn at
// any 512-byte boundary, or absent, in any order relative to other writes. A synced write survives, although
// it may be corrupted later. After a failed sync the state of earlier writes is unknown, so callers treat the
// drive as failed and do not retry.
package vfs

import (
	"errors"
	"io"
	"io/fs"
	"slices"
	"syscall"
)

// BlockSize is the alignment of offsets, lengths and memory in files opened
// with Direct, in bytes.
const BlockSize = 4096

// SectorSize is the unit in which an unsynced write may tear, in bytes.
const SectorSize = 512

// Full reports whether an operation failed for lack of a resource that may become available again: file
// system space, quota or file descriptors. The operation had no effect or a partial one, and may be retried.
func Full(err error) bool {
	for _, e := range [...]syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// Broken reports whether an operation failed because of the drive or of damage to its file system. Linux has many codes
// for that, depending on the driver and the file system: EIO, EUCLEAN, EBADMSG, ENODATA, EILSEQ, EREMOTEIO, ENXIO, ETIMEDOUT,
// EROFS and others. Every code therefore counts, except those that describe the request, the caller or a lack of resources.
func Broken(err error) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && !Full(errno) && !slices.Contains(notTheDrive, errno)
}

var notTheDrive = []syscall.Errno{syscall.ENOENT, syscall.EEXIST, syscall.ENOTEMPTY, syscall.ENOTDIR, syscall.EISDIR, syscall.ELOOP,
	syscall.ENAMETOOLONG, syscall.EACCES, syscall.EPERM, syscall.EINVAL, syscall.EOPNOTSUPP, syscall.ENOSYS, syscall.ENOMEM, syscall.EINTR}

// FS is a directory tree that belongs to one owner. Names are slash-separated and relative to its
// root. All methods may be called from any goroutine.
type FS interface {
	// Open opens an existing file for reading and writing.
	Open(name string, how Mode) (File, error)
	// Create creates an empty file. It fails with fs.ErrExist if the name exists. The name is durable after
	// SyncDir of its directory.
	Create(name string, how Mode) (File, error)
	Remove(name string) error
	// Rename renames a file, and replaces any file that has the new name. The change is durable after
	// SyncDir.
	Rename(from, to string) error
	MkdirAll(name string) error
	// List returns the names in a directory, sorted.
	List(dir string) ([]string, error)
	Stat(name string) (fs.FileInfo, error)
	SyncDir(dir string) error
	// Free returns the bytes that can still be allocated, and the total.
	Free() (avail, total uint64, err error)
	// Lock takes an exclusive lock on the named file, creating the file if necessary. The lock lasts until
	// the Closer is closed or the process exits. If the lock is already held, the error wraps ErrLocked and
	// names the holder.
	Lock(name string) (io.Closer, error)
	// Direct reports whether files opened with Direct really bypass the page cache. It is false on
	// file systems without O_DIRECT, where Open uses the page cache.
	Direct() bool
}

// Mode selects how a file's writes behave.
type Mode uint8

const (
	// Direct bypasses the page cache: offsets, lengths and memory must be
	// multiples of 4096.
	Direct Mode = 1 << iota
	// DSync makes every write durable before the call returns.
	DSync
)

// File is an open file. All methods except Close may be called from any goroutine.
type File interface {
	// ReadAt reads len(p) bytes at off, or fails; a short read at the end of the
	// file is io.EOF as for io.ReaderAt. It does not allocate.
	ReadAt(p []byte, off int64) (int, error)
	// WriteAt writes all of p at off. The data is durable on return if the file was opened with DSync, and
	// otherwise after Sync.
	WriteAt(p []byte, off int64) (int, error)
	// WriteVec writes the parts consecutively at off, as one request where possible (pwritev; more than 1,024
	// parts take several requests). Durability is as for WriteAt. WriteVec does not allocate or retain
	// anything.
	WriteVec(vec [][]byte, off int64) (int, error)
	// ReadVec fills the parts consecutively from off (preadv). Otherwise it is like ReadAt.
	ReadVec(vec [][]byte, off int64) (int, error)
	// Sync makes all earlier writes of this file durable (fdatasync).
	Sync() error
	// Allocate reserves space for the range (fallocate). It does not change the data or, with keepSize, the
	// size. If the file system does not support this, it returns errors.ErrUnsupported and changes nothing.
	// If space runs out, part of the range may have been reserved.
	Allocate(off, n int64, keepSize bool) error
	// Punch releases the space of the range, which then reads as zeros (fallocate PUNCH_HOLE). If the file
	// system does not support this, it returns errors.ErrUnsupported and changes nothing.
	Punch(off, n int64) error
	Truncate(size int64) error
	Size() (int64, error)
	// Allocated returns the bytes that the file occupies, which may include file system metadata.
	Allocated() (int64, error)
	Close() error
}
