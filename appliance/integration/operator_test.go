package integration

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"petal/appliance/operator"
	"petal/tools/testenv"
)

// operate carries out a plan on real processes. Plans run one at a time, because the nodes of two would lose their
// leases in the share of the processors that one test gets.
func operate(t *testing.T, p operator.Plan) operator.Outcome {
	timeouts := operator.Timeouts{Poll: time.Second, Safe: 3 * time.Second, Lossy: 15 * time.Second, GiveUp: 400 * time.Second,
		Marker: 150 * time.Millisecond} // includes a sync on a busy drive
	outcome, err := operator.Run(newProcessWorld(t, p, freePort(t)), p, timeouts, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	return outcome
}

// TestOperator checks that an operator who only runs the fixes of the status repairs the cluster after two or three
// failures, and loses nothing that could be saved. See package operator.
func TestOperator(t *testing.T) {
	testenv.Soak(t)
	start, count := cmp.Or(*soakSeed, operatorSeed), testenv.Scale[uint64](1, 2)
	if *soakSeed == 0 && testenv.Soaking() {
		start = uint64(time.Now().Unix())
	}
	for first, until := start, testenv.Search(t, 20); first == start || time.Now().Before(until); first += count {
		for seed := first; seed < first+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) { t.Logf("%+v", operate(t, operator.NewPlan(seed, processKinds))) })
		}
	}
}

// operatorSeed loses a system disk, and two other nodes lose power.
const operatorSeed = 6
