package sim

import (
	"slices"
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// hostFaults are hosts among crashes, changes of leader, and nodes that learn late of a change.
const hostFaults = Hosts | Kill | PowerOff | Pause | LossyRaft | Reset | SlowEdge | CutOneWay

// TestHosts checks that hosts fence each other and keep their heartbeats under faults, and that
// all cases of both models happen.
func TestHosts(t *testing.T) {
	testenv.CI(t)
	var all Report
	for seed := range uint64(2) {
		r := Run(Config{Seed: hostsFrom + seed, Faults: hostFaults, Machines: 5, Clients: 1, Scale: 0.25, Faulty: 10 * time.Second,
			Scheme: placement.Mirror, Links: 16})
		logRun(t, r)
		all.add(r)
	}
	c := all.Counts
	if happened := []int{c.Takeovers, c.Repeated, c.Releases, c.Barred, c.Heartbeats, c.Aborts, c.Recovered,
		c.Kills + c.Crashes}; slices.Contains(happened, 0) {
		t.Errorf("not all has happened: %v", happened)
	}
}

// TestTakeoverEndsWrites checks which late writes the history allows after a takeover.
func TestTakeoverEndsWrites(t *testing.T) {
	for _, c := range []struct {
		name    string
		host    int
		version uint64
		ok      bool
	}{{"of the preempted host", 1, 4, false}, {"of the new holder", 2, 4, true}, {"after the next release", 1, 6, true}} {
		s := &story{h: newHistory()}
		late := s.call(opWrite, 1)
		late.client = c.host
		g := &guarded{writes: []guardedWrite{{late, c.version}}}
		g.takenOver(s.h, 2, 5)
		s.read(0)
		s.read(1)
		if bad, _ := s.h.check(time.Minute); (len(bad) == 0) != c.ok {
			t.Errorf("a late write %s: possible %v", c.name, len(bad) == 0)
		}
	}
}
