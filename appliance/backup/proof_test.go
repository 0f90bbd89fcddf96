package backup

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/tools/testenv"
)

// prove calls Prove until there is no more work, in slices of one object. It returns the last result, and the bytes that were read.
func (r *rig) prove(p *Proof) (result *Proven, read uint64) {
	r.Helper()
	for range 1000 {
		var err error
		result, err = r.Prove(r.Context(), diskID, p, ProofOptions{Read: func(bytes, _, _ uint64) bool { read += bytes; return false }})
		if r.ok(err); result.Current && !PassDue(p.Resume, r.clock) {
			return result, read
		}
	}
	r.Fatalf("the proof does not end: %+v", p)
	return nil, 0
}

// flip changes one bit of a file.
func (r *rig) flip(key string) {
	v := r.files(key)[0]
	data := must(r.Store.get(r.Context(), v, ""))
	data[len(data)/2] ^= 1
	r.replace(v, data)
}

// objectOf returns the key of an object of a backup.
func (r *rig) objectOf(b Backup) string {
	m := must(r.Store.openManifest(r.Context(), b))
	x := must(r.Store.openIndex(r.Context(), b, m.Indexes[0], endOf(m.Indexes, 0, m.Size)))
	return x.objectKey(x.Objects[0])
}

// twoChains writes two chains of three backups.
func (r *rig) twoChains() (all []Backup) {
	for i := range 6 {
		r.noBase = i%3 == 0
		r.snapshot(6, upTo(6)...)
		all = append(all, r.write())
	}
	return all
}

// TestProofPace checks that each backup is read once when it is new and once in each pass, whose slices are spread over the month.
func TestProofPace(t *testing.T) {
	r, p := onDirectory(t), new(Proof)
	var total uint64
	for i := range 4 {
		r.noBase = i == 2
		r.snapshot(12, upTo(12)...)
		b := r.write()
		if result, read := r.prove(p); read != b.Bytes || result.Sound.ID != b.ID || !result.SoundChecked || result.Backups != i+1 {
			t.Fatalf("%d of %d bytes of a new backup were read: %+v", read, b.Bytes, result)
		}
		total += b.Bytes
	}
	var first, second uint64
	for d := 1; d < 60; d++ {
		r.clock = r.clock.Add(day)
		_, read := r.prove(p)
		if first += read; read > total/4 || d < 30 && read > 0 {
			t.Errorf("day %d: %d of %d bytes were read", d, read, total)
		}
		if d > 43 {
			first, second = first-read, second+read
		}
	}
	if first+second != total || second < total/4 || p.PassEnded.Before(p.PassBegan) || len(p.Findings) > 0 {
		t.Errorf("the halves of the pass have read %d and %d of %d bytes: %+v", first, second, total, p)
	}
}

// TestProofFindsDamage flips a bit in each file of a backup in turn, and repairs it again.
func TestProofFindsDamage(t *testing.T) {
	testenv.SlowRace(t)
	r := onS3(t)
	all := r.twoChains()
	for _, v := range append(r.files(all[4].directory()), r.files(all[4].manifestKey())...) {
		p := new(Proof)
		pass := func() (result *Proven) {
			for end := r.clock.Add(PassInterval); r.clock.Before(end); r.clock = r.clock.Add(PassInterval / 2) {
				result = must(r.Prove(t.Context(), diskID, p, ProofOptions{}))
			}
			return result
		}
		pass()
		r.flip(v.key)
		result := pass()
		if len(p.Findings) != 1 || result.Sound.ID != all[3].ID || p.Findings[0].Chain != 4 ||
			!strings.Contains(p.Findings[0].Text, all[4].String()) || !strings.Contains(p.Findings[0].Text, all[5].String()) {
			t.Fatalf("%s: backup %d is sound, and the findings are %+v", v.key, result.Sound.Sequence, p.Findings)
		}
		r.flip(v.key)
		if result := pass(); len(p.Findings) > 0 || result.Sound.ID != all[5].ID {
			t.Fatalf("%s: after the repair, backup %d is sound, and the findings are %+v", v.key, result.Sound.Sequence, p.Findings)
		}
	}
}

