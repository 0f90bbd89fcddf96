package vfs

import (
	"io"
	"syscall"
	_ "unsafe" // for go:linkname
)

// ReaderAt reads a file that somebody else has opened and keeps open, in the way of this package's own
// files: other goroutines get the processor meanwhile. path is for errors.
func ReaderAt(fd uintptr, path string) io.ReaderAt { return &osFile{fd: int(fd), path: path} }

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
