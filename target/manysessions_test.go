package target

import (
	"fmt"
	"net"
	"testing"

	"petal/target/iscsi"
	"petal/tools/testenv"
)

// pipeListener accepts connections in memory, which need no file descriptors.
type pipeListener chan net.Conn

func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 3260} }
func (l pipeListener) Close() error   { close(l); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// TestMostSessions logs in as many hosts as the server allows, and checks that it serves the first and the last, and refuses one more.
func TestMostSessions(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	b, l := newServer(t, Config{}), make(pipeListener)
	b.server.Serve(l, Portal{TPGT: 1})
	login := func(n int, want iscsi.LoginStatus) *initiator {
		near, far := net.Pipe()
		t.Cleanup(func() { near.Close() })
		l <- far
		i := newInitiator(t, near, 4096)
		i.wantLogin(1, want, "InitiatorName", fmt.Sprint("iqn.2026-11.host:", n))
		i.in.Skip() // a pipe has no buffer, so the server waits until the whole response is read
		return i
	}
	first := login(0, iscsi.LoginSuccess)
	last := first
	for n := 1; n < 32768; n++ {
		last = login(n, iscsi.LoginSuccess)
	}
	if n := b.server.SessionCount(); n != MaxSessions {
		t.Errorf("the server counts %d sessions", n)
	}
	login(-1, iscsi.LoginOutOfResources)
	first.ready()
	last.ready()
}
