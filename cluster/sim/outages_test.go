package sim

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestOutages checks that drives which fail for a while cost no data, even on a disk with one copy that is moved and copied.
func TestOutages(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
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

// TestShardsWaitForDrives checks that a place does not move without its shards while they can be neither read nor rebuilt.
func TestShardsWaitForDrives(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newScenario(t)
	logRun(t, x.run(x.form, x.begin, x.write, x.settle, func() {
		for _, m := range x.machines {
			m.brick.trouble = dataUnreadable
		}
		holder := x.machine(x.places()[5].At.Server)
		x.until(endWithin, func() bool { return x.drained(holder, true) })
		if x.e.run(x.e.now + x.scaled(time.Minute)); x.places()[5].At.Server != holder.id {
			x.failf("the place has moved without its shards")
		}
		for _, m := range x.machines {
			m.brick.trouble = nil
		}
	}, x.end, x.audit))
}
