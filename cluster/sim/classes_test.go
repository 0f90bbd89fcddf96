package sim

import (
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/tools/testenv"
)

func shortRunWithClasses(seed uint64) Config {
	return Config{Seed: seed, Classes: true, Machines: 4, Clients: 3, Links: 8, Scheme: placement.Parity(2, 1), Faults: Kill | Drain,
		Scale: 0.25, Faulty: 6 * time.Second}
}

// TestClasses checks that short runs with classes include a tiered disk and all changes of class, without failures.
func TestClasses(t *testing.T) {
	testenv.CI(t)
	var c Counts
	tiered := false
	for seed := range uint64(20) {
		cfg := shortRunWithClasses(seed)
		r := Run(cfg)
		logRun(t, r)
		tiered = tiered || newSim(cfg).classes.first.Tiered()
		if c.add(&r.Counts); tiered && min(c.BrickClasses, c.DiskClasses, c.Supplied, c.Kills, c.Drains, c.Sealed) > 0 {
			return
		}
	}
	t.Errorf("not all has happened: tiered %v, %+v", tiered, c)
}

// TestAuditFindsWrongClass checks that the audit detects data that has not left a brick of another class.
func TestAuditFindsWrongClass(t *testing.T) {
	s := newSim(shortRunWithClasses(1))
	r := s.run(s.form, func() { s.carryOut(opWrite, 0, placement.ChunkSize) }, func() {
		at := s.state().LinkBricks(s.linkOf(0))[0]
		s.propose(s.machines[0], meta.Command(&metapb.SetBrickClass{
			Node: s.state().NameOf(at.Server), Brick: at.Number, Class: otherClass(s.classes.first.Copies).String(),
		}))
	}, s.audit)
	for _, want := range []string{"remains in class", "which belongs in class"} { // in the state, and on the brick
		if !strings.Contains(strings.Join(r.Failures, "\n"), want) {
			t.Errorf("the audit says %q, want %q", r.Failures, want)
		}
	}
}
