package target

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"

	"petal/target/iscsi"
	"petal/tools/testenv"
)

// TestReplacePortals checks that portals can be added and removed, even at the same port.
// Sessions at other portals are not affected. If a new portal can't be opened, nothing changes.
func TestReplacePortals(t *testing.T) {
	b := newBench(t, Config{})
	l, err := ListenTCP(testHost + ":0")
	if err != nil {
		t.Fatal(err)
	}
	second := l.Addr().String()
	b.server.Serve(l, Portal{Listen: second, TPGT: 2})
	stays, goes := dial(t, b.address), dial(t, second)
	stays.wantLogin(1, iscsi.LoginSuccess)
	stays.ready()
	goes.wantLogin(2, iscsi.LoginSuccess)

	clashing := []Portal{{Listen: second, TPGT: 3}, {Listen: b.address, TPGT: 4}}
	if err := b.server.ReplacePortals([]string{second}, clashing); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("a portal at an address that is taken: %v", err)
	}
	if p := b.server.Portals(); len(p) != 2 || p[1].TPGT != 2 || !p[1].Listening {
		t.Fatalf("portals after a failed change: %+v", p)
	}
	if err := b.server.ReplacePortals([]string{second}, []Portal{{Listen: second, TPGT: 3}}); err != nil {
		t.Fatal(err)
	}
	if p := b.server.Portals(); len(p) != 2 || p[1].TPGT != 3 || !p[1].Listening {
		t.Errorf("%+v", p)
	}
	b.wantSessions(1)
	stays.send(stays.command(0, 512, false), nil)
	if got := stays.finish(); got != 0 {
		t.Errorf("a read through the portal that stays: status %#x", got)
	}
	dial(t, second).wantLogin(3, iscsi.LoginSuccess)
	b.server.Advertise(second, "192.0.2.1:3260")
	if told := strings.Join(b.discover(testInitiator)[testTarget], " "); strings.Contains(told, second) {
		t.Errorf("discovery reports %s instead of the advertised address", told)
	}
}

// TestListenTCP checks that 0.0.0.0 means IPv4 only, and that an empty host and [::] mean both IPv4 and IPv6.
func TestListenTCP(t *testing.T) {
	if l, err := net.Listen("tcp6", "[::1]:0"); err != nil {
		testenv.Lacks(t, "this machine has no IPv6")
	} else {
		l.Close()
	}
	for _, c := range []struct {
		host string
		six  bool
	}{{"0.0.0.0", false}, {"", true}, {"[::]", true}} {
		l, err := ListenTCP(c.host + ":0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		_, port, _ := net.SplitHostPort(l.Addr().String())
		for _, to := range []string{"127.0.0.1:", "[::1]:"} {
			conn, err := net.Dial("tcp", to+port)
			if err == nil {
				conn.Close()
			}
			if want := c.six || to == "127.0.0.1:"; (err == nil) != want {
				t.Errorf("%q listens at %s: %v, want %v (%v)", c.host, to, err == nil, want, err)
			}
		}
	}
}
