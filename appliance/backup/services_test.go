package backup

import (
	"context"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// TestServices runs the life of a store against the imitation of each service.
func TestServices(t *testing.T) {
	testenv.CI(t)
	for _, x := range s3test.Services {
		t.Run(x.Name, func(t *testing.T) {
			server, bucket := s3test.Start(t), s3test.Bucket
			if x.NoVersions {
				bucket = s3test.PlainBucket
			}
			state, c := server.Imitate(x), configOf(server, bucket, "site")
			if err := open(t, c).Ping(t.Context()); x.Region != "" && !strings.Contains(phrase.HintOf(err), x.Region) {
				t.Errorf("the wrong region gives %v: %s", err, phrase.HintOf(err))
			}
			c.Region = x.Region
			r, locks := newRig(t, server, c), !x.NoLocks && !x.IgnoresLocks
			if err := r.Store.Prepare(t.Context(), true); locks && err != nil || !locks && !api.IsKind(err, api.Invalid) {
				t.Fatalf("the check of the locks gives %v", err)
			}
			r.expire(x, state)
			r.noBase, r.Policy.Lock, r.clock = true, locks, time.Now()
			r.snapshot(4, 1, 2)
			if r.write(); locks {
				r.clock = r.clock.Add(3 * day)
				must(r.ExtendLocks(t.Context(), diskID))
				last := r.catalog().Backups[len(r.catalog().Backups)-1]
				if result, err := r.Store.removeAll(t.Context(), last.directory(), nil); err != nil || result.Bytes > 0 || result.Locked == 0 {
					t.Errorf("the deletion of locked files gives %+v, %v", result, err)
				}
			}
			r.restoreAll()
			r.refusals(x, state)
		})
	}
}

// expire writes two chains, and checks what becomes of the first one. Uploads are interrupted, and lose their answers.
func (r *rig) expire(x s3test.Service, state *s3test.State) {
	r.Policy.Keep = 0
	for range 4 {
		r.clock = r.clock.Add(day)
		r.snapshot(9, upTo(9)...)
		r.killedAfter(2, r.tryWrite)
		state.LosesAnswer.Store(true)
		r.write()
	}
	switch result, err := r.Prune(r.Context(), diskID); {
	case x.KeepsAll.Code == "AccessDenied": // nothing distinguishes this from a missing permission
		if !api.IsKind(err, api.Forbidden) {
			r.Errorf("pruned %+v, %v", result, err)
		}
	case x.DefaultRetention || x.KeepsAll.Status != 0:
		if err != nil || result.Locked == 0 || result.Backups > 0 {
			r.Errorf("pruned %+v, %v", result, err)
		}
	default:
		r.ok(err)
		r.wantSequences(3, 4)
	}
}

// refusals checks the errors of a store that is full, and of one that has archived its objects.
func (r *rig) refusals(x s3test.Service, state *s3test.State) {
	state.Full.Store(true)
	r.snapshot(4, 3)
	if err := r.tryWrite(); x.Full.Status != 0 && !api.IsKind(err, api.NoSpace) {
		r.Errorf("a full store gives %v", err)
	}
	state.Archived.Store(true)
	c := r.catalog()
	if _, err := r.restore(c, c.Backups[0]); x.Archived.Status != 0 && (isDamage(err) || !strings.Contains(phrase.HintOf(err), "Glacier")) {
		r.Errorf("an archived object gives %v: %s", err, phrase.HintOf(err))
	}
}

// TestDefaultRetention checks that a bucket which locks every file can be used, and that few uploads are wasted on finding that out.
func TestDefaultRetention(t *testing.T) {
	server := startServer(t)
	if realServer == nil {
		server.Imitate(s3test.Service{DefaultRetention: true})
	} else {
		set := func(mode *minio.RetentionMode, days *uint, unit *minio.ValidityUnit) {
			if err := server.Client.SetObjectLockConfig(t.Context(), s3test.Bucket, mode, days, unit); err != nil {
				t.Fatal(err)
			}
		}
		set(new(minio.Compliance), new(uint(1)), new(minio.Days))
		defer set(nil, nil, nil)
	}
	r := newRig(t, server, configOf(server, s3test.Bucket, pathOf(t)))
	r.ok(r.Store.Prepare(t.Context(), true))
	r.Policy.Keep, r.Store = 0, open(t, r.config)
	r.Store.pause = time.Hour // no request of the new Store may need a second attempt
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	r.ok(r.Store.Prepare(ctx, false))
	for r.Store.pause = 0; len(r.snapshots) < 4; {
		r.daily()
	}
	r.wantSequences(1, 2, 3, 4)
	r.restoreAll()
}

// TestRegions checks which region is derived from an endpoint. It sends no request.
func TestRegions(t *testing.T) {
	for host, want := range map[string]string{"s3.eu-west-1.amazonaws.com": "eu-west-1", "s3.eu-central-003.backblazeb2.com": "eu-central-003",
		"s3.eu-central-2.wasabisys.com": "eu-central-2", "s3.wasabisys.com": "us-east-1", "0123.r2.cloudflarestorage.com": "us-east-1"} {
		if got, given := (Config{}).region(&url.URL{Host: host}), (Config{Region: "r"}).region(&url.URL{Host: host}); got != want || given != "r" {
			t.Errorf("%s has the region %s, and %s if one is given", host, got, given)
		}
	}
}

// TestProxyWithoutServer checks that the status 404 of a proxy is neither a missing file nor a deleted one.
func TestProxyWithoutServer(t *testing.T) {
	r := onS3(t)
	r.daily()
	v := r.files(manifestsTree)[0]
	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, _ http.Handler) { http.NotFound(w, req) })
	if _, err := r.Store.get(t.Context(), v, ""); !api.IsKind(err, api.NotFound) {
		t.Errorf("reading gives %v", err)
	}
	if err := r.Store.backend.lock(t.Context(), v, time.Now()); err == nil {
		t.Error("a lock counts as extended")
	}
}

