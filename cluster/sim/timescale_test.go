package sim

import (
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestRescale checks that the disk stays linearizable while the time scale changes among crashes and
// partitions.
func TestRescale(t *testing.T) {
	testenv.CI(t)
	r := Run(Config{Seed: 3, Machines: 3, Clients: 3, Scale: 0.5, Faulty: 12 * time.Second, Faults: Kill | Isolate | Pause | SlowEdge, Rescale: true})
	if logRun(t, r); r.Counts.Rescaled == 0 {
		t.Error("the scale has never changed")
	}
}
