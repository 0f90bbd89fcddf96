package target

import (
	"slices"
	"sync"
	"testing"
	"time"

	"petal/target/iscsi"
	"petal/target/serial"
	"petal/tools/testenv"
)

// TestExpectedHosts checks after which ends of a session its host is expected back, and for how long.
func TestExpectedHosts(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, Config{})
	want := func(n int, after string) {
		t.Helper()
		b.wantSessions(0)
		if got := b.server.ExpectedHosts()[testTarget]; got != n {
			t.Errorf("after %s, %d hosts are expected, want %d", after, got, n)
		}
	}
	loggedIn(t, b, 1).conn.Close()
	want(1, "the loss of a connection")
	loggedIn(t, b, 2).logout()
	want(1, "the logout of another program")
	loggedIn(t, b, 1).logout()
	want(0, "a logout")

	host := loggedIn(t, b, 1)
	go b.server.sessions.all(func(*entry) bool { return true })[0].drain(t.Context())
	host.next() // the request to log out
	host.logout()
	want(1, "a requested logout")
	b.server.expectedHosts.expire(time.Now().Add(ReconnectWithin))
	want(0, "the wait")
}

// TestClosedPortalsKeepHostsExpected lets a long time pass in which a host cannot reconnect, as during the loss of the quorum or a slow start.
func TestClosedPortalsKeepHostsExpected(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, Config{})
	loggedIn(t, b, 1)
	b.server.Suspend()
	b.wantSessions(0)
	started := New(loading(b.server.recorder.encode()))
	defer started.Close()
	for _, s := range []*Server{b.server, started} {
		expectedAfter := func(d time.Duration) int {
			set := &s.expectedHosts
			set.mu.Lock()
			for h, since := range set.hosts {
				set.hosts[h], set.swept = since.Add(-d), time.Time{}
			}
			set.mu.Unlock()
			return s.ExpectedHosts()[testTarget]
		}
		closed := expectedAfter(time.Hour)
		s.Resume() // its address may be taken by now, but any portal will do
		if _, err := s.Listen(Portal{Listen: "127.0.0.1:0", TPGT: 2}); err != nil {
			t.Fatal(err)
		}
		if opened, later := expectedAfter(0), expectedAfter(ReconnectWithin); closed != 1 || opened != 1 || later != 0 {
			t.Errorf("%d hosts are expected while the portals are closed, %d when they open, and %d later; want 1, 1 and 0", closed, opened, later)
		}
	}
}

// TestReturningHostIsExpected follows a host that returns after a long outage, and is sent to its home.
func TestReturningHostIsExpected(t *testing.T) {
	testenv.PastLoss(t)
	c := newNodes(t, 2, forever)
	origin := c.at[1].server
	c.served(1, 1).conn.Close()
	c.at[1].wantSessions(0)
	origin.expectedHosts.forget(testTarget)
	c.setHome(2)

	held := make(chan int, 1)
	c.change(func() { c.storing = sync.OnceFunc(func() { held <- origin.ExpectedHosts()[testTarget] }) })
	c.sent(1, 2)
	c.at[1].wantSessions(0)
	if during, after := <-held, origin.ExpectedHosts()[testTarget]; during != 1 || after != 1 {
		t.Errorf("%d hosts are expected during the login, and %d after the redirection", during, after)
	}
}

// TestMovedHostIsExpected checks a host that the node does not recognize, as after a change of its ISID.
func TestMovedHostIsExpected(t *testing.T) {
	testenv.PastLoss(t)
	c, _ := sentAway(t, 2, forever)
	if got := countByTarget(c.at[1].server.expectedHosts.all()); got[testTarget] != 1 {
		t.Errorf("the expected hosts are %v", got)
	}
}

func TestWithdrawnTargetKeepsItsHosts(t *testing.T) {
	testenv.PastLoss(t)
	c := newNodes(t, 1, forever)
	c.served(1, 1)
	s := c.at[1].server
	if s.WithdrawTarget(testTarget); s.LostHosts()[testTarget] != 1 {
		t.Errorf("after the withdrawal, the lost hosts are %v", s.LostHosts())
	}
	if s.RemoveTarget(testTarget); len(s.LostHosts()) > 0 {
		t.Errorf("after the removal, the lost hosts are %v", s.LostHosts())
	}
}

// TestRetryingHosts checks that a refused login counts only if it resumes a session, and only for a while.
func TestRetryingHosts(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, Config{})
	b.server.RemoveTarget(testTarget)
	for _, c := range []struct {
		resumesAt serial.StatSN
		want      []string
	}{{1, nil}, {2, []string{testInitiator}}} {
		host := dial(t, b.address)
		host.resumesAt = c.resumesAt
		host.wantLogin(1, iscsi.LoginNotFound)
		if got := b.server.RetryingHosts()[testTarget]; !slices.Equal(got, c.want) {
			t.Errorf("after a login that expects the status number %d, these hosts retry: %v", c.resumesAt, got)
		}
	}
	set := &b.server.retryingHosts // its times move into the past, so that RetryingHosts itself must notice their age
	set.mu.Lock()
	set.swept = set.swept.Add(-ReconnectWithin)
	for host, refused := range set.hosts {
		set.hosts[host] = refused.Add(-ReconnectWithin)
	}
	set.mu.Unlock()
	if got := b.server.RetryingHosts(); len(got) > 0 {
		t.Errorf("later, these hosts retry: %v", got)
	}
}
