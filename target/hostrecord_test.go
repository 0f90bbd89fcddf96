package target

import (
	"context"
	"errors"
	"testing"
	"time"

	"petal/target/iscsi"
	"petal/tools/testenv"
)

func loading(record []byte) Config {
	return Config{Hosts: HostRecord{Load: func() ([]byte, error) { return record, nil }}}
}

func loggedIn(t *testing.T, b *bench, isid byte) *initiator {
	i := dial(t, b.address)
	i.wantLogin(isid, iscsi.LoginSuccess)
	i.ready()
	return i
}

func wantAbsent(t *testing.T, s *Server, n int) {
	t.Helper()
	if lost, expected := s.LostHosts()[testTarget], s.ExpectedHosts()[testTarget]; lost != n || expected != n {
		t.Errorf("%d hosts are lost and %d expected, want %d", lost, expected, n)
	}
}

// TestHostRecord checks which hosts the next server knows, and that it forgets them when they return.
func TestHostRecord(t *testing.T) {
	testenv.PastLoss(t)
	for name, c := range map[string]struct {
		end    func(*bench, *initiator)
		absent int
	}{
		"logged in":  {func(*bench, *initiator) {}, 1},
		"logged out": {func(b *bench, host *initiator) { host.logout(); b.wantSessions(0) }, 0},
		"deleted":    {func(b *bench, _ *initiator) { b.server.RemoveTarget(testTarget) }, 0},
		"asked to log out": {func(b *bench, host *initiator) {
			go b.server.Drain(t.Context())
			host.obey()
			b.wantSessions(0)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var record []byte
			b := newBench(t, Config{Hosts: HostRecord{Store: func(r []byte) error { record = r; return nil }}})
			c.end(b, loggedIn(t, b, 1))
			b.server.Close()
			b = newBench(t, loading(record))
			wantAbsent(t, b.server, c.absent)
			loggedIn(t, b, 1)
			wantAbsent(t, b.server, 0)
		})
	}
}

// TestHostRecordAfterCrash takes the record of a running server whose first store has failed. The host then turns up at another node.
func TestHostRecordAfterCrash(t *testing.T) {
	testenv.PastLoss(t)
	records, full := make(chan []byte, 2), true
	b := newBench(t, Config{Hosts: HostRecord{Store: func(r []byte) error {
		if full {
			full = false
			return errors.New("no space")
		}
		records <- r
		return nil
	}}})
	loggedIn(t, b, 1)
	cfg, other := loading(<-records), newBench(t, Config{})
	cfg.Moving = Moving{Patience: forever, Ask: func(_ context.Context, _ uint32, q []byte) ([]byte, error) { return other.server.Answer(1, q), nil }}
	next := newBench(t, cfg).server
	next.SetPeers([]Peer{{Node: 2}})
	next.reconcile(t.Context(), time.Now())
	wantAbsent(t, next, 1)
	loggedIn(t, other, 1)
	next.reconcile(t.Context(), time.Now())
	wantAbsent(t, next, 0)
}

// FuzzHostRecord checks that any record lets a server start, and that the server's own record means the same.
func FuzzHostRecord(f *testing.F) {
	f.Add([]byte(`{"initiators_by_target":{"t":["b","a","a"]}}`))
	f.Add([]byte(`{"initiators_by_target":{"t":["b`))
	f.Fuzz(func(t *testing.T, record []byte) {
		first := New(loading(record))
		defer first.Close()
		second := New(loading(first.recorder.encode()))
		defer second.Close()
		if a, b := first.lostHosts.all(), second.lostHosts.all(); len(a) != len(b) {
			t.Errorf("%v became %v", a, b)
		}
	})
}
