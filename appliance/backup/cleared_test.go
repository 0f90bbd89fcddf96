package backup

import (
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestLossBetweenBackups checks that the last backup from before a loss stays for a day, and no longer, if the loss is
// cleared before any backup has recorded it.
func TestLossBetweenBackups(t *testing.T) {
	testenv.PastLoss(t)
	r := onDirectory(t)
	r.Policy.Keep, r.noBase = time.Hour, true
	for i, want := range [][]uint64{{1}, {1, 2}, {1, 2, 3}, {1, 2, 4}, {5}} {
		r.clock = r.clock.Add(8 * time.Hour)
		r.snapshot(4, 1)
		src := r.source()
		src.AfterLoss = i == 1
		must(r.Write(t.Context(), src))
		must(r.Prune(t.Context(), diskID))
		r.wantSequences(want...)
	}
}