// TestProofOfManifests checks that a missing manifest and a damaged last one are found, also without reading any object.
func TestProofOfManifests(t *testing.T) {
	r, p := onDirectory(t), new(Proof)
	all := r.twoChains()
	r.replace(r.files(all[1].manifestKey())[0], nil)
	r.flip(all[5].manifestKey())
	r.flip(r.objectOf(all[3])) // this goes unnoticed
	result := must(r.Prove(t.Context(), diskID, p, ProofOptions{Quick: true}))
	if len(p.Findings) != 2 || p.Findings[0].ID != all[5].ID || p.Findings[1].ID != all[2].ID || result.Sound.ID != all[4].ID {
		t.Errorf("backup %d is sound, and the findings are %+v", result.Sound.Sequence, p.Findings)
	}
}

// meddling is a backend that calls a function before it reads an object.
type meddling struct {
	backend
	before func(key string) error
}

func (m meddling) get(ctx context.Context, v version) (io.ReadCloser, error) {
	if strings.HasSuffix(v.key, ".age") {
		if err := m.before(v.key); err != nil {
			return nil, err
		}
	}
	return m.backend.get(ctx, v)
}

// TestProofRaisesNoFalseAlarm lets backups expire, and stores go away, between the listing and the reading.
func TestProofRaisesNoFalseAlarm(t *testing.T) {
	testenv.SlowRace(t)
	for name, meddle := range map[string]func(r *rig, other *Writer){
		"expiry": func(r *rig, other *Writer) {
			other.Policy.Keep = 0
			must(other.Prune(r.Context(), diskID))
		},
		"share": func(r *rig, _ *Writer) {
			r.ok(os.Rename(r.config.URL, r.config.URL+".share"))
			r.ok(os.Mkdir(r.config.URL, 0o700))
		},
		"outage": func(r *rig, _ *Writer) {
			r.server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
				s3test.Refuse(w, 503, "ServiceUnavailable")
			})
		},
		"proxy": func(r *rig, _ *Writer) {
			r.server.Intercept(func(w http.ResponseWriter, req *http.Request, _ http.Handler) { http.NotFound(w, req) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, p := map[bool]func(*testing.T) *rig{true: onDirectory, false: onS3}[name == "share"](t), new(Proof)
			all, other := r.twoChains(), r.Writer
			r.Store = open(t, r.config)
			var once sync.Once
			r.Store.backend = meddling{r.Store.backend, func(key string) error {
				if strings.HasPrefix(key, all[0].directory()) {
					once.Do(func() { meddle(r, &other) })
				}
				return nil
			}}
			for range 3 {
				_, err := r.Prove(t.Context(), diskID, p, ProofOptions{})
				r.Store, r.clock = other.Store, r.clock.Add(2*maxStuck)
				if len(p.Findings) > 0 || (err == nil) != (name == "expiry") {
					t.Fatalf("the error is %v, and the findings are %+v", err, p.Findings)
				}
			}
		})
	}
}

// TestProofOfUnreadableFile checks that a read error counts as damage only if it lasts, and that later backups are checked anyway.
func TestProofOfUnreadableFile(t *testing.T) {
	testenv.SlowRace(t)
	for _, kind := range []api.Kind{api.Unavailable, api.Forbidden, api.Invalid} {
		r, p := onDirectory(t), new(Proof)
		all := r.twoChains()
		r.failReads(kind, r.objectOf(all[0]))
		for i := range 3 {
			r.snapshot(6, 1)
			b := r.write()
			result, err := r.Prove(t.Context(), diskID, p, ProofOptions{})
			if r.clock = r.clock.Add(maxStuck / 2); (err == nil) != (i == 2) || len(p.Findings) != i/2 || result.Sound.ID != b.ID {
				t.Fatalf("%s, attempt %d: the error is %v, backup %d is sound, and the findings are %+v", kind, i, err, result.Sound.Sequence, p.Findings)
			}
		}
	}
}

// failReads makes the files unreadable whose keys end with a suffix.
func (r *rig) failReads(kind api.Kind, suffix string) (end func()) {
	return r.watch(func(key string) error {
		if strings.HasSuffix(key, suffix) {
			return refuse(kind, "", "input/output error")
		}
		return nil
	})
}

