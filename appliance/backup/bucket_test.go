package backup

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/tools/testenv"
)

func record(r *http.Request, next http.Handler) *httptest.ResponseRecorder {
	recorded := httptest.NewRecorder()
	next.ServeHTTP(recorded, r)
	return recorded
}

var faults = map[string]s3test.Interceptor{
	"500": func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { s3test.Refuse(w, 500, "InternalError") },
	"503": func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { s3test.Refuse(w, 503, "SlowDown") },
	"half a body": func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if recorded := record(r, next); recorded.Body.Len() > 0 { // otherwise the request takes effect without an answer
			s3test.Replay(w, recorded, recorded.Body.Bytes()[:recorded.Body.Len()/2])
			http.NewResponseController(w).Flush()
		}
		panic(http.ErrAbortHandler)
	},
	"flipped byte": func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		recorded := record(r, next)
		if r.Method == http.MethodGet && r.URL.Query().Has("versionId") {
			recorded.Body.Bytes()[recorded.Body.Len()/2] ^= 1
		}
		s3test.Replay(w, recorded, recorded.Body.Bytes())
	},
}

// TestFaults checks that backup, prune and restore succeed if the first attempt at every request fails, and that they
// report an error if all attempts fail.
func TestFaults(t *testing.T) {
	testenv.SlowRace(t)
	server := startServer(t)
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, server, configOf(server, s3test.Bucket, pathOf(t)))
			defer server.Intercept(nil)
			var failed sync.Map
			server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
				if _, again := failed.LoadOrStore(req.Method+req.RequestURI, true); again {
					next.ServeHTTP(w, req)
				} else {
					fault(w, req, next)
				}
			})
			r.Policy.Keep = 0
			for range 3 {
				r.daily()
			}
			b := r.daily()
			r.wantSequences(3, 4)
			r.restoreAll()
			c := r.catalog()
			server.Intercept(fault)
			if _, err := r.restore(c, b); err == nil || isDamage(err) != (name == "flipped byte") {
				t.Errorf("restore reports %v", err)
			}
			r.Prune(t.Context(), diskID)
			server.Intercept(nil)
			r.wantSequences(3, 4)
			r.restoreAll()
		})
	}
}

// TestLockedBackups checks that locked backups survive everything that the credentials allow, and that the chain continues.
func TestLockedBackups(t *testing.T) {
	r := onS3(t)
	r.Policy.Lock = true
	r.ok(r.Store.Prepare(t.Context(), true))
	r.snapshot(9, upTo(9)...)
	r.killedAfter(4, r.tryWrite)
	r.clock = r.clock.Add(time.Hour)
	full := r.write()
	if want := r.clock.Add(5*day - time.Hour).Truncate(time.Second); !full.LockedUntil.Equal(want) || r.froms[1] == 0 {
		t.Errorf("the backup is locked until %v, want %v; streams began at %v", full.LockedUntil, want, r.froms)
	}
	r.snapshot(9, 5)
	r.write()
	r.server.Vandalize(t)
	r.wantSequences(1, 2)
	r.restoreAll()
	r.snapshot(9, 6)
	if b := r.write(); b.Chain != 1 || !b.LockedUntil.Equal(full.LockedUntil) || len(r.catalog().Ignored) > 0 {
		t.Errorf("the next backup is %+v; ignored: %v", b, r.catalog().Ignored)
	}
	r.Policy.Keep *= 2 // the locks of the chain are too short for this
	r.snapshot(9, 7)
	if b := r.write(); b.Parent != "" {
		t.Errorf("a longer retention continues the chain")
	}
	r.Policy.Keep, r.clock = 0, r.clock.Add(100*day) // the store's clock shows that the locks still hold
	if result, err := r.Prune(t.Context(), diskID); err != nil || result.Backups != 0 || result.Locked == 0 {
		t.Errorf("pruned %+v, %v", result, err)
	}
	r.wantSequences(1, 2, 3, 4)
	r.restoreAll()
}

// TestForgedBackups checks what can be done with the credentials and the public key, without and with the cluster's secret.
func TestForgedBackups(t *testing.T) {
	r := onS3(t)
	good := r.daily()
	genuine := r.Secret
	r.Secret = bytes.Repeat([]byte{2}, 32)
	r.daily()
	forged := r.daily()
	if _, err := r.catalog().Find("data", "", time.Time{}); !api.IsKind(err, api.Invalid) {
		t.Errorf("two origins give %v", err)
	}
	// A copy of a forged manifest under the genuine origin lacks the right signature.
	m := must(r.Store.openManifest(t.Context(), forged))
	data := must(sign(signingKey(r.Secret), kindManifest, m))
	m.Origin, m.ID = good.Origin, shortHash(data)
	r.server.Put(t, pathOf(t)+"/"+m.manifestKey(), data)
	c := must(r.Store.List(t.Context(), Filter{Origin: good.Origin[:16]}))
	if len(c.Backups) != 1 || c.Backups[0].ID != good.ID || len(c.Ignored) != 1 {
		t.Errorf("the genuine origin has %+v", c)
	}
	// With the secret, backups can claim any time, but the store records when they arrived.
	r.Secret, r.clock = genuine, r.clock.Add(-100*day)
	late := r.daily()
	stored := must(must(r.Store.List(t.Context(), Filter{Origin: good.Origin})).Find("data", late.ID, time.Time{})).Stored
	for before, want := range map[time.Time]bool{stored: false, stored.Add(time.Second): true} {
		list := must(r.Store.List(t.Context(), Filter{Before: before})).Backups
		if got := slices.ContainsFunc(list, func(b Backup) bool { return b.ID == late.ID }); got != want || time.Since(stored).Abs() > time.Hour {
			t.Errorf("the backup of %v is listed before %v: %t", stored, before, got)
		}
	}
}

