package vfs

import (
	"math/bits"
	"syscall"
	_ "unsafe" // for go:linkname
)

// Borrow returns the File of a descriptor that somebody else has opened, keeps open and closes. While its
// reads and syncs wait, other goroutines get the processor. path is for errors.
func Borrow(fd uintptr, path string) File { return &osFile{fd: int(fd), path: path} }

// waitingAllocate is fallocate(2). Where registers have 32 bits, each architecture has its own way to
// pass the numbers, and the call keeps its processor.
func waitingAllocate(fd int, mode uint32, off, n int64) error {
	if bits.UintSize < 64 {
		return syscall.Fallocate(fd, mode, off, n)
	}
	if _, errno := waitingCall(syscall.SYS_FALLOCATE, uintptr(fd), uintptr(mode), uintptr(off), uintptr(n), 0); errno != 0 {
		return errno
	}
	return nil
}

// waitingCall is a system call that waits for the disk. It gives up its processor at once. An
// ordinary one keeps it until the runtime's monitor notices, and other goroutines stand still
// meanwhile. The runtime promises to keep these two functions (go.dev/issue/67401).
//
// Nothing between them may grow the stack or be instrumented.
//
//go:nosplit
//go:norace
//go:uintptrescapes
func waitingCall(trap, a1, a2, a3, a4, a5 uintptr) (int, syscall.Errno) {
	entersyscallblock()
	n, _, errno := syscall.RawSyscall6(trap, a1, a2, a3, a4, a5, 0)
	exitsyscall()
	return int(n), errno
}

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
