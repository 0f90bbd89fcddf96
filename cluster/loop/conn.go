package loop

import (
	"cmp"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	turnBytes = 256 << 10 // a task that has transferred this much without waiting continues in the next turn
	iovMax    = 1024      // maximum number of buffers in one system call
)

// Conn is a TCP connection whose events go to a Loop. It implements net.Conn and syscall.Conn, with one restriction:
// only the owner of the task Reader may read, and only the owner of the task Writer may write. Any goroutine may call
// the other methods.
type Conn struct {
	loop          *Loop
	local, remote net.Addr
	in, out       direction
	pausable      Pausable // nil for an ordinary connection

	// unusual is set after an error, the end of the stream, or urgent data. A short read then does not prove that
	// the next read would have to wait.
	unusual atomic.Bool

	closed atomic.Bool
	mu     sync.RWMutex // held for reading during system calls, so that Close cannot release fd meanwhile
	fd     int
}

// direction is the state of the reading or the writing half of a Conn.
type direction struct {
	task    *Task
	events  atomic.Uint64 // incremented whenever the socket may have become ready
	waiting atomic.Bool   // the task must be woken at the next event

	// These fields belong to the task's owner.
	exhausted uint64 // the value of events at which the socket was last found not to be ready
	moved     int    // bytes transferred since the task was last suspended
	iov       []unix.Iovec

	mu       sync.Mutex
	timer    *time.Timer // wakes the task at the deadline
	deadline atomic.Pointer[time.Time]
}

// Pausable is a wrapper of a TCP connection that simulates a broken network. A Conn that replaces it transfers no data
// while Paused returns true.
type Pausable interface {
	Unwrap() net.Conn
	Paused() bool
}

// pauseCheck is the interval at which a paused Conn calls Pausable.Paused.
const pauseCheck = 10 * time.Millisecond

// Adopt moves a TCP connection from the Go runtime's poller to the loop, and closes the original. The original must
// not be in use, and its deadlines are not copied. If Adopt fails, the original is unchanged. The error is
// errors.ErrUnsupported if the loop is nil or the connection is neither a *net.TCPConn nor a Pausable one.
func (l *Loop) Adopt(original net.Conn) (*Conn, error) {
	pausable, _ := original.(Pausable)
	if pausable != nil {
		original = pausable.Unwrap()
	}
	tcp, ok := original.(*net.TCPConn)
	if !ok || l == nil {
		return nil, errors.ErrUnsupported
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil, err
	}
	c := &Conn{loop: l, local: tcp.LocalAddr(), remote: tcp.RemoteAddr(), pausable: pausable}
	c.in.task, c.out.task = l.NewTask(Receive), l.NewTask(Send)
	c.in.events.Store(1)
	c.out.events.Store(1)
	gone := raw.Control(func(fd uintptr) { c.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err := cmp.Or(gone, os.NewSyscallError("fcntl", err)); err != nil {
		return nil, err
	}
	if err := l.watch(c.fd, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP|unix.EPOLLPRI, c.notify); err != nil {
		unix.Close(c.fd)
		return nil, err
	}
	if err := tcp.Close(); err != nil { // another goroutine has closed the connection meanwhile
		c.Close()
		return nil, err
	}
	return c, nil
}

// Reader returns the task that waits when there is nothing to read. It runs in the phase Receive.
func (c *Conn) Reader() *Task { return c.in.task }

// Writer returns the task that waits when the socket is full. It runs in the phase Send.
func (c *Conn) Writer() *Task { return c.out.task }

// notify handles events of the socket. The caller holds Loop.mu.
func (c *Conn) notify(events uint32) {
	if events&^(unix.EPOLLIN|unix.EPOLLOUT) != 0 {
		c.unusual.Store(true)
		events = unix.EPOLLIN | unix.EPOLLOUT
	}
	if events&unix.EPOLLIN != 0 {
		c.in.notify()
	}
	if events&unix.EPOLLOUT != 0 {
		c.out.notify()
	}
}

func (d *direction) notify() {
	if d.events.Add(1); d.waiting.Load() {
		d.task.wake()
	}
}

// attempt calls try until it returns true. After it has returned false, attempt waits for an event of the socket.
// The result is the value of d.events before the last call.
func (c *Conn) attempt(d *direction, try func(fd uintptr) bool) (events uint64, err error) {
	for {
		switch {
		case c.closed.Load():
			return 0, net.ErrClosed
		case d.expired():
			return 0, os.ErrDeadlineExceeded
		case c.pausable != nil && c.pausable.Paused():
			timer := time.AfterFunc(pauseCheck, d.task.Wake)
			d.task.Wait()
			timer.Stop()
			continue
		}
		done := false
		events = d.events.Load()
		if err := c.control(func(fd uintptr) { done = try(fd) }); err != nil || done {
			return events, err
		}
		c.await(d, events)
	}
}

// await waits until d.events differs from the given value, the connection is closed, or the deadline has passed.
func (c *Conn) await(d *direction, events uint64) {
	d.waiting.Store(true)
	for d.events.Load() == events && !c.closed.Load() && !d.expired() {
		d.moved = 0
		d.task.Wait()
	}
	d.waiting.Store(false)
}

// control calls f with the socket's descriptor, unless the connection is closed.
func (c *Conn) control(f func(fd uintptr)) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.closed.Load() {
		return net.ErrClosed
	}
	f(uintptr(c.fd))
	return nil
}

// transfer makes one successful call of readv or writev, and returns the number of bytes.
func (c *Conn) transfer(d *direction, call uintptr, v [][]byte) (int, error) {
	total := 0
	d.iov = d.iov[:0]
	for _, b := range v {
		if len(b) > 0 && len(d.iov) < iovMax {
			iov := unix.Iovec{Base: &b[0]}
			iov.SetLen(len(b))
			d.iov, total = append(d.iov, iov), total+len(b)
		}
	}
	if total == 0 {
		return 0, nil
	}
	defer clear(d.iov)
	if c.await(d, d.exhausted); d.moved >= turnBytes {
		d.moved = 0
		d.task.yield()
	}
	var (
		n     uintptr
		errno unix.Errno
	)
	events, err := c.attempt(d, func(fd uintptr) bool {
		for errno = unix.EINTR; errno == unix.EINTR; {
			n, _, errno = unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(&d.iov[0])), uintptr(len(d.iov)))
		}
		return errno != unix.EAGAIN
	})
	switch {
	case err != nil:
		return 0, c.opError(d, err)
	case errno != 0:
		return 0, c.opError(d, errno)
	case n == 0:
		return 0, io.EOF
	case int(n) < total && d == &c.in && !c.unusual.Load():
		d.exhausted = events // a short read has emptied the socket, so save the call that would find it empty
	}
	d.moved += int(n)
	return int(n), nil
}

