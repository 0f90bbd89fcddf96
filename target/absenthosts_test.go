package target

import (
	"testing"
	"time"

	"petal/target/iscsi"
)

// TestExpectedHosts checks after which ends of a session its host is expected back, and for how long.
func TestExpectedHosts(t *testing.T) {
	b := newBench(t, Config{})
	login := func(isid byte) *initiator {
		i := dial(t, b.address)
		i.wantLogin(isid, iscsi.LoginSuccess)
		i.ready()
		return i
	}
	want := func(n int, after string) {
		t.Helper()
		b.wantSessions(0)
		if got := b.server.ExpectedHosts()[testTarget]; got != n {
			t.Errorf("after %s, %d hosts are expected, want %d", after, got, n)
		}
	}
	login(1).conn.Close()
	want(1, "the loss of a connection")
	login(2).logout()
	want(1, "the logout of another program")
	login(1).logout()
	want(0, "a logout")

	host := login(1)
	go b.server.sessions.all(func(*entry) bool { return true })[0].drain(t.Context())
	host.next() // the request to log out
	host.logout()
	want(1, "a requested logout")
	b.server.expectedHosts.expire(time.Now().Add(ReconnectWithin))
	want(0, "the wait")
}
