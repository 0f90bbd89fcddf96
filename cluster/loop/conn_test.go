package loop

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// tcpPair returns both ends of a connection with small buffers.
func tcpPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if far, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr)); err == nil {
		near, err = listener.AcceptTCP()
	}
	if err != nil {
		t.Fatal(err)
	}
	near.SetWriteBuffer(128 << 10)
	far.SetReadBuffer(128 << 10)
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

func adopt(t *testing.T, l *Loop, original net.Conn) *Conn {
	t.Helper()
	c, err := l.Adopt(original)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// run runs f as the task, and returns a channel for its result.
func run(task *Task, f func() error) <-chan error {
	result := make(chan error, 1)
	go task.Run(func() { result <- f() })
	return result
}

func readByte(c *Conn) func() error {
	return func() error {
		_, err := c.Read(make([]byte, 1))
		return err
	}
}

// overfill writes more than the buffers of a tcpPair hold.
func overfill(c *Conn) func() error {
	return func() error {
		_, err := c.Write(make([]byte, 4<<20))
		return err
	}
}

func untilWaiting(t *testing.T, l *Loop, d *direction) {
	t.Helper()
	until(t, l, "the task waits for the socket", func() bool { return d.waiting.Load() && d.task.parked })
}

// TestConnCarriesData sends a vector that exceeds the socket's buffers and the limit of one system call, and reads its echo.
func TestConnCarriesData(t *testing.T) {
	near, far := tcpPair(t)
	c := adopt(t, open(t, never), near)
	go io.Copy(far, far)
	data := make([]byte, 3<<20)
	rand.Read(data)
	var v [][]byte
	for rest, n := data, 0; len(rest) > 0; n = (n + 61) % 1999 {
		k := min(n, len(rest))
		v, rest = append(v, rest[:k]), rest[k:]
	}
	var n int
	written := run(c.Writer(), func() (err error) { n, err = c.WriteVector(append(v, nil)); return err })
	got := make([]byte, len(data))
	read := run(c.Reader(), func() error { _, err := io.ReadFull(c, got); return err })
	if err := errors.Join(await(t, "the write", written), await(t, "the read", read)); err != nil || n != len(data) || !bytes.Equal(got, data) {
		t.Errorf("%d of %d bytes written; echo intact: %v; %v", n, len(data), bytes.Equal(got, data), err)
	}
}

// TestConnReadsToTheEnd checks that a short read does not hide what had arrived before it: the end of the stream, or the
// data after an urgent byte.
func TestConnReadsToTheEnd(t *testing.T) {
	for _, urgent := range []bool{false, true} {
		l := open(t, never)
		near, far := tcpPair(t)
		far.Write([]byte("ab"))
		if urgent {
			raw, _ := far.SyscallConn()
			raw.Control(func(fd uintptr) { unix.Send(int(fd), []byte("!"), unix.MSG_OOB) })
		}
		if far.Write([]byte("cd")); !urgent {
			far.Close()
		}
		c := adopt(t, l, near)
		until(t, l, "the event has arrived", c.unusual.Load)
		got := make([]byte, 100)
		err := await(t, "the data", run(c.Reader(), func() error {
			if _, err := io.ReadAtLeast(c, got, 4); err != nil || urgent {
				return err
			}
			return readByte(c)()
		}))
		if string(got[:4]) != "abcd" || urgent && err != nil || !urgent && err != io.EOF {
			t.Errorf("urgent %v: %q, %v", urgent, got[:4], err)
		}
	}
}

// TestConnWaitsEnd checks that a peer that neither reads nor writes does not hold up the loop, and that Close, a deadline
// and a reset each end the waits for that peer.
func TestConnWaitsEnd(t *testing.T) {
	for name, tc := range map[string]struct {
		end  func(c *Conn, far *net.TCPConn)
		want []error
	}{
		"close":    {func(c *Conn, _ *net.TCPConn) { c.Close() }, []error{net.ErrClosed}},
		"deadline": {func(c *Conn, _ *net.TCPConn) { c.SetDeadline(time.Now().Add(time.Millisecond)) }, []error{os.ErrDeadlineExceeded}},
		"reset":    {func(_ *Conn, far *net.TCPConn) { far.SetLinger(0); far.Close() }, []error{syscall.ECONNRESET, syscall.EPIPE, io.EOF}},
	} {
		l := open(t, never)
		near, far := tcpPair(t)
		c := adopt(t, l, near)
		results := []<-chan error{run(c.Reader(), readByte(c)), run(c.Writer(), overfill(c))}
		untilWaiting(t, l, &c.in)
		untilWaiting(t, l, &c.out)
		_, other := start(l, Store, nothing)
		await(t, "another task", other)
		tc.end(c, far)
		for _, result := range results {
			err, expected := await(t, name, result), false
			for _, want := range tc.want {
				expected = expected || errors.Is(err, want)
			}
			if !expected {
				t.Errorf("%s: %v, want one of %v", name, err, tc.want)
			}
		}
	}
}

// TestConnOutsideTheLoop checks that ordinary goroutines can use a Conn, and that a deadline can be lifted.
func TestConnOutsideTheLoop(t *testing.T) {
	near, far := tcpPair(t)
	c := adopt(t, open(t, never), near)
	c.SetReadDeadline(time.Now().Add(time.Millisecond))
	if err, ok := errors.AsType[net.Error](readByte(c)()); !ok || !err.Timeout() {
		t.Fatalf("read without data: %v", err)
	}
	c.SetReadDeadline(time.Time{})
	go func() {
		io.CopyN(io.Discard, far, 4<<20)
		far.Write([]byte{1})
	}()
	if err := errors.Join(overfill(c)(), readByte(c)()); err != nil {
		t.Fatal(err)
	}
	if c.LocalAddr().String() != far.RemoteAddr().String() || c.RemoteAddr().String() != far.LocalAddr().String() {
		t.Errorf("addresses %v and %v", c.LocalAddr(), c.RemoteAddr())
	}
	c.Close()
	if _, err := far.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the peer after Close: %v", err)
	}
}

