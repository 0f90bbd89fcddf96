package backup

import (
	"path/filepath"
	"testing"
	"time"

	"petal/tools/testenv"
)

func TestForget(t *testing.T) {
	testenv.SlowRace(t)
	onAll(t, func(r *rig) {
		r.daily()
		r.ExpireFrom = map[string]time.Time{diskID: r.daily().Written} // the first chain has one backup before that
		for range 10 {
			r.daily()
		}
		if first := r.catalog().Backups[0]; first.Sequence != 1 {
			r.Fatalf("Prune has deleted the chain from before ExpireFrom; the oldest backup is %+v", first)
		}
		must(r.Forget(r.Context(), "another-disk"))
		must(r.Forget(r.Context(), diskID))
		r.wantSequences(1, 2)
		r.restoreAll()

		r.ExpireFrom = nil
		if gone := must(r.Forget(r.Context(), diskID)); gone.Backups != 2 || len(r.files(dataTree))+len(r.files(manifestsTree)) > 0 {
			r.Errorf("%+v, and files are left", gone)
		}
		if d, ok := r.Store.backend.(directory); ok {
			if left := must(filepath.Glob(filepath.Join(string(d), "*", "*", diskID))); len(left) > 0 {
				r.Errorf("these directories are left: %q", left)
			}
		}
	})
}

func TestForgetStopsAtLocks(t *testing.T) {
	r := onS3(t)
	r.Policy.Lock = true
	r.snapshot(4, 1)
	r.write()
	if gone := must(r.Forget(r.Context(), diskID)); gone.Locked == 0 || gone.Backups > 0 {
		t.Errorf("%+v", gone)
	}
	r.wantSequences(1)
	r.restoreAll()
}
