package web

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/tools/testenv"
)

// auditedSite is a site that records its audit log, and whose node can lose its quorum.
type auditedSite struct {
	*site
	log   strings.Builder
	stale error
}

type auditedCluster struct {
	*cluster
	audit *slog.Logger
}

func (c auditedCluster) Audited(x server.Change) {
	c.audit.Info("API", "who", x.Who, "what", x.What, "from", x.From, "via", x.Via)
}

func newAuditedSite(t *testing.T) *auditedSite {
	s := &auditedSite{site: newSite(t)}
	audit := slog.New(slog.NewTextHandler(&s.log, nil))
	gate := &server.Authenticator{Refused: func(netip.Addr, string) {}, Current: func(context.Context) error { return s.stale },
		Known: func(hash [32]byte) (api.Caller, error) { return s.callers[hash], nil }}
	s.handler = New(Config{Source: s.cluster, API: server.RemoteHandler(auditedCluster{s.cluster, audit}, "test", http.NotFoundHandler(), gate),
		Admit: gate.Admit, Current: gate.Current, Log: slog.New(slog.DiscardHandler), Audit: audit})
	return s
}

func TestDashboardIsAudited(t *testing.T) {
	s := newAuditedSite(t)
	want := func(text string) {
		t.Helper()
		if got := s.log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, text) ||
			!strings.Contains(got, `who="token x"`) || !strings.Contains(got, "from=192.0.2.1:1234") {
			t.Errorf("want one line with %s, got\n%s", text, got)
		}
		s.log.Reset()
	}
	s.as(api.Viewer)
	want("logged in")
	s.send("POST", "/ui/do/delete-disk?disk=data", url.Values{"confirm": {"data"}})
	want("This action needs the role operator")
	s.send("POST", "/ui/logout", nil)
	want("logged out")
	s.as(api.Operator)
	want("logged in")
	s.send("POST", "/ui/do/delete-disk?disk=data", url.Values{"confirm": {"other"}})
	want(`what="form delete-disk" request.query="disk=data" outcome="Nothing was changed`)
	s.send("POST", "/ui/do/delete-disk?disk=data", url.Values{"confirm": {"data"}})
	want(`what="delete disk" from=192.0.2.1:1234 via=dashboard`)
}

func TestOnlyStatusWithoutQuorum(t *testing.T) {
	s := newAuditedSite(t)
	s.as(api.Admin)
	s.stale = &api.Error{Kind: api.Unavailable, Message: "accepts tokens only for its status"}
	for _, target := range []string{"/ui/", "/ui/disks", "/ui/disks.csv", "/ui/do/create-disk"} {
		s.expect(s.get(target), 503, "only for its status")
	}
	s.stale = nil
	s.expect(s.get("/ui/disks"), 200, "data")
}

// FuzzForms fills the URL and all fields of each form with a repeated text, and checks that the response, the
// audit log and the memory use stay small.
func FuzzForms(f *testing.F) {
	testenv.CI(f)
	targets := []string{"login?next=", "disk?name=", "disks?q=", "nothing/"}
	for _, name := range []string{"create-disk", "delete-disk", "resize-disk", "set-schedule", "roll-back", "limit-target", "drain-node"} {
		targets = append(targets, "do/"+name+"?disk=data&snapshot=data@old&node=n1&name=", "command/"+name+"?disk=data&disk=")
	}
	slices.Sort(targets)
	for i := range targets {
		f.Add(uint8(i), `"`, uint16(1), uint16(20_000), "size")
		f.Add(uint8(i), `'`, uint16(1), uint16(20_000), "next")
		f.Add(uint8(i), "x", uint16(15_000), uint16(1), "name")
	}
	f.Fuzz(func(t *testing.T, target uint8, text string, inAddress, inForm uint16, field string) {
		s := newAuditedSite(t)
		s.as(api.Admin).get("/ui/") // the templates are parsed once
		text = text[:min(len(text), 16)]
		address := root + targets[int(target)%len(targets)] + url.QueryEscape(strings.Repeat(text, int(inAddress)))
		form := url.Values{"name": {"a"}, "size": {"1 GiB"}}
		form.Set(field, strings.Repeat(text, int(inForm)))
		for _, method := range []string{"GET", "POST"} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			w := s.send(method, address, form)
			runtime.ReadMemStats(&after)
			size, used := w.Body.Len()+len(w.Header().Get("Location")), after.TotalAlloc-before.TotalAlloc
			if size > 80<<10 || len(address) > addressLimit(address) && size > 100 || used > 32<<20 || s.log.Len() > 16<<10 {
				t.Errorf("%s %.80s: an answer of %d bytes, an audit of %d bytes, %d bytes allocated", method, address, size, s.log.Len(), used)
			}
		}
	})
}

func TestEventsNameTheirCause(t *testing.T) {
	s := newSite(t)
	s.Lists.Events = []api.Event{{Number: 1, Text: "disk a is deleted", By: "token ci from 192.0.2.7"}}
	s.as(api.Viewer)
	s.expect(s.get("/ui/events"), 200, "disk a is deleted (by token ci from 192.0.2.7)")
	s.expect(s.get("/ui/events.csv"), 200, ",token ci from 192.0.2.7")
}