// TestStoreAway unmounts a share in the middle of a check, and checks for how long the reader waits and what it says.
func TestStoreAway(t *testing.T) {
	r := onDirectory(t)
	r.snapshot(40, upTo(40)...)
	b, dir := r.write(), r.config.URL
	for _, c := range []struct {
		away, limit, takes time.Duration
		waits, succeeds    bool
	}{
		{away: 3 * time.Minute, limit: time.Hour, takes: 3 * time.Minute, waits: true, succeeds: true},
		{away: 3 * time.Minute, limit: time.Minute, takes: time.Minute, waits: true},
		{away: time.Hour, limit: time.Hour, takes: maxAway, waits: true},
		{away: time.Hour, limit: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, began := must(Open(r.config)), time.Now()
			var complaints, returns atomic.Int64
			if c.waits {
				s.WaitWhenAway(func(err error) { map[bool]*atomic.Int64{true: &returns, false: &complaints}[err == nil].Add(1) })
			}
			must(s.List(t.Context(), Filter{}))
			r.ok(os.Rename(dir, dir+".share"))
			r.ok(os.Mkdir(dir, 0o700))
			mount := func() { r.ok(os.Remove(dir)); r.ok(os.Rename(dir+".share", dir)) }
			timer := time.AfterFunc(c.away, mount)
			ctx, cancel := context.WithTimeout(t.Context(), c.limit)
			defer cancel()
			err := s.Verify(ctx, b, VerifyOptions{})
			if timer.Stop() {
				mount()
			}
			took := time.Since(began)
			if (err == nil) != c.succeeds || isDamage(err) || took < c.takes || took > c.takes+maxPause {
				t.Errorf("%+v: %v after %v", c, err, took)
			}
			if want := int64(c.takes / noticeInterval); complaints.Load() < want-1 || complaints.Load() > want+1 || (returns.Load() == 1) != c.succeeds {
				t.Errorf("%+v: %d complaints and %d returns", c, complaints.Load(), returns.Load())
			}
		})
	}
}

// TestWrongAddressFailsQuickly checks that a reader does not wait for a store that has never answered.
func TestWrongAddressFailsQuickly(t *testing.T) {
	r := onS3(t)
	var requests atomic.Int64
	r.server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		if requests.Add(1) > attempts {
			s3test.Refuse(w, http.StatusForbidden, "AccessDenied")
		} else {
			s3test.Refuse(w, http.StatusServiceUnavailable, "ServiceUnavailable")
		}
	})
	s := open(t, r.config)
	s.WaitWhenAway(nil)
	if _, err := s.List(t.Context(), Filter{}); !api.IsKind(err, api.Unavailable) {
		t.Errorf("after %d requests: %v", requests.Load(), err)
	}
}

// TestCheckCopy copies a bucket to a directory file by file, and checks that only the whole copy is accepted.
func TestCheckCopy(t *testing.T) {
	r, copied := onS3(t), open(t, Config{URL: t.TempDir()})
	first := r.daily()
	r.daily()
	r.clock = r.clock.Add(-year) // the newest backup has the oldest date
	last := r.daily()
	reached := map[string]string{diskID: last.Contents}
	want := func(original *Store, lacks string) {
		t.Helper()
		if got, err := copied.CheckCopy(t.Context(), original, last.Origin, reached); err != nil || !strings.HasPrefix(got, lacks) || lacks == "" && got != "" {
			t.Fatalf("the copy lacks %q, want %q; error %v", got, lacks, err)
		}
	}
	transfer := func(files ...version) {
		for _, v := range files {
			data := must(r.Store.get(t.Context(), v, ""))
			r.ok(copied.put(t.Context(), v.key, hash(data), data, time.Time{}))
		}
	}
	r.ok(copied.Prepare(t.Context(), false))
	manifests := r.files(manifestsTree)
	want(nil, "the newest backups of 1 disk")
	transfer(manifests[0])
	want(nil, "files of backup")
	transfer(r.files(dataTree)...)
	want(nil, "the newest backups of 1 disk")
	transfer(manifests[2])
	want(nil, "")
	want(r.Store, "the file "+manifests[1].key)
	transfer(manifests[1])
	want(r.Store, "")
	reached[diskID] = first.Contents // the plan has not recorded the later ones
	want(nil, "")
	if disks := must(copied.Disks(t.Context(), "")); len(disks) != 1 || disks[0].Backups != 3 || disks[0].DiskID != diskID {
		t.Errorf("the copy has %+v", disks)
	}
}
