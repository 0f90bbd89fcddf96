package peer

import (
	"errors"
	"net"
	"net/netip"
	"sync"
)

// unauthenticatedConns tracks the connections whose peers have not yet authenticated. It limits their number,
// in total and per address, so that a client that opens idle connections cannot lock others out.
type unauthenticatedConns struct {
	mu     sync.Mutex
	open   map[*unauthenticatedConn]struct{}
	of     map[netip.Addr]int
	closed bool
}

// unauthenticatedConn is a connection with a limit on the bytes that can be read.
type unauthenticatedConn struct {
	net.Conn
	addr  netip.Addr
	left  int // bytes that may still be read; -1: no limit
	first []byte
}

func (s *unauthenticatedConns) init() {
	s.open, s.of = map[*unauthenticatedConn]struct{}{}, map[netip.Addr]int{}
}

// add registers a new connection. It returns nil if there are too many.
func (s *unauthenticatedConns) add(raw net.Conn) *unauthenticatedConn {
	x := &unauthenticatedConn{Conn: raw, left: unauthenticatedBytes}
	if addr, err := netip.ParseAddrPort(raw.RemoteAddr().String()); err == nil {
		x.addr = addr.Addr()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.open) >= unauthenticatedMax || s.of[x.addr] >= unauthenticatedPerAddress {
		return nil
	}
	s.open[x] = struct{}{}
	s.of[x.addr]++
	return x
}

// remove forgets x, once its peer has authenticated or the connection is closed.
func (s *unauthenticatedConns) remove(x *unauthenticatedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, x)
	if s.of[x.addr]--; s.of[x.addr] == 0 {
		delete(s.of, x.addr)
	}
}

func (s *unauthenticatedConns) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for x := range s.open {
		x.Conn.Close()
	}
}

var errTooMuchUnauthenticated = errors.New("the other side of the connection sent too much data before it identified itself")

// Read reads from the connection, up to the limit.
func (x *unauthenticatedConn) Read(b []byte) (int, error) {
	if len(x.first) > 0 {
		n := copy(b, x.first)
		x.first = x.first[n:]
		return n, nil
	}
	if x.left == 0 {
		return 0, errTooMuchUnauthenticated
	}
	if x.left > 0 && len(b) > x.left {
		b = b[:x.left]
	}
	n, err := x.Conn.Read(b)
	if x.left > 0 {
		x.left -= n
	}
	return n, err
}

// peek returns the first byte, which Read will return again.
func (x *unauthenticatedConn) peek() (byte, error) {
	b := make([]byte, 1)
	if _, err := x.Conn.Read(b); err != nil {
		return 0, err
	}
	x.first = b
	return b[0], nil
}

func (x *unauthenticatedConn) liftLimit() { x.left = -1 }
