package demo

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// process is a handle (a pidfd, Linux 5.3) of a process that need not be a child of this one. Unlike a process ID,
// it cannot refer to a later process, and it can be waited for.
type process struct{ fd int }

// openProcess returns a handle of a process. The error is os.ErrProcessDone if there is no
// process with that number.
func openProcess(pid int) (process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		err = os.ErrProcessDone
	}
	return process{fd}, os.NewSyscallError("pidfd_open", err)
}

func (p process) close() { unix.Close(p.fd) }

// signal sends a signal. If the process has ended, it does nothing.
func (p process) signal(sig unix.Signal) error {
	if err := unix.PidfdSendSignal(p.fd, sig, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return os.NewSyscallError("pidfd_send_signal", err)
	}
	return nil
}

// wait waits until all threads of the process have ended, so that its files and sockets are
// closed. It returns false if that takes longer than limit. It does not wait until the parent has
// read the exit status (until then the process is a zombie).
func (p process) wait(limit time.Duration) bool {
	deadline := time.Now().Add(limit)
	for {
		left := unix.NsecToTimespec(int64(max(0, time.Until(deadline))))
		n, err := unix.Ppoll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, &left, nil)
		if !errors.Is(err, unix.EINTR) {
			return n == 1
		}
	}
}