// TestConnSharesTheLoop checks that a task whose socket is always ready lets other tasks run.
func TestConnSharesTheLoop(t *testing.T) {
	l := open(t, never)
	near, far := tcpPair(t)
	c := adopt(t, l, near)
	far.Write([]byte("ab"))
	var ran, ranBetween bool
	await(t, "the reads", run(c.Reader(), func() error {
		readByte(c)()
		c.in.moved = turnBytes
		start(l, Send, func(*Task) { ran = true })
		readByte(c)()
		ranBetween = ran
		return nil
	}))
	if !ranBetween {
		t.Error("the reader kept the loop after it had used its share of the turn")
	}
}

type pausedConn struct {
	net.Conn
	paused atomic.Bool
	asked  chan struct{}
}

func (p *pausedConn) Unwrap() net.Conn { return p.Conn }

func (p *pausedConn) Paused() bool {
	paused := p.paused.Load()
	if paused {
		p.asked <- struct{}{}
	}
	return paused
}

// TestConnPauses checks that a paused connection delivers its data only after the pause.
func TestConnPauses(t *testing.T) {
	near, far := tcpPair(t)
	p := &pausedConn{Conn: near, asked: make(chan struct{}, 10000)}
	p.paused.Store(true)
	c := adopt(t, open(t, never), p)
	far.Write([]byte{1})
	result := run(c.Reader(), readByte(c))
	await(t, "the first check", p.asked)
	await(t, "the second check", p.asked)
	if p.paused.Store(false); await(t, "the read", result) != nil {
		t.Error("the read failed after the pause")
	}
}

// TestAdoptRefuses checks that Adopt leaves a connection usable if it cannot take it.
func TestAdoptRefuses(t *testing.T) {
	l := open(t, never)
	pipe, _ := net.Pipe()
	if _, err := l.Adopt(pipe); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("a pipe: %v", err)
	}
	near, far := tcpPair(t)
	if _, err := (*Loop)(nil).Adopt(near); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("no loop: %v", err)
	}
	far.Close()
	if _, err := l.Adopt(far); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a closed connection: %v", err)
	}
	l.Close()
	if _, err := l.Adopt(near); !errors.Is(err, ErrClosed) {
		t.Errorf("a closed loop: %v", err)
	}
	if _, err := near.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the original afterwards: %v", err)
	}
}
