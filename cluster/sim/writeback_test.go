package sim

import (
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestWriteBack runs hosts that flush through any node, on a disk with a home and on one that is spread.
func TestWriteBack(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for _, seed := range []uint64{1, 2, 3} {
		r := Run(Config{Seed: seed, WriteBack: true, Faults: Kill | Pause | CutData, Faulty: 40 * time.Second})
		if logRun(t, r); r.Counts.Flushes == 0 || r.Counts.Strikes == 0 || r.Commands == 0 {
			t.Errorf("seed %d: %d flushes, %d failures near them, %d blocks checked", seed, r.Counts.Flushes, r.Counts.Strikes, r.Commands)
		}
	}
}
