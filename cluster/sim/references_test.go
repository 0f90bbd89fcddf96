package sim

import (
	"slices"
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// referenceFaults are copies by map among crashes, members that miss blocks, and nodes that learn late of a change.
const referenceFaults = References | Kill | Pause | LossyRaft | Reset | Drain

// TestReferences checks that copies by map hold what they should under faults.
func TestReferences(t *testing.T) {
	testenv.Long(t)
	r := Run(Config{Seed: referencesFrom, Faults: referenceFaults, Machines: 5, Clients: 1, Scale: 0.25, Faulty: 8 * time.Second,
		Scheme: placement.Mirror, Links: 16})
	logRun(t, r)
	c := r.Counts
	if happened := []int{c.References, c.Declined, c.Kills}; slices.Contains(happened, 0) {
		t.Errorf("not all has happened: %v", happened)
	}
}
