package brick

import (
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick/pmap"
	"petal/tools/testenv"
)

// TestDoneOpsOverflow checks that a brick which receives more operations than fit in one value still knows all of them
// after a restart, and that it deletes them from the map when they have expired.
func TestDoneOpsOverflow(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	m, err := pmap.Open(pmap.Options{FS: pebblefs.NewMem(), Dir: "map", CacheBytes: 1 << 20, OpenFiles: 100, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	var d doneOps
	var added uint64
	// restartAfter adds n operations and saves them. It then loads them into a new doneOps, and checks that these are the
	// newest "want" operations.
	restartAfter := func(at time.Duration, n, want int) {
		t.Helper()
		for range n {
			added++
			d.list = append(d.list, destagedOp{DoneOp{Op: OpID{Number: added}}, int64(at)})
		}
		batch := m.DB.NewBatch()
		defer batch.Close()
		if err := d.save(batch, int64(at)); err != nil {
			t.Fatal(err)
		}
		if err := batch.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		d = doneOps{}
		ops, err := d.load(m, int64(at))
		if err != nil || len(ops) != want {
			t.Fatalf("at %v, the map has %d operations (%v), want %d", at, len(ops), err, want)
		}
		for i, x := range ops {
			if number := added - uint64(want-1-i); x.Op.Number != number {
				t.Fatalf("at %v, operation %d has the number %d, want %d", at, i, x.Op.Number, number)
			}
		}
	}
	restartAfter(0, doneOpsPerValue+10, doneOpsPerValue+10)
	restartAfter(time.Second, 20, doneOpsPerValue+30)
	restartAfter(2*time.Second+doneOpsFor, 5, 5)
}
