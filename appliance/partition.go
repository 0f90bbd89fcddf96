package appliance

import (
	"context"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// partition simulates a broken network for `petal demo cut` and for tests. While it is on, connections to
// other nodes stay open but carry no data in either direction.
type partition struct {
	healed atomic.Pointer[chan struct{}] // nil while the partition is off; closed when it ends
}

func (c *partition) set(on bool) {
	if on {
		healed := make(chan struct{})
		c.healed.CompareAndSwap(nil, &healed)
	} else if old := c.healed.Swap(nil); old != nil {
		close(*old)
	}
}

// wait blocks while the partition is on. It returns an error if done is closed or the deadline passes first.
func (c *partition) wait(done <-chan struct{}, deadline time.Time) error {
	healed := c.healed.Load()
	if healed == nil {
		return nil
	}
	var late <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case <-*healed:
		return nil
	case <-done:
		return net.ErrClosed
	case <-late:
		return os.ErrDeadlineExceeded
	}
}

func (c *partition) dial(ctx context.Context, network, address string) (net.Conn, error) {
	deadline, _ := ctx.Deadline()
	if err := c.wait(ctx.Done(), deadline); err != nil {
		return nil, err
	}
	var d net.Dialer
	conn, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return c.wrap(conn), nil
}

func (c *partition) listener(l net.Listener) net.Listener { return &partitionListener{l, c} }

type partitionListener struct {
	net.Listener
	partition *partition
}

func (l *partitionListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.partition.wrap(conn), nil
}

func (c *partition) wrap(conn net.Conn) net.Conn {
	return &partitionConn{Conn: conn, partition: c, closed: make(chan struct{})}
}

// partitionConn is a connection that blocks while the partition is on. It waits for the end of the partition
// after each read and before each write. Data that was in flight when the partition began is delivered when
// the partition ends, unless the connection is closed or the read deadline passes first.
type partitionConn struct {
	net.Conn
	partition *partition
	once      sync.Once
	closed    chan struct{}

	mu          sync.Mutex
	read, write time.Time // deadlines
}

// Unwrap and Paused implement loop.Pausable.
func (c *partitionConn) Unwrap() net.Conn { return c.Conn }

func (c *partitionConn) Paused() bool { return c.partition.healed.Load() != nil }

func (c *partitionConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if waited := c.partition.wait(c.closed, c.deadline(&c.read)); waited != nil {
		return 0, waited
	}
	return n, err
}

func (c *partitionConn) Write(b []byte) (int, error) {
	if err := c.partition.wait(c.closed, c.deadline(&c.write)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *partitionConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func (c *partitionConn) deadline(d *time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return *d
}

func (c *partitionConn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	c.read, c.write = t, t
	c.mu.Unlock()
	return c.Conn.SetDeadline(t)
}

func (c *partitionConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.read = t
	c.mu.Unlock()
	return c.Conn.SetReadDeadline(t)
}

func (c *partitionConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	c.write = t
	c.mu.Unlock()
	return c.Conn.SetWriteDeadline(t)
}
