package backup

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestRequestsOfIncrement counts all requests that a plan makes for an increment, including those for retention and locks.
// Their number may vary by one listing and by one manifest in each of four catalogs, but must not grow with the chain.
func TestRequestsOfIncrement(t *testing.T) {
	testenv.CI(t)
	r := onS3(t)
	r.Policy = Policy{Keep: 30 * day, Every: time.Hour, Lock: true}
	var requests atomic.Int64
	r.server.Intercept(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		requests.Add(1)
		next.ServeHTTP(w, req)
	})
	var counts []int64
	for n := range testenv.Scale(digestEvery+3, 105) {
		r.clock = r.clock.Add(time.Hour)
		r.snapshot(4, 1+n%4)
		requests.Store(0)
		b := r.write()
		cuts := append(must(r.WholeCuts(t.Context(), diskID)), b.Cut)
		must(r.Prune(t.Context(), diskID, cuts...))
		must(r.ExtendLocks(t.Context(), diskID, cuts...))
		if counts = append(counts, requests.Load()); b.Chain != 1 {
			t.Fatal("the chain is not continued")
		}
	}
	if t.Log(counts); counts[22] > counts[2] || slices.Max(counts[2:]) > counts[2]+5 {
		t.Errorf("the backups have taken %v requests", counts)
	}
	digested, read := must(r.list(t.Context(), diskID)).Backups, r.catalog().Backups
	if !bytes.Equal(must(json.Marshal(digested)), must(json.Marshal(read))) {
		t.Errorf("the digests give %+v, but the manifests %+v", digested, read)
	}
}

// TestDamageBehindFingerprint checks that a writer notices any file that disappears from the middle of a chain, or is replaced.
func TestDamageBehindFingerprint(t *testing.T) {
	testenv.SlowRace(t)
	for _, suffix := range []string{".age", ".ranges", "/index/", manifestsTree} {
		for _, replacement := range [][]byte{nil, []byte("other")} {
			r := onDirectory(t)
			r.Policy.Chain, r.Policy.Keep = 9*day, 9*day
			var all []Backup
			for range 4 {
				all = append(all, r.daily())
			}
			files := append(r.files(all[1].directory()), r.files(all[1].manifestKey())...)
			r.replace(files[slices.IndexFunc(files, func(v version) bool { return strings.Contains(v.key, suffix) })], replacement)
			r.snapshot(4, 1)
			src, reports := r.source(), 0
			src.Damaged = func(string) error { reports++; return nil }
			if b := must(r.Write(t.Context(), src)); b.Parent != "" || reports != 1 {
				t.Errorf("after %q has become %q, there are %d reports, and the parent is %q", suffix, replacement, reports, b.Parent)
			}
		}
	}
}

// TestPrefixesOf checks that the prefixes cover all numbers of a range, and not many more.
func TestPrefixesOf(t *testing.T) {
	for _, x := range [][2]uint64{{1, 1}, {1, 2}, {9, 11}, {1, 22}, {990, 1010}, {9_999_999_000, maxSequence}} {
		prefixes := prefixesOf(x[0], x[1])
		for n := x[0]; n <= x[1]; n++ {
			if !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(fmt.Sprintf("%010d", n), p) }) || len(prefixes[0]) < 7 {
				t.Fatalf("%v gives %q", x, prefixes)
			}
		}
	}
}

// FuzzDigest checks that the backups of a digest are safe to print.
func FuzzDigest(f *testing.F) {
	b := testBackup
	b.ID = shortHash(nil)
	f.Add(must(json.Marshal([]Backup{b})))
	w := must(flate.NewWriter(nil, flate.NoCompression))
	f.Fuzz(func(t *testing.T, text []byte) {
		var digest bytes.Buffer
		w.Reset(&digest)
		w.Write(text)
		w.Close()
		for _, b := range append(parseDigest(text), parseDigest(digest.Bytes())...) {
			if text := fmt.Sprint(b, b.Snapshot, b.directory()); text != api.OneLine(text) || strings.Contains(b.directory(), "..") {
				t.Errorf("accepted %+v", b)
			}
		}
	})
}

// TestKeepToFree checks that the advised retention time deletes the oldest chain without another backup, that a longer one does
// not, and that the last chain and those of given cuts stay.
func TestKeepToFree(t *testing.T) {
	r := onDirectory(t)
	r.Policy.Keep = 30 * day
	for range 6 {
		r.daily()
	}
	r.clock = r.clock.Add(10 * day) // the store has been full since
	if _, ok, _ := r.KeepToFree(t.Context(), diskID, "cut0", "cut3"); ok {
		t.Error("the chains of cuts can be freed")
	}
	for _, want := range [][]uint64{{3, 4, 5, 6}, {5, 6}} {
		keep, ok, err := r.KeepToFree(t.Context(), diskID)
		r.Policy.Keep = keep + time.Second
		if gone := must(r.Prune(t.Context(), diskID)); !ok || err != nil || gone.Backups > 0 {
			t.Fatalf("the advice is %v, %t, %v; a second more deletes %+v", keep, ok, err, gone)
		}
		r.Policy.Keep = keep
		must(r.Prune(t.Context(), diskID))
		r.wantSequences(want...)
	}
	if _, ok, _ := r.KeepToFree(t.Context(), diskID); ok {
		t.Error("the last chain can be freed")
	}
	r.restoreAll()
}