// TestProofWithoutDownloads checks that a store which lists its files, but delivers no object or no manifest, has no damage.
func TestProofWithoutDownloads(t *testing.T) {
	r := onDirectory(t)
	r.twoChains()
	for _, suffix := range []string{".age", ""} {
		p, end := new(Proof), r.failReads(api.Unavailable, suffix)
		for range 3 {
			if _, err := r.Prove(t.Context(), diskID, p, ProofOptions{}); err == nil || len(p.Findings) > 0 {
				t.Fatalf("%q: the error is %v, and the findings are %+v", suffix, err, p.Findings)
			}
			r.clock = r.clock.Add(maxStuck)
		}
		end()
	}
}

// TestStuckFileKeepsItsTime checks that the time of an unreadable file outlasts the checks of new backups, and counts for no other file.
func TestStuckFileKeepsItsTime(t *testing.T) {
	r, p := onDirectory(t), new(Proof)
	all := r.twoChains()
	end := r.failReads(api.Unavailable, r.objectOf(all[0]))
	if _, err := r.Prove(t.Context(), diskID, p, ProofOptions{NewOnly: true}); err != nil {
		t.Fatalf("the check of new backups has begun the pass: %v", err)
	}
	want := func(p Proof, findings int) Proof {
		t.Helper()
		if _, err := r.Prove(t.Context(), diskID, &p, ProofOptions{}); (err == nil) != (findings > 0) || len(p.Findings) != findings {
			t.Fatalf("the error is %v, and the findings are %+v", err, p.Findings)
		}
		return p
	}
	*p = want(*p, 0)
	r.snapshot(6, upTo(6)...)
	r.write()
	r.clock = r.clock.Add(maxStuck)
	must(r.Prove(t.Context(), diskID, p, ProofOptions{Read: func(_, _, _ uint64) bool { return false }}))
	want(*p, 1)
	end()
	r.failReads(api.Unavailable, r.objectOf(all[1]))
	want(*p, 0)
}

// TestProofOfUnreadableManifest checks that backups continue after an hour, without touching the files of the unreadable one.
func TestProofOfUnreadableManifest(t *testing.T) {
	r, p := onDirectory(t), new(Proof)
	all := r.twoChains()
	r.prove(p)
	r.KnownDamage = func(string) []Finding { return p.Findings }
	end := r.failReads(api.Unavailable, all[5].manifestKey())
	r.snapshot(6, 1)
	for i := range 2 {
		_, unproven := r.Prove(t.Context(), diskID, p, ProofOptions{})
		_, unwritten := r.Write(t.Context(), r.source())
		if r.clock = r.clock.Add(maxStuck); (unproven == nil) != (i == 1) || (unwritten == nil) != (i == 1) || len(p.Findings) != i {
			t.Fatalf("attempt %d: the errors are %v and %v, and the findings are %+v", i, unproven, unwritten, p.Findings)
		}
	}
	end()
	r.wantSequences(1, 2, 3, 4, 5, 6, 7)
	r.restoreAll()
	if r.prove(p); len(p.Findings) > 0 {
		t.Errorf("after the repair, the findings are %+v", p.Findings)
	}
}

// TestUnreadableManifestsAreNotDeleted makes the manifests of the second chain unreadable. Their age is then unknown, so neither
// they nor the chain that they may continue can expire.
func TestUnreadableManifestsAreNotDeleted(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	r := onDirectory(t)
	var findings []Finding
	unreadable := map[string]bool{}
	for _, b := range r.twoChains()[3:] {
		id, _ := nameOfManifest(b.manifestKey())
		findings, unreadable[b.manifestKey()] = append(findings, Finding{ID: unreadablePrefix + id}), true
	}
	r.KnownDamage = func(string) []Finding { return findings }
	end := r.watch(func(key string) error {
		if unreadable[key] {
			return refuse(api.Forbidden, "", "permission denied")
		}
		return nil
	})
	for range 8 {
		r.daily()
	}
	if gone, err := r.Forget(t.Context(), diskID); err == nil || gone.Bytes > 0 {
		t.Errorf("Forget has deleted %+v, and returned %v", gone, err)
	}
	end()
	r.wantSequences(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14)
	r.restoreAll()
	if r.daily(); r.catalog().Backups[0].Sequence <= 6 {
		t.Error("the backups do not expire after the repair")
	}
}

