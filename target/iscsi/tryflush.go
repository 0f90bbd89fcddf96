package iscsi

import (
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// iovMax is how many vectors one writev(2) takes (UIO_MAXIOV).
const iovMax = 1024

// TryFlusher sends as much of a Writer's pending data as the connection accepts without blocking. This lets
// the goroutine that completes a command send the response itself. Another goroutine is needed only when the
// socket is full.
type TryFlusher struct {
	raw  syscall.RawConn
	iovs []unix.Iovec
	n    uintptr // bytes sent
	err  error
	wait bool                  // whether to wait until the connection accepts data
	call func(fd uintptr) bool // t.writev, bound once to avoid an allocation per call
}

// NewTryFlusher returns a TryFlusher for a socket in non-blocking mode. All sockets of package
// net are in that mode.
func NewTryFlusher(c syscall.Conn) (*TryFlusher, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	t := &TryFlusher{raw: raw}
	t.call = t.writev
	return t, nil
}

// Flush sends what it can without waiting, and reports whether everything has been sent. If not,
// the caller must call Writer.Flush or this method again. It is not safe for concurrent use.
func (t *TryFlusher) Flush(w *Writer) (bool, error) {
	t.wait = false
	for w.Pending() > 0 {
		n, err := t.once(w)
		if n == 0 || err != nil {
			return false, err
		}
	}
	w.reset()
	return true, nil
}

// FlushWait blocks until all pending data has been sent. After each write that leaves data pending, it increments
// the counter *taken, so that the caller can observe the progress. The connection's write deadline applies.
// FlushWait is not safe for concurrent use.
func (t *TryFlusher) FlushWait(w *Writer, taken *atomic.Uint32) error {
	t.wait = true
	for w.Pending() > 0 {
		if _, err := t.once(w); err != nil {
			return err
		}
		if w.Pending() > 0 {
			taken.Add(1)
		}
	}
	w.reset()
	return nil
}

// once makes one successful writev call and returns the number of bytes sent. It returns 0 if the call would
// block and t.wait is false.
func (t *TryFlusher) once(w *Writer) (int, error) {
	t.iovs = appendIovecs(t.iovs[:0], w.vectors[w.first:])
	t.n, t.err = 0, nil
	err := t.raw.Write(t.call)
	clear(t.iovs)
	if err == nil {
		err = t.err
	}
	if err != nil {
		return 0, err
	}
	w.advance(int(t.n))
	return int(t.n), nil
}

// writev makes one attempt. It returns false if RawConn should wait and call it again.
func (t *TryFlusher) writev(fd uintptr) bool {
	for {
		n, _, errno := unix.Syscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&t.iovs[0])), uintptr(len(t.iovs)))
		switch errno {
		case 0:
			t.n = n
		case unix.EINTR:
			continue
		case unix.EAGAIN:
			return !t.wait
		default:
			t.err = errno
		}
		return true
	}
}

// advance drops the first n pending bytes.
func (w *Writer) advance(n int) {
	w.sent += uint64(n)
	for n > 0 {
		v := w.vectors[w.first]
		if n < len(v) {
			w.vectors[w.first] = v[n:]
			return
		}
		n -= len(v)
		w.vectors[w.first] = nil
		w.first++
	}
}
