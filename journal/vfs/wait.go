package vfs

import (
	"math/bits"
	"syscall"
	_ "unsafe" // for go:linkname
)

// Borrow returns a File for a descriptor that the caller keeps open and closes itself. Reads and syncs
// through the File release their Go processor while they block (see waitingCall), unlike those of an os.File.
// path is used in errors.
func Borrow(fd uintptr, path string) File { return &osFile{fd: int(fd), path: path} }

// waitingAllocate is fallocate(2) through waitingCall. Each 32-bit architecture passes the arguments
// differently, so on those it uses the ordinary call, which keeps its Go processor (P).
func waitingAllocate(fd int, mode uint32, off, n int64) error {
	if bits.UintSize < 64 {
		return syscall.Fallocate(fd, mode, off, n)
	}
	if _, errno := waitingCall(syscall.SYS_FALLOCATE, uintptr(fd), uintptr(mode), uintptr(off), uintptr(n), 0); errno != 0 {
		return errno
	}
	return nil
}

// waitingCall makes a system call that waits for the drive. It first releases the goroutine's Go processor
// (P), so that other goroutines can run. An ordinary system call keeps the P until the runtime's monitor
// thread notices that the call is blocked, which stalls other goroutines. The Go project has promised not to
// remove the internal functions entersyscallblock and exitsyscall (go.dev/issue/67401).
//
// No code between these two calls may grow the stack or be instrumented.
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
