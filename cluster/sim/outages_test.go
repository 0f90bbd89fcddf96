package sim

import (
	"testing"
	"time"

	"petal/placement"
)

// TestOutages checks that drives which fail for a while cost no data, even on a disk with one copy that is moved and copied.
func TestOutages(t *testing.T) {
	var c Counts
	for i, scheme := range []placement.Scheme{placement.Stripe, placement.Stripe, placement.Mirror} {
		r := Run(Config{Seed: uint64(1 + i), Outages: true, Scheme: scheme, Machines: 3, Clients: 2, Links: 16, Faults: Drain | Snapshots,
			Scale: 0.25, Faulty: 15 * time.Second})
		logRun(t, r)
		c.add(&r.Counts)
	}
	if min(c.Outages, c.DriveErrors, c.Moves, c.Snapshots) == 0 {
		t.Errorf("not all has happened: %+v", c)
	}
}
