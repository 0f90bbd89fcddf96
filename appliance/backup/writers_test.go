package backup

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestStaleWriter checks that a writer which another one overtakes neither deletes the other's backup nor displaces it
// as the newest. That can happen if a node is stalled, and another node continues its work.
func TestStaleWriter(t *testing.T) {
	testenv.PastLoss(t)
	for _, moment := range []string{"after the listing", "during the upload"} {
		t.Run(moment, func(t *testing.T) {
			r := onDirectory(t)
			r.daily()
			r.snapshot(4, 2)
			stale := r.source()
			overtake := func() {
				r.snapshot(4, 3)
				if err := r.tryWrite(); err != nil {
					t.Error(err)
				}
				r.clock = r.clock.Add(time.Second)
			}
			if send := stale.Send; moment == "during the upload" {
				stale.Send = func(ctx context.Context, since string, from uint64, to io.Writer) error {
					overtake()
					return send(ctx, since, from, to)
				}
			} else {
				stale.HasBase = func(string) bool { overtake(); return true }
			}
			_, err := r.Write(t.Context(), stale)
			r.restoreAll()
			if newest := must(r.catalog().Find("data", "", time.Time{})); newest.Contents != "c2" || !api.IsKind(err, api.Unavailable) {
				t.Errorf("the newest backup has the contents %s, and the stale writer reports %v", newest.Contents, err)
			}
		})
	}
}

// TestPrepareSparesOtherFiles checks that Prepare deletes its own old probes, but no other file in their directory.
func TestPrepareSparesOtherFiles(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	dir := filepath.Join(r.config.URL, "probes")
	r.ok(os.MkdirAll(dir, 0o700))
	for _, name := range []string{hash(nil), "results.csv"} {
		r.ok(os.WriteFile(filepath.Join(dir, name), []byte{1}, 0o600))
		r.ok(os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Now().Add(-day)))
	}
	r.ok(r.Store.Prepare(t.Context(), false))
	if left := r.files("probes/"); len(left) != 1 || left[0].key != "probes/results.csv" {
		t.Errorf("the files are %v", left)
	}
}

// TestWriterWithoutTheShare checks that an empty mount point is not taken for a store that has lost its backups.
func TestWriterWithoutTheShare(t *testing.T) {
	r := onDirectory(t)
	r.daily()
	r.snapshot(4, 2)
	r.ok(os.RemoveAll(r.config.URL))
	r.ok(os.Mkdir(r.config.URL, 0o700))
	src := r.source()
	src.Previous, src.Damaged = "c0", func(problem string) error { t.Error(problem); return nil }
	if _, err := r.Write(t.Context(), src); !api.IsKind(err, api.NotFound) {
		t.Errorf("the writer reports %v", err)
	}
}
