package web

import (
	"crypto/sha256"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
)

func TestNothingWithoutLogin(t *testing.T) {
	s := newSite(t)
	for _, target := range []string{"/ui/", "/ui/disk?name=data", "/ui/events.csv", "/ui/do/create-disk", "/ui/nothing"} {
		s.expect(s.get(target), 303, "/ui/login?next="+url.QueryEscape(target))
	}
	s.expect(s.send("POST", "/ui/do/delete-disk?disk=data", url.Values{"confirm": {"data"}}), 303, "/ui/login")
	s.expect(s.get("/ui/live"), 200, "event: out")
	if page := s.get("/ui/login").Body.String(); strings.Contains(page, "n1") || len(s.changes) > 0 {
		t.Errorf("changes %q; page %s", s.changes, page)
	}
}

func TestLogin(t *testing.T) {
	s := newSite(t)
	token := s.token(api.Viewer)
	s.expect(s.send("POST", "/ui/login", url.Values{"token": {token[:40]}}), 403, "not a complete access token")
	for next, want := range map[string]string{"/ui/disk?name=a": "/ui/disk?name=a", "//example.org/ui/": "/ui/",
		`/ui/../\example.org`: "/ui/", "https://example.org": "/ui/"} {
		w := s.send("POST", "/ui/login", url.Values{"token": {token}, "next": {next}})
		c := w.Result().Cookies()[0]
		if got := w.Header().Get("Location"); got != want || !c.Secure || !c.HttpOnly ||
			c.SameSite != http.SameSiteLaxMode || strings.Contains(token, c.Value) {
			t.Errorf("%s leads to %s, with %v", next, got, c)
		}
	}
}

func FuzzNextStaysHere(f *testing.F) {
	f.Add("/ui/disk?name=//x")
	f.Fuzz(func(t *testing.T, next string) {
		before, _, _ := strings.Cut(next, "?")
		if ownPage.MatchString(next) && (!strings.HasPrefix(path.Clean(before)+"/", root) || strings.ContainsAny(next, "\r\n")) {
			t.Errorf("%q is accepted", next)
		}
	})
}

func TestLoginEnds(t *testing.T) {
	for name, end := range map[string]func(*site){
		"logout":        func(s *site) { s.send("POST", "/ui/logout", nil) },
		"token removed": func(s *site) { s.change(func() { clear(s.callers) }) },
		"idle":          func(*site) { <-time.After(loginIdle + time.Second) },
		"too many": func(s *site) {
			mine := s.cookie
			for range loginsOfToken {
				<-time.After(time.Second)
				s.as(api.Viewer)
			}
			s.cookie = mine
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t).as(api.Viewer)
				s.expect(s.get("/ui/"), 200, "Overview")
				end(s)
				s.expect(s.get("/ui/"), 303, "/ui/login")
			})
		})
	}
}

func TestRateLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t).as(api.Viewer)
		for range requestsAtOnce {
			s.expect(s.get("/ui/events.csv"), 200, "")
		}
		s.expect(s.get("/ui/"), 429, "too many requests")
		<-time.After(time.Second)
		s.expect(s.get("/ui/"), 200, "Overview")

		guess := url.Values{"token": {api.AccessToken{}.String()}}
		for i := 0; s.send("POST", "/ui/login", guess).Code == 403; i++ {
			if i > 100 {
				t.Fatal("tokens may be guessed without end")
			}
		}
		s.expect(s.send("POST", "/ui/login", url.Values{"token": {s.token(api.Admin)}}), 429, "too many invalid tokens")
		<-time.After(time.Second)
		s.expect(s.get("/ui/"), 200, "Overview") // the login has outlived that
	})
}

// TestNarrowTokenCannotLogIn checks that a token which is limited to a part of the cluster gets no login.
func TestNarrowTokenCannotLogIn(t *testing.T) {
	s := newSite(t)
	for i, who := range []api.Caller{{Name: "token pve", Role: api.Admin, Prefix: "pve."}, {Name: "token far", Role: api.Replica}} {
		token := api.AccessToken{Secret: [32]byte{100, byte(i)}}
		s.callers[sha256.Sum256(token.Secret[:])] = who
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", root+"login", strings.NewReader("token="+token.String()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		s.handler.ServeHTTP(w, r)
		if w.Code != http.StatusForbidden || len(w.Result().Cookies()) > 0 || !strings.Contains(w.Body.String(), "limited to a part") {
			t.Errorf("%s: status %d", who.Name, w.Code)
		}
	}
}
