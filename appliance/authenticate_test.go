package appliance

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/logging"
	"petal/cluster/meta/logins"
)

// TestCallerOf checks that unknown and expired tokens are refused, and also those from before a node was
// removed.
func TestCallerOf(t *testing.T) {
	now := time.Unix(1e9, 0)
	authority := [32]byte{1}
	token := logins.Access{Name: "ci", Role: "viewer", Host: "web1", Authority: authority, Expires: now.Add(time.Second)}
	if who, err := callerOf(token, true, authority, now); err != nil || who != (api.Caller{Name: "token ci", Role: api.Viewer, Access: "ci", Host: "web1"}) {
		t.Errorf("%+v, %v", who, err)
	}
	for _, x := range []struct {
		known     bool
		authority [32]byte
		now       time.Time
		want      string
	}{
		{false, authority, now, "does not know"},
		{true, [32]byte{2}, now, "a node was removed after"},
		{true, authority, now.Add(time.Second), "expired at"},
	} {
		if who, err := callerOf(token, x.known, x.authority, x.now); err == nil || who != (api.Caller{}) || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %+v, %v", x.want, who, err)
		}
	}
}

// TestRefusalsAreAllCounted checks that a flood of requests without a token makes few lines, which
// account for all of them, at any level of the log.
func TestRefusalsAreAllCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out logging.Tail
		l := newRefusalLog(logging.Audit(logging.New(config.Log{Format: "json", Level: slog.LevelError}, &out)))
		const sent = 5000
		for i := range sent {
			l.add(netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), "no token")
		}
		<-time.After(2 * summaryAfter)
		lines, counted := 0, 0
		for text := range strings.Lines(out.String()) {
			var line struct{ Requests int }
			json.Unmarshal([]byte(text), &line)
			lines, counted = lines+1, counted+line.Requests
		}
		if counted != sent || lines > refusalBurst+summaryAddresses+1 {
			t.Errorf("%d lines count %d requests", lines, counted)
		}
	})
}

func TestTokenTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reached atomic.Bool
		const lease = 2 * time.Second
		trust := &tokenTrust{lease: func() time.Duration { return lease }, quorum: func() bool { return true }, sync: func(context.Context) error {
			if !reached.Load() {
				return errors.New("no quorum")
			}
			return nil
		}}
		go trust.run(t.Context())
		want := func(when string, accepted bool) {
			t.Helper()
			if err := trust.check(t.Context()); (err == nil) != accepted {
				t.Errorf("%s: %v", when, err)
			}
		}
		want("after a start without quorum", false)
		reached.Store(true)
		want("as soon as there is a quorum", true)
		<-time.After(time.Hour + lease/2)
		reached.Store(false)
		<-time.After((trustLeases - 1) * lease)
		want("during a short outage", true)
		<-time.After(lease)
		want("after the stated time", false)
	})
}