// opError wraps an error as package net does.
func (c *Conn) opError(d *direction, err error) error {
	op := "read"
	if d == &c.out {
		op = "write"
	}
	if errno, ok := err.(unix.Errno); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) { return c.ReadVector([][]byte{b}) }

// ReadVector reads into several buffers, in order. It waits for at least one byte.
func (c *Conn) ReadVector(v [][]byte) (int, error) { return c.transfer(&c.in, unix.SYS_READV, v) }

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) { return c.WriteVector([][]byte{b}) }

// WriteVector writes all of v, and returns the number of bytes written. It modifies v, but not the data.
func (c *Conn) WriteVector(v [][]byte) (total int, err error) {
	for len(v) > 0 && err == nil {
		var n int
		n, err = c.transfer(&c.out, unix.SYS_WRITEV, v)
		for total += n; len(v) > 0 && n >= len(v[0]); v = v[1:] {
			n -= len(v[0])
		}
		if n > 0 {
			v[0] = v[0][n:]
		}
	}
	return total, err
}

// Close closes the socket. Reads and writes that are waiting fail with net.ErrClosed.
func (c *Conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	c.SetDeadline(time.Time{}) // stops the timers and wakes the tasks
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loop.forget(c.fd)
	return os.NewSyscallError("close", unix.Close(c.fd))
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.in.setDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.out.setDeadline(t) }

func (d *direction) expired() bool {
	deadline := d.deadline.Load()
	return deadline != nil && time.Until(*deadline) <= 0
}

func (d *direction) setDeadline(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
	}
	if t.IsZero() {
		d.deadline.Store(nil)
		d.task.Wake()
		return nil
	}
	now := time.Now()
	t = now.Add(t.Sub(now)) // follow the monotonic clock, as the timer does
	d.deadline.Store(&t)
	d.timer = time.AfterFunc(t.Sub(now), d.task.Wake)
	return nil
}

// SyscallConn implements syscall.Conn.
func (c *Conn) SyscallConn() (syscall.RawConn, error) { return rawConn{c}, nil }

type rawConn struct{ c *Conn }

func (r rawConn) Control(f func(fd uintptr)) error    { return r.c.control(f) }
func (r rawConn) Read(f func(fd uintptr) bool) error  { return r.attempt(&r.c.in, f) }
func (r rawConn) Write(f func(fd uintptr) bool) error { return r.attempt(&r.c.out, f) }

func (r rawConn) attempt(d *direction, f func(fd uintptr) bool) error {
	if _, err := r.c.attempt(d, f); err != nil {
		return r.c.opError(d, err)
	}
	return nil
}
