package target

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	"petal/target/iscsi"
)

// loopback returns n nodes with a portal each, and one node on another network.
func loopback(n int) (peers []Peer) {
	for i := range n {
		peers = append(peers, Peer{Node: uint32(i + 2), Portals: []Portal{
			{Advertise: fmt.Sprintf("192.0.2.%d:3260", i+2), TPGT: uint16(i + 2)},
			{Advertise: fmt.Sprintf("127.0.0.%d:3260", i+2), TPGT: uint16(i + 2)},
		}})
	}
	return peers
}

// TestPeers checks that discovery reports at most four portals: this node's first, then a stable choice of
// other nodes, with dead nodes last.
func TestPeers(t *testing.T) {
	b := newBench(t, Config{})
	b.server.SetPeers(loopback(2))
	got := b.discover(testInitiator)[testTarget]
	all := strings.Join(got, " ")
	if len(got) != 3 || got[0] != b.address+",1" || !strings.Contains(all, "127.0.0.2:3260,2") || !strings.Contains(all, "127.0.0.3:3260,3") {
		t.Errorf("with three nodes, discovery reports %v", got)
	}
	peers := loopback(8)
	b.server.SetPeers(peers)
	first := b.discover(testInitiator)[testTarget]
	if again := b.discover(testInitiator)[testTarget]; len(first) != maxAddresses || first[0] != b.address+",1" || fmt.Sprint(first) != fmt.Sprint(again) {
		t.Errorf("with nine nodes, discovery reports %v, then %v", first, again)
	}
	told := map[string]int{}
	for i := range 100 {
		for _, address := range b.discover(fmt.Sprintf("%s%d", testInitiator, i))[testTarget][1:] {
			told[address]++
		}
	}
	for _, p := range peers {
		if n := told[fmt.Sprintf("127.0.0.%d:3260,%d", p.Node, p.Node)]; n < 15 || n > 60 {
			t.Errorf("%d of 100 initiators were given node %d", n, p.Node)
		}
	}
	peers = slices.Clone(peers) // the server retains the original slice
	for i := range peers {
		peers[i].Down = peers[i].Node != 9
	}
	b.server.SetPeers(peers)
	if got := b.discover(testInitiator)[testTarget]; len(got) != maxAddresses || got[1] != "127.0.0.9:3260,9" {
		t.Errorf("with one other node alive, discovery reports %v", got)
	}
}

// TestNetworks checks that an initiator is given a peer's portals on its own network or, if there are none,
// all that might be reachable by routing.
func TestNetworks(t *testing.T) {
	a := &authority{server: New(Config{}), local: netip.MustParseAddrPort("10.1.0.1:3260")}
	network := netip.MustParsePrefix("10.1.0.0/16")
	for _, c := range []struct{ advertise, want string }{
		{"10.1.0.2:3260 10.2.0.2:3260", "10.1.0.2:3260"},
		{"10.2.0.2:3260 10.3.0.2:3260", "10.2.0.2:3260 10.3.0.2:3260"},
		{"127.0.0.2:3260 10.2.0.2:3260", "10.2.0.2:3260"},
		{"[2001:db8::1]:3260", ""},
		{"169.254.0.9:3260", ""},
		{"san.example:3260 10.2.0.2:3260", "san.example:3260 10.2.0.2:3260"},
		{"san.example:3260 10.1.7.2:3260", "10.1.7.2:3260"},
	} {
		var ps []*portal
		for _, p := range strings.Fields(c.advertise) {
			ps = append(ps, &portal{address: p})
		}
		var got []string
		for _, p := range a.reachable(ps, network) {
			got = append(got, p.Address)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", c.advertise, got, c.want)
		}
	}
	a.local = netip.MustParseAddrPort("[fe80::1%eth0]:3260")
	for _, bound := range []string{"[::]:3260", "[fe80::1%eth0]:3260", "[fe80::1]:3260"} {
		if got := a.reachable([]*portal{{address: bound}}, netip.Prefix{}); len(got) != 1 || got[0].Address != "[fe80::1]:3260" {
			t.Errorf("an initiator that connects to %s over a link-local address is given %v", bound, got)
		}
	}
	if n := new(Server).networkOf(netip.MustParseAddr("127.0.0.77")); n.String() != "127.0.0.0/8" {
		t.Errorf("127.0.0.77 is on %v", n)
	}
	if n := new(Server).networkOf(netip.MustParseAddr("203.0.113.1")); n.Contains(netip.MustParseAddr("203.0.113.1")) {
		t.Errorf("203.0.113.1 is on %v", n)
	}
}

// TestSuspend checks that sessions and logins in progress end without a message, that the port
// refuses connections, and that after Resume the same port serves again.
func TestSuspend(t *testing.T) {
	b := newBench(t, Config{})
	i := dial(t, b.address)
	i.wantLogin(1, iscsi.LoginSuccess)
	i.ready()
	half := dial(t, b.address)
	b.server.Suspend()
	b.server.Suspend()
	i.wantGone()
	half.wantGone()
	b.wantSessions(0)
	if _, err := net.Dial("tcp", b.address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("connected to a suspended node: %v", err)
	}
	b.listen(7) // opened with the others
	if p := b.server.Portals(); len(p) != 2 || p[0].Listening || p[1].Listening || p[0].Err != nil {
		t.Errorf("%+v", p)
	}
	if err := b.server.Resume(); err != nil {
		t.Fatal(err)
	}
	i = dial(t, b.address)
	i.wantLogin(1, iscsi.LoginSuccess)
	if p := b.server.Portals(); !p[0].Listening || !p[1].Listening {
		t.Errorf("%+v", p)
	}
	if err := b.server.Resume(); err != nil {
		t.Error("again:", err)
	}
}

// TestResumeTaken checks that Resume returns an error while another process uses the port, and
// succeeds afterwards.
func TestResumeTaken(t *testing.T) {
	b := newBench(t, Config{})
	b.server.Suspend()
	l, err := net.Listen("tcp", b.address)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.server.Resume(); !errors.Is(err, syscall.EADDRINUSE) || b.server.Portals()[0].Err == nil {
		t.Errorf("resumed on a port that is taken: %v", err)
	}
	l.Close()
	if err := b.server.Resume(); err != nil || b.server.Portals()[0].Err != nil {
		t.Error(err)
	}
	dial(t, b.address).wantLogin(1, iscsi.LoginSuccess)
}

// TestSuspendedLogin checks that an initiator that connects at the last moment gets no answer.
func TestSuspendedLogin(t *testing.T) {
	b := newBench(t, Config{})
	b.server.mu.Lock()
	b.server.suspended = true
	b.server.mu.Unlock()
	dial(t, b.address).wantGone()
}