// TestProofOfVanishedBackups deletes the newest manifests of a disk, or all. The finding must last for a month.
func TestProofOfVanishedBackups(t *testing.T) {
	for _, left := range []int{4, 0} {
		r, p := onDirectory(t), new(Proof)
		all := r.twoChains()
		r.prove(p)
		for _, b := range all[left:] {
			r.replace(r.files(b.manifestKey())[0], nil)
		}
		for _, findings := range []int{1, 1, 0} {
			if r.prove(p); len(p.Findings) != findings {
				t.Fatalf("with %d backups left, the findings are %+v", left, p.Findings)
			}
			r.clock = r.clock.Add(PassInterval / 2)
		}
	}
}

// TestProofOfEarlierChain deletes the newest manifests of the first chain, or all. That is damage unless Prune may have done it.
func TestProofOfEarlierChain(t *testing.T) {
	for _, left := range []int{1, 0} {
		r, p := onDirectory(t), new(Proof)
		all := r.twoChains()
		r.prove(p)
		last := r.files(all[2].manifestKey())[0]
		data := must(r.Store.get(t.Context(), last, ""))
		for _, b := range all[left:3] {
			r.replace(r.files(b.manifestKey())[0], nil)
		}
		want := func(p Proof, findings int) {
			t.Helper()
			if result, _ := r.prove(&p); len(p.Findings) != findings || result.Sound.ID != all[5].ID {
				t.Fatalf("with %d backups left, backup %d is sound, and the findings are %+v", left, result.Sound.Sequence, p.Findings)
			}
		}
		r.prove(p)
		want(*p, 1)
		if !strings.Contains(p.Findings[0].Text, "before "+all[3].String()) {
			t.Errorf("the finding is %+v", p.Findings[0])
		}
		r.ok(r.Store.put(t.Context(), last.key, hash(data), data, time.Time{}))
		if r.prove(p); slices.ContainsFunc(p.Findings, func(f Finding) bool { return strings.HasPrefix(f.ID, missingPrefix) }) {
			t.Errorf("after the return of the manifest, the findings are %+v", p.Findings)
		}
		r.replace(r.files(last.key)[0], nil)
		expired := r.clock.Add(-r.Policy.Keep)
		for _, v := range r.files(all[2].directory()) {
			r.ok(os.Chtimes(filepath.Join(r.config.URL, v.key), expired, expired))
		}
		want(*p, 0)
	}
}

// TestProofOfJunk checks that all invalid manifests are one finding, which stays replaced when the checks begin again.
func TestProofOfJunk(t *testing.T) {
	r, p := onDirectory(t), new(Proof)
	for _, b := range r.twoChains() {
		key := b.manifestKey()
		r.ok(r.Store.put(t.Context(), key[:len(key)-32]+strings.Repeat("0", 32), hash([]byte("junk")), []byte("junk"), time.Time{}))
	}
	r.clock = r.clock.Add(time.Hour)
	if r.prove(p); len(p.Findings) != 1 || p.Findings[0].Replaced {
		t.Fatalf("the findings are %+v", p.Findings)
	}
	r.daily()
	r.prove(p)
	p = &Proof{Findings: p.Findings}
	must(r.Prove(t.Context(), diskID, p, ProofOptions{Read: func(_, _, _ uint64) bool { return false }}))
	if len(p.Findings) != 1 || !p.Findings[0].Replaced {
		t.Errorf("after another backup, the findings are %+v", p.Findings)
	}
}

// TestHangingStoreIsReported checks that the notice does not wait for several attempts that each take minutes.
func TestHangingStoreIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, notices := new(Store), 0
		s.WaitWhenAway(func(error) { notices++ })
		s.patience.answered.Store(true)
		must(0, s.retry(t.Context(), func() error {
			if notices > 0 {
				return nil
			}
			<-time.After(maxAway / 3)
			return refuse(api.Unreachable, "", "no answer")
		}))
	})
}

// TestRequestsOfProof checks that the check of a new increment does not depend on the length of its chain.
func TestRequestsOfProof(t *testing.T) {
	r, p := onS3(t), new(Proof)
	for i := range 12 {
		r.snapshot(4, 1)
		r.write()
		var requests atomic.Int64
		r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
			requests.Add(1)
			next.ServeHTTP(w, req)
		})
		must(r.Prove(t.Context(), diskID, p, ProofOptions{}))
		if r.server.Intercept(nil); requests.Load() > 9 {
			t.Errorf("the check of backup %d takes %d requests", i+1, requests.Load())
		}
	}
}