// TestManyVersions checks that newer versions cannot displace the original.
func TestManyVersions(t *testing.T) {
	r := onS3(t)
	r.daily()
	for _, v := range r.files("") {
		for range maxCandidates + 1 {
			r.server.Put(t, pathOf(t)+"/"+v.key, make([]byte, v.size))
		}
	}
	if n := len(r.files("")); n != 4*(maxCandidates+2) {
		t.Errorf("the store has %d versions", n)
	}
	r.restoreAll()
}

// TestLongListing checks that a listing of several pages is complete, also while its files are being deleted.
func TestLongListing(t *testing.T) {
	testenv.SlowRace(t)
	r := onS3(t)
	const files = 1010 // a page has 1000
	r.ok(forAll(t.Context(), make([]int, files), func(ctx context.Context, i int) error {
		return r.Store.put(ctx, fmt.Sprint(dataTree, i), hash([]byte{1}), []byte{1}, time.Time{})
	}))
	if result := must(r.Store.removeAll(t.Context(), dataTree, nil)); result.Bytes != files || len(r.files("")) > 0 {
		t.Errorf("deleted %+v", result)
	}
}

// TestRefusals checks the errors for a wrong configuration, a wrong clock, and a store that ignores locks.
func TestRefusals(t *testing.T) {
	r := onS3(t)
	want := func(what string, kind api.Kind, c Config, lock bool) {
		t.Helper()
		err := open(t, c).Prepare(t.Context(), lock)
		if kind == "" && err != nil || kind != "" && (!api.IsKind(err, kind) || err.(*api.Error).Advice == "") {
			t.Errorf("%s: got %v, want an error of kind %q", what, err, kind)
		}
	}
	c := r.config
	c.AccessKey = "nobody"
	want("wrong credentials", api.Forbidden, c, false)
	want("a bucket without locks", api.Invalid, configOf(r.server, s3test.PlainBucket, pathOf(t)), true)
	if _, err := open(t, configOf(r.server, "absent", pathOf(t))).List(t.Context(), Filter{}); !api.IsKind(err, api.NotFound) {
		t.Errorf("a missing bucket gives %v", err)
	}
	c = r.config
	endpoint, ca := r.server.StartTLS(t)
	c.Endpoint = endpoint
	want("an unknown authority", api.Invalid, c, false)
	c.CA = ca
	want("a private authority", "", c, true)

	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		recorded := record(req, next)
		recorded.Header().Set("Date", time.Now().Add(-day).UTC().Format(http.TimeFormat))
		s3test.Replay(w, recorded, recorded.Body.Bytes())
	})
	r.Policy.Lock = true
	r.snapshot(4, 1)
	if err := r.tryWrite(); !api.IsKind(err, api.Invalid) || len(r.files(dataTree)) > 0 {
		t.Errorf("a clock that is a day ahead gives %v", err)
	}
	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if req.Method == http.MethodDelete {
			w.WriteHeader(http.StatusNoContent)
		} else {
			next.ServeHTTP(w, req)
		}
	})
	want("a store that deletes locked files", api.Invalid, r.config, true)
}

// TestWithoutVersionListing checks that a service that cannot list versions can be used.
func TestWithoutVersionListing(t *testing.T) {
	server := startServer(t)
	server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if req.URL.Query().Has("versions") {
			s3test.Refuse(w, http.StatusNotImplemented, "NotImplemented")
		} else {
			next.ServeHTTP(w, req)
		}
	})
	r := newRig(t, server, configOf(server, s3test.PlainBucket, ""))
	r.daily()
	r.wantSequences(1)
	r.restoreAll()
}

// TestOnlyTheEndpoint checks that neither a redirect nor the library can send a request to a second server.
func TestOnlyTheEndpoint(t *testing.T) {
	second := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the second server has received %s", r.URL) }))
	defer second.Close()
	r := onS3(t)
	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, _ http.Handler) {
		http.Redirect(w, req, second.URL+req.RequestURI, http.StatusTemporaryRedirect)
	})
	if _, err := r.Store.List(t.Context(), Filter{}); !api.IsKind(err, api.Invalid) {
		t.Errorf("a redirect gives %v", err)
	}
	transport := newTransport(must(url.Parse(r.server.Endpoint)), nil)
	if _, err := transport.RoundTrip(must(http.NewRequest(http.MethodGet, second.URL, nil))); !api.IsKind(err, api.Invalid) || transport.Proxy != nil {
		t.Errorf("another host gives %v", err)
	}
}

// TestCancelledListing checks that a cancelled listing is not mistaken for an empty store.
func TestCancelledListing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	store := open(t, configOf(s3test.Start(t), s3test.Bucket, pathOf(t)))
	if _, err := store.List(ctx, Filter{}); err != context.Canceled {
		t.Errorf("got %v", err)
	}
}
