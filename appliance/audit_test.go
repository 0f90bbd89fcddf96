package appliance

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
)

func TestLogValuesAreBounded(t *testing.T) {
	var out logTail
	long, token := strings.Repeat("x", 100<<10), api.AccessToken{}.String()
	newLog(config.Log{Format: "json"}, &out).Info(long, "text", long, "err", errors.New(long), slog.Group("in", "list", []string{long}), "name", token)
	line := out.String()
	if len(line) > 5*maxLogValue || strings.Count(line, " bytes cut]") != 4 || strings.Contains(line, token) || !json.Valid([]byte(line)) {
		t.Errorf("a line of %d bytes: %.200s", len(line), line)
	}
}

// TestRefusalsAreAllCounted checks that a flood of requests without a token makes few lines, which
// account for all of them, at any level of the log.
func TestRefusalsAreAllCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out logTail
		l := newRefusalLog(auditLog(newLog(config.Log{Format: "json", Level: slog.LevelError}, &out)))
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
		if counted != sent || lines > refusalsAtOnce+summaryAddresses+1 {
			t.Errorf("%d lines count %d requests", lines, counted)
		}
	})
}

func TestTokenTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reached atomic.Bool
		const lease = 2 * time.Second
		trust := &tokenTrust{lease: lease, quorum: func() bool { return true }, sync: func(context.Context) error {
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

// TestEventsShowNoToken gives a token as the name of a disk, which is refused with an event.
func TestEventsShowNoToken(t *testing.T) {
	e, _ := exporting(t)
	token := api.AccessToken{}.String()
	if _, err := e.node.CreateDisk(meta.WithCaller(t.Context(), "uid 7 on n1"), cluster.DiskSpec{Name: token, Size: 1 << 20, BlockSize: 512}); err == nil {
		t.Fatal("the name is accepted")
	}
	events := health.Events(e.node.State(), 0)
	at := slices.IndexFunc(events, func(e api.Event) bool { return e.Kind == "refused" })
	if at < 0 || strings.Contains(events[at].Text, token) || events[at].By != "uid 7 on n1" {
		t.Errorf("%+v", events)
	}
}
